"""Fills a program's directory with one large file, or with many small ones, and fails it over.

Needs root, and five times the size in TMPDIR. See docs/internals/measurements.md.
"""

import argparse
import itertools
import json
import os
import random
import subprocess
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event

from host import Host

MIB = 1 << 20
SMALL_BYTES = 1_000
FILES_IN_FOLDER = 1_000
# Room of a small file on ext4: a block and an inode.
SMALL_ON_EXT4 = 4096 + 256
WRITE_BYTES = 64 << 10
WRITES_A_SYNC = 32
BYTES_A_SECOND = 20_000_000


class Member:
    """A host that keeps or follows the directory."""

    def __init__(
        self, host: Host, name: str, rest: str = "-- sleep infinity", wrapper: Iterable[str] = ()
    ) -> None:
        """Start it, with a folder of this name and the rest of its command."""
        self.directory = host.folder / name
        command = f"--json run --name shop --dir {name} {rest}"
        self.process = host.spawn(command, subprocess.DEVNULL, subprocess.PIPE, wrapper)
        host.cleanup.callback(self.process.communicate)
        host.cleanup.callback(self.process.terminate)

    def events_before(self, wanted: str) -> list[str]:
        """Wait for an event, and return the earlier ones."""
        events: list[str] = []
        for line in self.process.stderr or ():
            event = json.loads(line).get("event") if line.startswith(b"{") else None
            if event == wanted:
                return events
            events.append(str(event))
        message = f"{self.directory} has ended before it was {wanted}"
        raise SystemExit(message)


def fill_one(directory: Path, megabytes: int) -> None:
    """Write one file that does not compress."""
    with (directory / "data").open("wb") as file:
        file.writelines(os.urandom(1_000_000) for _ in range(megabytes))


def fill_many(directory: Path, files: int) -> None:
    """Write small files."""
    for number in range(files):
        folder = directory / str(number // FILES_IN_FOLDER)
        if number % FILES_IN_FOLDER == 0:
            folder.mkdir()
        (folder / str(number)).write_bytes(os.urandom(SMALL_BYTES))


def overwrite(data: Path, is_over: Event) -> float:
    """Write at random places at a steady rate, and return the rate that was reached."""
    places, began = data.stat().st_size // WRITE_BYTES, time.monotonic()
    with data.open("r+b", buffering=0) as file:
        for written in itertools.count(WRITES_A_SYNC * WRITE_BYTES, WRITES_A_SYNC * WRITE_BYTES):
            for place in random.sample(range(places), WRITES_A_SYNC):
                os.pwrite(file.fileno(), os.urandom(WRITE_BYTES), place * WRITE_BYTES)
            os.fsync(file)
            if is_over.wait(began + written / BYTES_A_SECOND - time.monotonic()):
                break
    return written / (time.monotonic() - began)


@contextmanager
def timed(what: str) -> Iterator[None]:
    """Print the time of a block."""
    began = time.monotonic()
    yield
    show(f"seconds {what}", time.monotonic() - began)


def show(what: str, value: float) -> None:
    """Print one row."""
    print(f"{what:44}{value:10.2f}", flush=True)


def join(host: Host, data: Path) -> Member:
    """Start a standby, while the large file is overwritten if there is one."""
    is_over = Event()
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(overwrite, data, is_over) if data.exists() else None
        try:
            with timed("until the standby has joined"):
                standby = Member(host, "second")
                attempts = standby.events_before("standing_by").count("comparing")
        finally:
            is_over.set()
        show("attempts (target 1)", attempts)
        if writer:
            show("MB a second written meanwhile (target 20)", writer.result() / 1e6)
    return standby


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("outlive", type=Path, help="the command")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--megabytes", type=int, default=10_000, help="size of the one file")
    kind.add_argument("--files", type=int, help="number of small files instead")
    options = parser.parse_args()
    room = options.files * SMALL_ON_EXT4 if options.files else options.megabytes * 1_000_000
    with Host(options.outlive.resolve()) as host:
        host.serve((2 * room // MIB + 1024) * MIB)
        owner = Member(host, "first")
        owner.events_before("running")
        with timed("to fill the directory"):
            if options.files:
                fill_many(owner.directory, options.files)
            else:
                fill_one(owner.directory, options.megabytes)
            host.run("run --name shop --enter -- sync -f .")
        standby = join(host, owner.directory / "data")
        region, _ = host.spawn("--json region show shop", subprocess.PIPE).communicate()
        show("region / room on ext4 (target 2)", json.loads(region)["size"] / room)
        with timed("from the kill until the program starts"):
            owner.process.kill()
            standby.events_before("running")


if __name__ == "__main__":
    main()
