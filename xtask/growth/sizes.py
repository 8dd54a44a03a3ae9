"""Checks the sizes that docs/operating/sites.md promises, and fails if one is exceeded.

Needs ten times the state in TMPDIR, and root for the part `roles`.
"""

import argparse
import os
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from threading import Thread

from host import Host, Service
from large import Member

MB = 1_000_000
# All limits are in megabytes.
MIB = (1 << 20) / MB
DISK_TIMES = 4
MEMORY_TIMES = 1.2
MEMORY_BESIDES = 100 * MIB
COMMAND_MEMORY = 200 * MIB
# The limit for the disk applies from this state on.
LARGE = 200
# What a process may gain in ROUND_TRIPS changes to the other role and back, after as many before.
DRIFT = 16 * MIB
ROUND_TRIPS = 4
VALUE_BYTES = 1_000
RETURNS_WITHIN_SECONDS = 30

# What was measured, its megabytes, and their limit.
Figures = Iterator[tuple[str, float, float]]


def pair(host: Host, state: int) -> Figures:
    """Fill a pair, lead its members through all roles, and empty it."""

    def start(role: str) -> Service:
        options = "--listen 127.0.0.1:0 --suspect-after 5s --crash-loop 100"
        return host.start(f"kv --pair p {options}", until=role)

    def switch(old: Service) -> None:
        host.run("switchover p --timeout 5m")
        old.await_event("backup")
        host.run("status --wait 5m")

    def round_trip() -> None:
        switch(first)
        switch(second)

    first, second = start("primary"), start("backup")
    value = "x" * VALUE_BYTES
    first.ask(f"SET {number} {value}" for number in range(state * MB // VALUE_BYTES))
    host.run("status --wait 5m")
    limit = MEMORY_TIMES * first.info("used_memory") / MB + MEMORY_BESIDES
    yield "a member serves", first.take_peak(), limit
    yield "a member follows", second.take_peak(), limit
    first.process.kill()
    second.await_event("primary")
    first = start("backup")
    host.run("status --wait 5m")
    yield "a member takes over", second.take_peak(), limit
    yield "a member starts", first.take_peak(), limit
    switch(second)
    yield "a member steps down", second.take_peak(), limit
    yield from drift([first, second], round_trip)
    disk = (host.folder / "medium").stat().st_blocks * 512 / MB
    yield "disk", disk, DISK_TIMES * max(state, LARGE)
    first.ask(["FLUSHALL"])
    deadline = time.monotonic() + RETURNS_WITHIN_SECONDS
    for role, member in (("primary", first), ("standby", second)):
        while member.megabytes("VmRSS") > MEMORY_BESIDES and time.monotonic() < deadline:
            time.sleep(0.1)
        yield f"the emptied {role}", member.megabytes("VmRSS"), MEMORY_BESIDES


def commands(host: Host, state: int) -> Figures:
    """Move one large snapshot."""
    piece = os.urandom(MB)

    def write(name: str) -> None:
        with (host.folder / name).open("wb") as file:
            file.writelines(piece for _ in range(state))

    write("file")
    os.mkfifo(host.folder / "pipe")
    Thread(target=write, args=["pipe"], daemon=True).start()
    host.run(f"region create r --slots 2 --size {2 * state + 8}MiB --max-snapshot {state}MiB")
    for command in (
        "save r file",
        "save r pipe --trust-pipe",
        "save r -- cat file",
        "load r",
        "load r --into .",
        "copy r c",
    ):
        yield command, host.run(command).megabytes, COMMAND_MEMORY


def roles(host: Host, _: int) -> Figures:
    """Move a program with an empty directory back and forth."""
    first = Member(host, "first")
    first.events_before("running")
    second = Member(host, "second")
    second.events_before("standing_by")

    def round_trip() -> None:
        for old in (first, second):
            host.run("status --wait 1m")
            host.run("switchover shop")
            old.events_before("standing_by")

    members = [Service(first.process), Service(second.process)]
    yield from drift([*members, host.server], round_trip)
    yield "a member after all those", max(it.megabytes("VmRSS") for it in members), MEMORY_BESIDES


def drift(processes: list[Service], round_trip: Callable[[], None]) -> Figures:
    """Compare the memory after some changes of role with that after twice as many."""
    sizes = []
    for _ in range(2):
        for _ in range(ROUND_TRIPS):
            round_trip()
        sizes.append([process.megabytes("RssAnon") for process in processes])
    gain = max(after - before for before, after in zip(*sizes, strict=True))
    yield f"gain in {2 * ROUND_TRIPS} more switchovers", gain, DRIFT


PARTS: dict[str, Callable[[Host, int], Figures]] = {
    "pair": pair,
    "commands": commands,
    "roles": roles,
}


def main() -> int:
    """Measure, print a table, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("outlive", type=Path, help="the command to measure")
    parser.add_argument("parts", nargs="*", metavar="part", help=", ".join(PARTS))
    parser.add_argument("--megabytes", type=int, default=LARGE, help="the size of the state")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.parts) - set(PARTS):
        parser.error(f"no such part: {', '.join(sorted(unknown))}")
    has_failed = False
    for part in arguments.parts or PARTS:
        print(f"{part:<34}{'MB':>8}{'limit':>8}")
        with Host(arguments.outlive.resolve()) as host:
            host.serve(64 << 20, "--grow")
            for what, size, limit in PARTS[part](host, arguments.megabytes):
                mark = "  TOO LARGE" if size > limit else ""
                has_failed |= size > limit
                print(f"  {what:<32}{size:8.0f}{limit:8.0f}{mark}", flush=True)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
