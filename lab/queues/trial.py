"""What both runs share: the faults, the progress between them, and a deliberate loss."""

import signal
import time
from abc import ABC, abstractmethod

from events import Events
from libraries import GRANTS, MAX_HELD, QUEUES, WITH_FEATURES
from pair import Pair
from processes import Processes
from verdict import repeated

# Between two faults, each library must finish so many new jobs or get so many grants.
PROGRESS = 3

# The names of jobs, or what went wrong, for each library.
Jobs = dict[str, set[str]]
Findings = dict[str, list[str]]


class Trial(ABC):
    """All libraries share one pair, and so its faults. A subclass starts the clients."""

    def __init__(self, pair: Pair, processes: Processes) -> None:
        """Follow the clients' events."""
        self.pair, self.processes = pair, processes
        self.events = Events(processes.folder / "events")
        # The fault that ended each generation.
        self.faults: dict[int, str] = {}

    @abstractmethod
    def run(self, kills: int) -> None:
        """Cause the faults, check the result, and check the checks."""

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

    def acknowledged(self) -> Jobs:
        """Return each library's jobs so far."""
        return {it: set(self.events.names(it, "acknowledged")) for it in QUEUES}

    def lost(self, library: str, jobs: set[str]) -> set[str]:
        """Return those of these jobs that have not run."""
        return jobs.difference(self.events.names(library, "ran"))

    def findings(self, jobs: Jobs) -> Findings:
        """Return the lost jobs, the repeated grants and the wrong answers."""
        names = self.events.names
        found = {it: sorted(self.lost(it, jobs[it])) for it in jobs}
        found |= {it: repeated(names(it, "granted")) for it in GRANTS}
        found |= {f"wrong answers of {it}": names(it, "wrong") for it in WITH_FEATURES}
        return {library: what for library, what in found.items() if what}

    def await_jobs(self) -> Jobs:
        """Wait until the jobs so far have run and nothing is wrong, and return those jobs."""
        jobs = self.acknowledged()
        self.await_events(WITH_FEATURES, "used", 1)
        self.processes.wait("all jobs to run, and no grant to repeat", lambda: self.findings(jobs))
        return jobs

    def print_counts(self, jobs: Jobs) -> None:
        """Print what the libraries have done."""
        names = self.events.names
        for library in QUEUES:
            ran = [job for job in names(library, "ran") if job in jobs[library]]
            print(
                f"{library}: {len(jobs[library])} jobs acknowledged, {len(set(ran))} ran "
                f"({len(repeated(ran))} more than once), none lost by kv; "
                f"{self.processes.restarts[library]} restarts of the worker"
            )
        print(
            f"celery: {len(names('celery', 'used'))} results read with get(), "
            f"{len(names('celery', 'missed'))} of them after a missed notification"
        )
        for library in GRANTS:
            print(f"{library}: {len(names(library, 'granted'))} grants, none twice")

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
        self.pair.execute("FLUSHALL")
        self.cause_takeover("kill")
        for library in QUEUES:
            self.processes.send(library, signal.SIGCONT)
        self.await_progress()
        found = {library: len(what) for library, what in self.findings(jobs).items()}
        if blind := {*QUEUES, *GRANTS} - found.keys():
            message = f"a deliberate loss was not found for {blind}"
            raise AssertionError(message)
        print(f"a deliberate loss was found: {found}")
