"""Measures `outlive backup` and `outlive restore` on the directory of a running program.

Needs root, and five times the size in TMPDIR. See docs/benchmarks.md.
"""

import argparse
import json
import os
import random
import shutil
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from host import Host

PAGE = 8192
MEGABYTE = 1_000_000
# How long the program writes in each turn.
TURN_SECONDS = 5
# Pause between two looks at the backup.
LOOK_SECONDS = 0.1


def ask(host: Host, command: str) -> dict[str, Any]:
    """Return the result of a command."""
    output, _ = host.spawn(f"--json {command}", subprocess.PIPE).communicate()
    return dict(json.loads(output))


def start(host: Host, megabytes: int) -> Path:
    """Run a program whose directory has one file that does not compress, and return that."""
    data = host.folder / "shop" / "data"
    data.parent.mkdir()
    with data.open("wb") as file:
        file.writelines(os.urandom(MEGABYTE) for _ in range(megabytes))
    host.serve((max(megabytes * 21 // 10, 600) + 100) << 20)
    program = host.spawn(
        "run --name shop --dir shop --workdir shop -- sleep infinity", subprocess.DEVNULL
    )
    host.cleanup.callback(program.wait)
    host.cleanup.callback(program.terminate)
    while not data.parent.is_mount():
        if program.poll() is not None:
            raise SystemExit(program.returncode)
        time.sleep(LOOK_SECONDS)
    return data


def change(data: Path, share: float) -> None:
    """Overwrite pages all over the file."""
    pages = data.stat().st_size // PAGE
    with data.open("r+b", buffering=0) as file:
        for page in random.sample(range(pages), int(pages * share)):
            os.pwrite(file.fileno(), os.urandom(PAGE), page * PAGE)
        os.fsync(file)


def commit_rate(data: Path) -> float:
    """Write and sync random pages for one turn, and return their number a second."""
    pages, commits, began = data.stat().st_size // PAGE, 0, time.monotonic()
    with data.open("r+b", buffering=0) as file:
        while (seconds := time.monotonic() - began) < TURN_SECONDS:
            page = int.from_bytes(os.urandom(8)) % pages
            os.pwrite(file.fileno(), os.urandom(PAGE), page * PAGE)
            os.fdatasync(file)
            commits += 1
    return commits / seconds


def lags(host: Host, data: Path) -> list[float]:
    """Return the ages of the newest restorable moment during one turn of the program."""
    ages = []
    with ThreadPoolExecutor(1) as pool:
        turn = pool.submit(commit_rate, data)
        while not turn.done():
            until_ms = ask(host, "backup ls backup")["times"][-1]["until_unix_ms"]
            ages.append(time.time() - until_ms / 1000)
            time.sleep(LOOK_SECONDS)
        turn.result()
    return ages


def follow(host: Host, data: Path, rounds: int) -> None:
    """Let the program write with and without a backup that follows, in turns."""
    alone, followed, ages, memory = [], [], [], []
    for _ in range(rounds):
        alone.append(commit_rate(data))
        backup = host.start("backup shop --to backup --follow", until="following")
        followed.append(commit_rate(data))
        # In a turn of its own, since the looks take processor time.
        ages += lags(host, data)
        memory.append(backup.megabytes())
        backup.stop()
    show("commits a second, alone", alone)
    show("commits a second, followed", followed)
    show("  ratio (target 0.95)", [a / b for a, b in zip(followed, alone, strict=True)])
    show("seconds behind (target 2)", ages)
    show("MB of memory, following (target 256)", memory)


def restore(host: Host, rounds: int) -> None:
    """Restore the directory, and copy it, in turns. Neither reads from the page cache."""
    ours, theirs = [], []
    for _ in range(rounds):
        evict(host.folder / "backup")
        ours.append(host.run("restore backup --into restored"))
        shell(host, "cmp shop/data restored/data")
        shutil.rmtree(host.folder / "restored")
        evict(host.folder / "shop")
        theirs.append(shell(host, "cp -r --reflink=never shop copied && sync -f copied"))
        shutil.rmtree(host.folder / "copied")
    show("seconds to restore", [cost.seconds for cost in ours])
    show("seconds for cp -r and sync", theirs)
    ratios = [seconds / cost.seconds for cost, seconds in zip(ours, theirs, strict=True)]
    show("  ratio of speeds (target 0.7)", ratios)
    show("MB of memory, restoring (target 256)", [cost.megabytes for cost in ours])


def evict(folder: Path) -> None:
    """Drop the files of a folder from the page cache."""
    for path in filter(Path.is_file, folder.rglob("*")):
        with path.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def shell(host: Host, command: str) -> float:
    """Return the seconds that a command takes."""
    began = time.monotonic()
    subprocess.run(command, shell=True, check=True, cwd=host.folder)  # noqa: S602 - fixed texts
    return time.monotonic() - began


def show(what: str, values: list[float]) -> None:
    """Print one row."""
    figures = (statistics.median(values), min(values), max(values))
    print(f"{what:44}" + "".join(f"{figure:10.2f}" for figure in figures), flush=True)


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("outlive", type=Path, help="the command")
    parser.add_argument("--megabytes", type=int, default=10_000, help="size of the directory")
    parser.add_argument("--rounds", type=int, default=5, help="turns of each comparison")
    parser.add_argument("--encrypt", action="store_true", help="give the backup a key")
    options = parser.parse_args()
    with Host(options.outlive.resolve()) as host:
        if options.encrypt:
            key = host.folder / "key"
            key.touch(mode=0o600)
            key.write_text(os.urandom(32).hex())
            host.environment["OUTLIVE_BACKUP_KEY_FILE"] = str(key)
        data = start(host, options.megabytes)
        print(f"{'':44}{'median':>10}{'least':>10}{'most':>10}")
        first = host.run("backup shop --to backup")
        show("seconds for the first backup", [first.seconds])
        show("MB of memory, first backup (target 256)", [first.megabytes])
        change(data, 0.01)
        sent = ask(host, "backup shop --to backup")["sent_bytes"]
        show("% sent after 1 % has changed (target 2)", [100 * sent / data.stat().st_size])
        follow(host, data, options.rounds)
        host.run("stop shop --timeout 5m")
        restore(host, options.rounds)


if __name__ == "__main__":
    main()
