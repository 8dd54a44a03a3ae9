"""The run in which the libraries have their default settings and the address of `outlive proxy`."""

import http.client
import re
from pathlib import Path

import libraries
from events import Tail
from libraries import CLIENTS, GRANTS, QUEUES
from pair import Pair
from processes import PATIENCE_SECONDS, Processes
from trial import Findings, Jobs, Trial
from verdict import repeated, skipped

# A takeover must be over before a library's default timeout. Sidekiq's is the shortest: 3 s.
SUSPECT_AFTER = "1s"
PROXY = "proxy jobs --listen 127.0.0.1:0 --metrics 127.0.0.1:0"
LISTENING = re.compile(r"listening on (\S+), metrics http://(\S+)/metrics")
# A member ends a subscription if its predecessor has died with a message for it.
GAP = "a subscriber is disconnected, because it may have missed a message"
RECONNECTS = re.compile(
    r"[^\n]*consumer: Connection to broker lost[^\n]*\n"
    r".*?on_connection_error_after_connected[^\n]*\n+",
    re.DOTALL,
)
DEPARTED = re.compile(r'commands=(\d+) why="The client closed its connection')


def start_proxy(outlive: Path, processes: Processes) -> tuple[str, str]:
    """Return the proxy's address for clients, and that of its metrics."""
    processes.start("proxy", outlive, *PROXY.split())
    log = processes.log("proxy")
    processes.wait("the proxy", lambda: not LISTENING.search(log.read_text()))
    address, metrics = LISTENING.findall(log.read_text())[0]
    return address, metrics


class ProxyTrial(Trial):
    """No client may notice a takeover, except for a subscriber that has missed a message."""

    def __init__(self, outlive: Path, processes: Processes) -> None:
        """Start the pair, the proxy and the clients."""
        super().__init__(Pair(outlive, processes, SUSPECT_AFTER), processes)
        self._excused = 0
        address, self._metrics = start_proxy(outlive, processes)
        libraries.start_with_defaults(processes, f"redis://{address}")
        self.await_progress()
        self._logs = {name: Tail(processes.log(name)) for name in (*CLIENTS, "counter")}
        # The workers print banners when they start, so only errors count up to here.
        for name, lines in self.complaints().items():
            if errors := list(filter(libraries.ERROR.search, lines)):
                message = f"{name} has logged errors before any fault: {errors}"
                raise AssertionError(message)

    def run(self, kills: int) -> None:
        """Cause the faults, check the result, and check the checks."""
        for kill in range(kills):
            if kill % 5 == 0:
                self.survive("switchover")
                self.survive("hang", stays_away=kill % 2 == 0)
            self.survive("kill", stays_away=kill % 3 == 0)
        self.check()
        self.check_that_a_repetition_is_found()
        libraries.supervise(self.processes)
        self.check_that_a_loss_is_found()
        self.check_that_errors_are_found()

    def survive(self, fault: str, *, stays_away: bool = False) -> None:
        """Also fail at the first fault that a client notices."""
        super().survive(fault, stays_away=stays_away)
        self.check_logs()

    def check(self) -> None:
        """Wait until every job has run once and no counter has a gap, and print the counts."""
        scheduled = set(self.events.names("sidekiq", "scheduled"))
        self.processes.wait(
            "Sidekiq's scheduled jobs",
            lambda: scheduled.difference(self.events.names("sidekiq", "used")),
        )
        self.await_events(["ioredis"], "used", 1)
        jobs = self.await_jobs()
        self.check_logs()
        again, failed = self.metric("repeated_commands"), self.metric("failed_commands")
        # A client may close its connection without waiting for a reply, also during a takeover.
        departed = sum(map(int, DEPARTED.findall(self.processes.log("proxy").read_text())))
        counts = (
            f"the proxy has sent {again} commands again, dropped {departed} of clients that had "
            f"gone, and answered {failed - departed} with an error"
        )
        # Without a repeated command, no fault would have interrupted a client.
        if failed != departed or not again:
            raise AssertionError(counts)
        self.print_counts(jobs)
        print(f"sidekiq: {len(scheduled)} scheduled jobs ran once")
        print(f"ioredis: counted to {self.events.names('ioredis', 'used')[-1]} in steps of one")
        print(f"no client has logged an error; {counts}")

    def findings(self, jobs: Jobs) -> Findings:
        """Add the traces of a command that took effect twice.

        Such a command skips a counter's value, or takes a lock and then reports that it is taken.
        """
        names = self.events.names
        found = {f"second runs of {it}": repeated(names(it, "ran")) for it in QUEUES}
        found["second runs of scheduled jobs"] = repeated(names("sidekiq", "used"))
        found |= {f"gaps of {it}": skipped(names(it, "granted")) for it in GRANTS}
        found["wrong answers of ioredis"] = names("ioredis", "wrong")
        return super().findings(jobs) | {title: what for title, what in found.items() if what}

    def complaints(self) -> Findings:
        """Return each client's new lines, except those that a worker prints while all is well."""
        found = {
            name: [line for line in log.lines() if not libraries.ROUTINE.search(line)]
            for name, log in self._logs.items()
        }
        return {name: lines for name, lines in found.items() if lines}

    def check_logs(self) -> None:
        """Fail if a client has logged anything unusual."""
        complaints = self.complaints()
        gaps = sum(self.processes.log(it).read_text().count(GAP) for it in self.pair.members)
        if gaps > self._excused and RECONNECTS.fullmatch("".join(complaints.get("celery", []))):
            self._excused += 1
            del complaints["celery"]
        if complaints:
            raise AssertionError(complaints)

    def metric(self, name: str) -> int:
        """Return one of the proxy's counters."""
        connection = http.client.HTTPConnection(self._metrics, timeout=PATIENCE_SECONDS)
        connection.request("GET", "/metrics")
        text = connection.getresponse().read().decode()
        connection.close()
        return int(re.findall(rf"^outlive_proxy_{name}_total\S* (\d+)", text, re.MULTILINE)[0])

    def check_that_a_repetition_is_found(self) -> None:
        """Increment the counters once more than their clients did. Both checks must notice that."""
        self.pair.execute("INCR", "ioredis-counter")
        value = self.pair.execute("INCR", ":1:counter")

        def is_unnoticed() -> bool:
            found = self.findings({})
            gaps = found.get("gaps of django-redis", [])
            return value not in gaps or "wrong answers of ioredis" not in found

        self.processes.wait("a deliberate repetition to be found", is_unnoticed)
        print("a deliberate repetition was found")

    def check_that_errors_are_found(self) -> None:
        """Kill the proxy. Every client's log must show that."""
        # The deliberate loss has caused errors too.
        self.complaints()
        self.processes.kill("proxy")
        silent = set(self._logs)

        def still_silent() -> set[str]:
            silent.difference_update(self.complaints())
            return silent

        self.processes.wait("errors without the proxy", still_silent)
        print("the errors after a deliberate kill of the proxy were found")
