"""Starts the test's processes, notices when one exits, and ends them all."""

import contextlib
import os
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

# Only a failing test waits this long. RQ needs up to two minutes to retry an interrupted job.
PATIENCE_SECONDS = 240


class Processes:
    """Process groups by name. Each runs in `folder`, and has its log there."""

    def __init__(self, folder: Path) -> None:
        """Keep the processes away from the user's own site and Redis."""
        self.folder = folder
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "LANG": "C.UTF-8",
            "OUTLIVE_CONTEXT": str(folder / "context.json"),
        }
        # The processes that are started again when they exit, and how often that happened.
        self.restarts: Counter[str] = Counter()
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        self._commands: dict[str, list[str | Path]] = {}

    def log(self, name: str) -> Path:
        """Return the file with this process's output."""
        return self.folder / f"{name}.log"

    def start(self, name: str, *command: str | Path) -> None:
        """Start a process, by default with the command that it had before."""
        with self.log(name).open("ab") as log:
            self._running[name] = subprocess.Popen(  # noqa: S603
                self._commands.setdefault(name, list(command)),
                cwd=self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=0,
            )

    def send(self, name: str, number: signal.Signals) -> None:
        """Send a signal to a process and its children."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._running[name].pid, number)

    def kill(self, name: str) -> None:
        """Kill a process and its children."""
        self.send(name, signal.SIGKILL)
        self._running.pop(name).wait()

    def close(self) -> None:
        """Kill all processes."""
        for name in reversed(list(self._running)):
            self.kill(name)

    def wait(self, what: str, missing: Callable[[], object]) -> None:
        """Wait until nothing is `missing`. Fail if a process exits that must keep running."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while left := missing():
            for name, process in list(self._running.items()):
                if process.poll() is None:
                    continue
                if name not in self.restarts:
                    message = f"{name} exited with {process.returncode}"
                    raise AssertionError(message)
                self.restarts[name] += 1
                self.kill(name)
                self.start(name)
            if time.monotonic() > deadline:
                message = f"waited in vain for {what}: {left}"
                raise AssertionError(message)
            time.sleep(0.05)
