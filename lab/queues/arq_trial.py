"""The run of arq through the proxy. It takes an aborted transaction for a job that exists."""

from pathlib import Path

from libraries import HERE, TOOLS
from pair import Pair
from processes import Processes
from proxy_trial import SUSPECT_AFTER, start_proxy
from trial import Trial
from verdict import repeated


class ArqTrial(Trial):
    """Every job whose call has returned must run once."""

    def __init__(self, outlive: Path, processes: Processes) -> None:
        """Start the pair, the proxy, a worker and a producer."""
        super().__init__(Pair(outlive, processes, SUSPECT_AFTER), processes)
        address, _ = start_proxy(outlive, processes)
        python, clients = TOOLS / "arq/bin/python", HERE / "clients"
        processes.environment |= {"REDIS_URL": f"redis://{address}", "PYTHONPATH": str(clients)}
        processes.start("arq", python, "-m", "arq", "arq_jobs.Worker")
        processes.start("arq-producer", python, clients / "arq_jobs.py")
        self.await_progress()

    def await_progress(self) -> None:
        """Wait until more jobs have run. The producer may be far ahead of the worker."""
        self.await_events(["arq"], "ran", 1)

    def run(self, kills: int) -> None:
        """Cause the faults, and wait for the backlog."""
        for kill in range(kills):
            self.survive("kill" if kill % 3 else "switchover")
        (self.processes.folder / "enough").touch()
        names = self.events.names
        self.processes.wait("the producer's end", lambda: not names("arq", "used"))
        jobs = set(names("arq", "acknowledged"))
        self.processes.wait("all jobs to run", lambda: sorted(self.lost("arq", jobs))[:10])
        if twice := repeated(names("arq", "ran")):
            message = f"these jobs have run twice: {twice}"
            raise AssertionError(message)
        print(f"arq: {len(jobs)} jobs acknowledged, and each ran once")
