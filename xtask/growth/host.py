"""A server in a folder of its own, and what commands cost beside it."""

import json
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Self

# Requests that are sent before their answers are read.
PIPELINE = 1_000
# Commands that run at the same time.
THREADS = 4


@dataclass(frozen=True)
class Cost:
    """Elapsed time, and the peak of resident memory. Either is 0 if it was not measured."""

    seconds: float
    megabytes: float

    def __str__(self) -> str:
        """Return two columns of a table."""
        seconds = f"{self.seconds:.2f} s" if self.seconds else ""
        memory = f"{self.megabytes:.0f} MB" if self.megabytes else ""
        return f"{seconds:>12}{memory:>9}"


class Service:
    """A command that runs until it is stopped."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        """Take a process that prints its events as JSON."""
        self.process = process
        self.address = ""

    def await_event(self, wanted: str) -> None:
        """Wait for this event, or this role."""
        for line in self.process.stdout or ():
            event = json.loads(line)
            self.address = event.get("address", self.address)
            if wanted in (event["event"], event.get("role")):
                return
        message = f"{self.process.args!r} has ended before it was {wanted}"
        raise SystemExit(message)

    def ask(self, requests: Iterable[str]) -> None:
        """Send requests of the Redis protocol whose answers have one line."""
        host, port = self.address.rsplit(":", 1)
        left = iter(requests)
        with socket.create_connection((host, int(port))) as line, line.makefile("rb") as answers:
            while batch := list(islice(left, PIPELINE)):
                line.sendall("".join(f"{request}\r\n" for request in batch).encode())
                for request in batch:
                    if (answer := answers.readline())[:1] in (b"-", b""):
                        message = f"{request}: {answer!r}"
                        raise SystemExit(message)

    def info(self, field: str) -> int:
        """Return a number from its reply to `INFO`."""
        host, port = self.address.rsplit(":", 1)
        with socket.create_connection((host, int(port))) as line, line.makefile("rb") as answers:
            line.sendall(b"INFO\r\n")
            text = answers.read(int(answers.readline()[1:])).decode()
        return int(text.split(f"\n{field}:")[1].split()[0])

    def megabytes(self, field: str = "VmHWM") -> float:
        """Return a figure of its memory, by default the peak of the resident part."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split(f"{field}:")[1].split()[0]) * 1024 / 1e6

    def take_peak(self) -> float:
        """Return the peak of its resident megabytes since the last call."""
        peak = self.megabytes()
        Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")
        return peak

    def stop(self) -> None:
        """End it in good order, unless it has ended."""
        if self.process.returncode is None:
            self.process.terminate()
            self.process.communicate()


class Host:
    """Runs commands in a temporary folder, and records their costs by name."""

    def __init__(self, outlive: Path) -> None:
        """Take the path of the command."""
        self.outlive = outlive
        self.costs: dict[str, Cost] = {}
        self.cleanup = ExitStack()
        self.folder = Path(self.cleanup.enter_context(tempfile.TemporaryDirectory()))
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.folder),
            "OUTLIVE_CONTEXT": str(self.folder / "context.json"),
        }

    def __enter__(self) -> Self:
        """Return the host."""
        return self

    def __exit__(self, *_: object) -> None:
        """Stop all services, the last one first, and remove the folder."""
        self.cleanup.close()

    def serve(self, size: int, options: str = "") -> None:
        """Start a server, whose medium is a file of this size if it is new."""
        self.size = size
        addresses = "--control 127.0.0.1:0 --data 127.0.0.1:0"
        self.server = self.start(
            f"serve --media file:medium,size={size} {addresses} {options}", until="ready"
        )

    def restart(self) -> None:
        """Stop the server, check its medium, and start it again."""
        self.costs["serve, until now"] = Cost(0, self.server.megabytes())
        self.server.stop()
        self.measure("fsck medium")
        with self.timed("serve starts again"):
            self.serve(self.size)

    def start(self, command: str, *, until: str) -> Service:
        """Start a service, and wait for an event or a role."""
        service = Service(self.spawn(f"--json {command}", subprocess.PIPE))
        self.cleanup.callback(service.stop)
        service.await_event(until)
        return service

    def run(self, command: str) -> Cost:
        """Run a command that must succeed."""
        began = time.monotonic()
        with tempfile.TemporaryFile() as errors:
            process = self.spawn(command, subprocess.DEVNULL, errors.fileno())
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
            if process.returncode:
                errors.seek(0)
                message = f"outlive {command}: {errors.read().decode()}"
                raise SystemExit(message)
        return Cost(time.monotonic() - began, usage.ru_maxrss * 1024 / 1e6)

    def measure(self, name: str, command: str = "") -> None:
        """Record the cost of a command, which by default is the name."""
        self.costs[name] = self.run(command or name)

    def measure_many(self, command: str, count: int) -> None:
        """Record the time of running a command for each number below `count`."""

        # Not a task for each: a command's peak of memory is at least that of this process.
        def share(first: int) -> None:
            for number in range(first, count, THREADS):
                self.run(command.format(number))

        with self.timed(command.format("N")), ThreadPoolExecutor(THREADS) as pool:
            list(pool.map(share, range(THREADS)))

    @contextmanager
    def timed(self, name: str, service: Service | None = None) -> Iterator[None]:
        """Record the time of a block, and the service's memory after it."""
        began = time.monotonic()
        yield
        self.costs[name] = Cost(time.monotonic() - began, service.megabytes() if service else 0)

    def spawn(
        self, command: str, output: int, errors: int | None = None, wrapper: Iterable[str] = ()
    ) -> subprocess.Popen[bytes]:
        """Start a command in the folder, through another one if there is a wrapper."""
        return subprocess.Popen(  # noqa: S603 - the user names the program
            [*wrapper, self.outlive, *command.split()],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=errors,
        )
