#!/usr/bin/env python3
"""Runs real job queues, locks and counters on `outlive kv` while its primary fails.

Exit codes: 0 nothing was lost, 1 a check failed, 2 wrong usage, 3 the libraries are unavailable.
"""

import argparse
import contextlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from functools import partial
from itertools import chain
from pathlib import Path

import libraries
from events import Events
from journal import Journal
from libraries import GRANTS, MAX_HELD, QUEUES, WITH_FEATURES
from pair import Pair
from processes import Processes
from verdict import cut_off, repeated

# Between two faults, each library must finish so many new jobs or get so many grants.
PROGRESS = 3


class Trial:
    """All libraries share one pair, and so its faults."""

    def __init__(self, pair: Pair, processes: Processes) -> None:
        """Start the clients."""
        self.pair, self.processes = pair, processes
        self.events = Events(processes.folder / "events")
        self.journal = Journal(processes.log("journal"))
        # The fault that ended each generation.
        self.faults: dict[int, str] = {}
        libraries.start(processes, pair.members)
        self.await_progress()

    def survive(self, fault: str, *, stays_away: bool = False) -> None:
        """Cause a takeover, and wait until all libraries work again."""
        generation, began = self.pair.primary()[0], time.monotonic()
        self.cause_takeover(fault, stays_away=stays_away)
        self.await_progress()
        print(f"generation {generation}: {fault}, all work after {time.monotonic() - began:.1f} s")

    def cause_takeover(self, fault: str, *, stays_away: bool = False) -> None:
        """Make the primary a backup. If it `stays_away`, the clients must first work without it."""
        generation, primary = self.pair.primary()
        self.faults[generation] = fault
        if fault == "kill":
            self.processes.kill(primary)
        elif fault == "hang":
            self.processes.send(primary, signal.SIGSTOP)
        else:
            self.pair.switch_over()
        self.pair.await_takeover(generation)
        if stays_away:
            self.await_progress()
        if fault == "kill":
            self.processes.start(primary)
        elif fault == "hang":
            self.processes.send(primary, signal.SIGCONT)
        self.pair.await_backup()

    def await_progress(self) -> None:
        """Wait for new grants, and for jobs that are both enqueued and run from now on."""
        names = self.events.names
        kinds = dict.fromkeys(QUEUES, "acknowledged") | dict.fromkeys(GRANTS, "granted")
        before = {library: len(names(library, kind)) for library, kind in kinds.items()}

        def progress(library: str) -> int:
            new = names(library, kinds[library])[before[library] :]
            return sum(library in GRANTS or name in self.events.threads[library] for name in new)

        self.processes.wait("progress", lambda: [it for it in kinds if progress(it) < PROGRESS])

    def await_events(self, sources: list[str], kind: str, count: int) -> None:
        """Wait until each of these libraries has recorded so many more events."""
        wanted = {it: len(self.events.names(it, kind)) + count for it in sources}
        self.processes.wait(
            f"events of the kind {kind}",
            lambda: [it for it in sources if len(self.events.names(it, kind)) < wanted[it]],
        )

    def excused(self, library: str) -> dict[str, int]:
        """Return the jobs that fell into this library's own window."""
        # A switchover answers every pop. But Celery drops a job if it cannot store it again.
        ended = [it for it, by in self.faults.items() if by != "switchover" or library == "celery"]
        history = self.journal.history(library)
        return cut_off(history, self.events.threads[library], QUEUES[library], ended)

    def uncommitted(self, library: str, jobs: set[str]) -> set[str]:
        """Return those of these jobs that ran more often than the journal has pops for them."""
        runs = Counter(self.events.names(library, "ran"))
        pops = Counter(chain(*self.journal.history(library).pops.values()))
        return jobs.intersection(runs - pops)

    def acknowledged(self) -> dict[str, set[str]]:
        """Return each library's jobs so far."""
        return {it: set(self.events.names(it, "acknowledged")) for it in QUEUES}

    def findings(self, jobs: dict[str, set[str]]) -> dict[str, list[str]]:
        """Return the jobs that have neither run nor an excuse, and all repeated grants."""
        names = self.events.names
        found = {it: sorted(jobs[it].difference(names(it, "ran"), self.excused(it))) for it in jobs}
        found |= {it: repeated(names(it, "granted")) for it in GRANTS}
        found |= {f"wrong answers of {it}": names(it, "wrong") for it in WITH_FEATURES}
        return {library: what for library, what in found.items() if what}

    def check(self) -> None:
        """Wait until the libraries have retried their interrupted jobs, and print the counts."""
        jobs = self.acknowledged()
        self.await_events(WITH_FEATURES, "used", 1)
        self.processes.wait("all jobs to run, and no grant to repeat", lambda: self.findings(jobs))
        for library in filter(QUEUES.get, QUEUES):
            uncommitted = partial(self.uncommitted, library, jobs[library])
            self.processes.wait(f"a committed pop for each run of {library}", uncommitted)
        if refusals := libraries.refusals(self.processes.folder):
            raise AssertionError(refusals)
        for library in QUEUES:
            ran = [job for job in self.events.names(library, "ran") if job in jobs[library]]
            print(
                f"{library}: {len(jobs[library])} jobs acknowledged, {len(set(ran))} ran "
                f"({len(repeated(ran))} more than once), none lost by kv; "
                f"{self.processes.restarts[library]} restarts of the worker"
            )
            for job, generation in self.excused(library).items():
                fault = self.faults[generation]
                print(f"  {job}: its pop is committed, just before the {fault} of {generation}")
        for library in GRANTS:
            print(f"{library}: {len(self.events.names(library, 'granted'))} grants, none twice")
        print(f"the pair saved {self.journal.snapshots} snapshots")

    def check_that_a_loss_is_found(self) -> None:
        """Delete the data just before a kill. Every library's check must notice that."""
        for library in QUEUES:
            self.processes.send(library, signal.SIGSTOP)
        # A stopped worker can still hold some of these jobs, but not all.
        self.processes.wait(
            "waiting jobs",
            lambda: [
                library
                for library in QUEUES
                if self.events.threads[library].keys()
                & self.events.names(library, "acknowledged")[-MAX_HELD[library] - 1 :]
            ],
        )
        jobs = self.acknowledged()
        self.pair.flush()
        self.cause_takeover("kill")
        for library in QUEUES:
            self.processes.send(library, signal.SIGCONT)
        self.await_progress()
        found = {library: len(what) for library, what in self.findings(jobs).items()}
        if blind := {*QUEUES, *GRANTS} - found.keys():
            message = f"a deliberate loss was not found for {blind}"
            raise AssertionError(message)
        print(f"a deliberate loss was found: {found}")


def main() -> int:
    """Run the test, and keep its logs if it fails."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("outlive", type=Path, help="the path of the command to test")
    parser.add_argument("--kills", type=int, default=30, help="default: 30")
    options = parser.parse_args()
    if not options.outlive.is_file() or options.kills < 1:
        parser.error("it needs the path of an existing command, and at least one kill")
    if status := subprocess.call([libraries.HERE / "install.sh"]):  # noqa: S603
        return status
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder = Path(tempfile.mkdtemp(prefix="outlive-queues-"))
    print(f"the logs are in {folder}, and stay if the test fails")
    with contextlib.closing(Processes(folder)) as processes:
        trial = Trial(Pair(options.outlive.resolve(), processes), processes)
        # After more takeovers, redis-py may know only one member as a sentinel: see the guide.
        trial.survive("kill", stays_away=True)
        trial.survive("hang", stays_away=True)
        for kill in range(options.kills - 1):
            for fault in ["kill"] if kill % 10 else ["switchover", "hang", "kill"]:
                trial.survive(fault)
        trial.check()
        trial.check_that_a_loss_is_found()
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
