"""Times the starts of `outlive run` on a large directory, and the processor time of idle hosts.

Needs root, and four times the size in TMPDIR. See docs/internals/measurements.md.
"""

import argparse
import os
import time
import uuid
from pathlib import Path

from host import Host
from large import MIB, SMALL_ON_EXT4, Member, fill_many, fill_one, show, timed

IDLE_SECONDS = 30
IS_OK = "status --check --wait 30m"


def start(host: Host, name: str, boot: str = "") -> Member:
    """Start a host that sees this boot id, if there is one."""
    rest = f"--workdir {name} --check ls -- sleep infinity"
    if not boot:
        return Member(host, name, rest)
    (host.folder / "boot").write_text(f"{boot}\n")
    script = 'mount --bind boot /proc/sys/kernel/random/boot_id && exec "$@"'
    return Member(host, name, rest, ["unshare", "--mount", "sh", "-c", script, "sh"])


def processor_seconds(member: Member) -> float:
    """Return the time that its `run` has used."""
    fields = Path(f"/proc/{member.process.pid}/stat").read_text().split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def idle(owner: Member, backup: Member) -> None:
    """Show what the hosts cost after their first round over the files."""
    time.sleep(IDLE_SECONDS)
    before = {"owner": processor_seconds(owner), "backup host": processor_seconds(backup)}
    time.sleep(IDLE_SECONDS)
    for (role, earlier), member in zip(before.items(), (owner, backup), strict=True):
        share = (processor_seconds(member) - earlier) / IDLE_SECONDS
        show(f"percent of a core for an idle {role}", 100 * share)


def measure(host: Host) -> None:
    """Take the directory `first` through a service's life."""
    with timed("until the first start serves"):
        first = start(host, "first")
        first.events_before("running")
    with timed("until a second host is ready"):
        second = start(host, "second")
        second.events_before("standing_by")
        host.run(IS_OK)
    idle(first, second)

    with timed("until a former owner is ready"):
        host.run("switchover shop")
        first.events_before("standing_by")
        host.run(IS_OK)

    with (second.directory / "data").open("r+b") as file:
        file.write(os.urandom(MIB))
    second.process.kill()
    first.events_before("running")
    with timed("until it is ready after a new boot"):
        start(host, "second", str(uuid.uuid4())).events_before("standing_by")
        host.run(IS_OK)

    host.run("stop shop")
    first.process.wait()
    with timed("until it serves after a clean stop"):
        start(host, "first").events_before("running")


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("outlive", type=Path, help="the command")
    parser.add_argument("--megabytes", type=int, default=10_000, help="size of the one large file")
    parser.add_argument("--files", type=int, default=100_000, help="number of small files")
    options = parser.parse_args()
    room = options.files * SMALL_ON_EXT4 + options.megabytes * 1_000_000
    with Host(options.outlive.resolve()) as host:
        host.serve((2 * room // MIB + 1024) * MIB)
        (host.folder / "first").mkdir()
        fill_many(host.folder / "first", options.files)
        fill_one(host.folder / "first", options.megabytes)
        os.sync()
        measure(host)


if __name__ == "__main__":
    main()
