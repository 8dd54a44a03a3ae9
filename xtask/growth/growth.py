"""Runs the commands and services of Outlive with some work, and with ten times as much.

Marks those whose time or memory grows faster than the work.
See docs/internals/performance.md.
"""

import argparse
import sys
from collections.abc import Callable
from pathlib import Path

from host import Cost, Host, Service

TIMES = 10
# Caches and the machine's variation can double the cost of the same work.
MOST_GROWTH = 2 * TIMES
# Shorter times vary too much to be compared.
LEAST_SECONDS = 0.05
MIB = 1 << 20


def sets(host: Host, count: int) -> None:
    """Work with a journal of many short sets."""
    size = 4 * MIB + 400 * count
    lines = host.folder / "lines"
    with lines.open("w") as file:
        file.writelines(f"{number}\n" for number in range(count))
    host.serve(4 * size)
    host.run(f"region create r --slots 2 --size {size}")
    host.measure("append r lines --lines")
    host.measure("append r -- echo one more")
    host.measure("load r --updates --lines")
    host.measure("load r --all --json")
    host.measure("load r --after", f"load r --after {count}")
    host.measure("load r --sequence", f"load r --sequence {count}")
    host.measure("log r")
    host.measure("log r --json")
    host.measure("watch r", f"watch r --count {count}")
    maintain(host, size)


def state(host: Host, size: int) -> None:
    """Work with one large snapshot."""
    with (host.folder / "state").open("wb") as file:
        file.writelines(b"x" * MIB for _ in range(size // MIB))
    region = 2 * size + 4 * MIB
    host.serve(4 * region)
    host.run(f"region create r --slots 2 --size {region} --max-snapshot {size}")
    host.measure("save r state")
    host.measure("save r -- cat state")
    host.measure("load r")
    host.measure("log r")
    host.measure("watch r", "watch r --count 1")
    maintain(host, region)


def maintain(host: Host, size: int) -> None:
    """Do what can be done with any region."""
    host.measure("status")
    host.measure("copy r c")
    host.measure("scrub r", "scrub r --rate 100GiB")
    host.measure("takeover r")
    host.measure("region resize r", f"region resize r --size {size * 3 // 2}")
    host.restart()
    host.measure("clear r --yes")
    host.measure("region rm r --yes")


def regions(host: Host, count: int) -> None:
    """Work with many small regions."""
    host.serve(64 * MIB + count * (256 << 10))
    host.measure_many("region create r{} --slots 2 --size 128KiB", count)
    for command in (
        "region ls",
        "region ls --catalog",
        "region show r0",
        "status",
        "status --json",
    ):
        host.measure(command)
    host.measure("scrub --all")
    host.measure("doctor")
    host.restart()
    host.measure("region rename r0 other")
    host.measure("region rm other --yes")


def identities(host: Host, count: int) -> None:
    """Work with many identities."""
    host.serve(256 * MIB)
    host.measure_many("access issue i{}", count)
    host.measure("access ls")
    host.restart()
    host.measure("access revoke i0 --yes")


def keys(host: Host, count: int) -> None:
    """Work with a pair that holds many keys."""
    size = 16 * MIB + 400 * count
    host.serve(2 * size)

    def member(role: str) -> Service:
        return host.start(f"kv --pair p --listen 127.0.0.1:0 --size {size}", until=role)

    first = member("primary")
    with host.timed("SET, all", first):
        first.ask(f"SET key:{number} {number}" for number in range(count))
    with host.timed("a backup joins, and switchover"):
        second = member("backup")
        host.run("switchover p --timeout 60s")
        second.ask(["DBSIZE"])
    with host.timed("KEYS", second):
        second.ask(["KEYS *nothing*"])
    with host.timed("DEL, a tenth", second):
        second.ask(f"DEL key:{number}" for number in range(0, count, TIMES))
    first.stop()
    second.stop()
    with host.timed("kv starts from its region"):
        member("primary").ask(["DBSIZE"])


def files(host: Host, count: int) -> None:
    """Work with a program that has many files."""
    # A small file takes 16 KiB, and files may take half of the region.
    size = 64 * MIB + count * (48 << 10)
    host.serve(2 * size)
    (host.folder / "write").write_text(f"cd one && seq {count} | split -l 1 -a 6 && sync .")
    (host.folder / "remove").write_text("find two -type f -delete")
    for name, folder, command in (
        ("writes", "one", "sh write"),
        ("starts again", "one", "true"),
        ("starts on another host", "two", "true"),
        ("removes", "two", "sh remove"),
    ):
        (host.folder / folder).mkdir(exist_ok=True)
        options = f"--name r --size {size} --dir {folder} --workdir ."
        host.measure(f"run: {name}", f"run {options} -- {command}")


# What grows, and its smaller amount.
PARTS: dict[str, tuple[Callable[[Host, int], None], int]] = {
    "sets": (sets, 200_000),
    "state": (state, 100 * MIB),
    "regions": (regions, 1_000),
    "identities": (identities, 100),
    "keys": (keys, 200_000),
    "files": (files, 5_000),
}


def is_too_steep(small: Cost, large: Cost) -> bool:
    """Tell whether a cost has grown faster than the work."""
    is_slow = large.seconds > MOST_GROWTH * max(small.seconds, LEAST_SECONDS)
    return is_slow or large.megabytes > MOST_GROWTH * small.megabytes


def main() -> int:
    """Measure, print a table, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("outlive", type=Path, help="the command to measure")
    parser.add_argument("parts", nargs="*", metavar="part", help=", ".join(PARTS))
    parser.add_argument("--scale", type=float, default=1.0, help="a factor for all amounts")
    parser.add_argument("--check", action="store_true", help="fail if something is marked")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.parts) - set(PARTS):
        parser.error(f"no such part: {', '.join(sorted(unknown))}")
    steep = 0
    for part in arguments.parts or PARTS:
        work, usual = PARTS[part]
        amount = int(usual * arguments.scale)
        costs = []
        for count in (amount, TIMES * amount):
            with Host(arguments.outlive.resolve()) as host:
                work(host, count)
                costs.append(host.costs)
        print(f"{part:<34}{amount:>21,}{TIMES * amount:>21,}")
        for name, small in costs[0].items():
            large = costs[1][name]
            mark = "  TOO STEEP" if is_too_steep(small, large) else ""
            steep += bool(mark)
            print(f"  {name:<32}{small}{large}{mark}", flush=True)
    return int(arguments.check and steep > 0)


if __name__ == "__main__":
    sys.exit(main())
