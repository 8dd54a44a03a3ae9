"""Measures how long a client of `--address` gets no answer in a switchover and a power cut.

Needs root, `ip` and `redis-server`. See docs/benchmarks.md.
"""

import argparse
import os
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from threading import Event

from host import Host
from large import Member, show

ADDRESS = ("10.77.0.100", 6379)
PROGRAM = "redis-server --appendonly yes --appendfsync no --protected-mode no"
IS_OK = "status --check --wait 1m"
# A client gives a request or a connection up after so many seconds.
PATIENCE = 0.05


def shell(script: str) -> None:
    """Run commands that must succeed."""
    subprocess.run(["/bin/sh", "-ec", script], check=True)  # noqa: S603 - this file has the text


def start(host: Host, number: int) -> Member:
    """Start a host in its network namespace."""
    shell(f"ip link set port{number} master switch")
    rest = f"--advertise host{number} --address {ADDRESS[0]}/24 --check tcp:6379 -- {PROGRAM}"
    return Member(host, f"host{number}", rest, ["nsenter", f"--net=/run/netns/host{number}"])


def longest_gap(is_over: Event) -> float:
    """Write until an answer comes after the end, and return the longest time between two."""
    answered, longest = time.monotonic(), 0.0
    while True:
        with suppress(OSError), socket.create_connection(ADDRESS, PATIENCE) as line:
            while line.send(b"INCR n\r\n") and line.recv(99).startswith(b":"):
                longest, answered = max(longest, time.monotonic() - answered), time.monotonic()
                if is_over.wait(0.001):
                    return longest
        time.sleep(0.001)


def gap_of(host: Host, fault: Callable[[], object]) -> float:
    """Return a client's gap in a fault, which returns when another host has the program."""
    host.run(IS_OK)
    is_over = Event()
    with ThreadPoolExecutor(1) as pool:
        gap = pool.submit(longest_gap, is_over)
        time.sleep(0.5)
        fault()
        is_over.set()
        return gap.result()


def measure(host: Host, rounds: int) -> None:
    """In each round, host 1 hands over to host 2, which then loses its power."""
    owner, switchovers, cuts = start(host, 1), [], []
    owner.events_before("running")
    for _ in range(rounds):
        other = start(host, 2)
        other.events_before("standing_by")
        switchovers.append(gap_of(host, lambda: host.run("switchover shop")))

        def cut(lost: Member = other) -> None:
            shell("ip link set port2 nomaster")
            lost.process.kill()
            owner.events_before("running")

        cuts.append(gap_of(host, cut))
    for name, gaps in (("a switchover", switchovers), ("a power cut", cuts)):
        show(f"median seconds in {name}", statistics.median(gaps))
        show(f"most seconds in {name}", max(gaps))


def main() -> None:
    """Print the table, from namespaces of its own."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("outlive", type=Path, help="the command")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.inside:
        command = ["unshare", "--net", "--mount", sys.executable, *sys.argv, "--inside"]
        os.execvp(command[0], command)  # noqa: S606 - it starts itself
    shell("""mount -t tmpfs run /run; ip link set lo up
        ip link add switch up address 02:00:00:00:00:09 type bridge
        ip address add 10.77.0.9/24 dev switch
        for n in 1 2; do
            ip netns add host$n; ip link add port$n up type veth peer eth0 netns host$n
            ip -n host$n link set lo up; ip -n host$n link set eth0 up
            ip -n host$n address add 10.77.0.$n/24 dev eth0
        done""")
    with Host(options.outlive.resolve()) as host:
        addresses = "--control 10.77.0.9:7780 --data 10.77.0.9:7781"
        host.start(f"serve --media file:medium,size=1GiB {addresses}", until="ready")
        measure(host, options.rounds)


if __name__ == "__main__":
    main()
