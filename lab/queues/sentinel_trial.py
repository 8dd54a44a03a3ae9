"""The run in which the libraries use the members as Redis Sentinels, with the guide's settings."""

from collections import Counter
from functools import partial
from itertools import chain
from pathlib import Path

import libraries
from journal import Journal
from libraries import QUEUES
from pair import Pair
from processes import Processes
from trial import Trial
from verdict import cut_off

# It keeps a busy machine from causing takeovers, and does not delay the takeover after a kill.
SUSPECT_AFTER = "3s"
WATCH = "watch jobs --json --payload --retry-for 60s"


class SentinelTrial(Trial):
    """Clients see errors, and a job may run twice or fall into its library's own window."""

    def __init__(self, outlive: Path, processes: Processes) -> None:
        """Start the pair, the process that records its journal, and the clients."""
        super().__init__(Pair(outlive, processes, SUSPECT_AFTER), processes)
        processes.start("journal", outlive, *WATCH.split())
        self.journal = Journal(processes.log("journal"))
        libraries.start_with_sentinels(processes, self.pair.members)
        self.await_progress()

    def run(self, kills: int) -> None:
        """Cause the faults, check the result, and check the checks."""
        # After more takeovers, redis-py may know only one member as a sentinel: see the guide.
        self.survive("kill", stays_away=True)
        self.survive("hang", stays_away=True)
        for kill in range(kills - 1):
            for fault in ["kill"] if kill % 10 else ["switchover", "hang", "kill"]:
                self.survive(fault)
        self.check()
        self.check_that_a_loss_is_found()

    def check(self) -> None:
        """Wait until the libraries have retried their interrupted jobs, and print the counts."""
        # A fault may have ended a worker of RQ that held this lock, which lasts 15 minutes.
        self.pair.execute("DEL", "rq:clean_registries:default")
        jobs = self.await_jobs()
        for library in filter(QUEUES.get, QUEUES):
            uncommitted = partial(self.uncommitted, library, jobs[library])
            self.processes.wait(f"a committed pop for each run of {library}", uncommitted)
        if refusals := libraries.refusals(self.processes):
            raise AssertionError(refusals)
        self.print_counts(jobs)
        for library in QUEUES:
            for job, generation in self.excused(library).items():
                fault = f"the {self.faults[generation]} of {generation}"
                print(f"{library}: the pop of {job} is committed, just before {fault}")
        print(f"the pair saved {self.journal.snapshots} snapshots")

    def lost(self, library: str, jobs: set[str]) -> set[str]:
        """Return those of these jobs that have neither run nor an excuse."""
        return super().lost(library, jobs).difference(self.excused(library))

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
