import asyncio
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

import outlive

COUNTER = Path(__file__).parent.parent / "examples" / "counter.py"


class Total(outlive.Service):
    def __init__(self):
        self.total = 0

    def apply(self, request, at):
        assert at > 1.7e9
        self.total += int(request)
        return b"%d" % self.total

    def is_read_only(self, request):
        return not request

    def query(self, request, at):
        return b"%d" % self.total

    def snapshot(self):
        return b"%d" % self.total

    def restore(self, snapshot):
        self.total = int(snapshot)


def test_a_member_takes_over_and_carries_each_request_out_once(session, server, name):
    first = session.join(name, Total, address="first", size="1MiB")
    assert first.settled().wait() == "primary"
    second = server.connect().join(name, Total, address="second")
    assert second.settled().wait() == "backup"
    client = first.open_session().wait()
    assert first.call(b"5", session=client, number=1).wait() == b"5"
    with pytest.raises(outlive.ServiceError, match="ValueError: invalid literal"):
        first.call(b"five").wait()
    with pytest.raises(outlive.NotPrimary) as refused:
        second.call(b"1").wait()
    assert refused.value.primary == "first"
    first.leave().wait()
    assert second.serving().wait() == "primary"
    assert second.call(b"5", session=client, number=1).wait() == b"5", "the first reply again"

    async def many():
        replies = await asyncio.gather(*(second.call(b"1") for _ in range(200)))
        assert sorted(map(int, replies)) == list(range(6, 206))
        return await second.call(b"")

    assert asyncio.run(many()) == b"205"
    second.leave().wait()
    with pytest.raises(outlive.Closed):
        second.call(b"1").wait()


def test_a_service_that_is_killed_goes_on_in_the_other_process(server, name):
    def start(port):
        return subprocess.Popen(
            [sys.executable, str(COUNTER), name, "--port", str(port)],
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, "OUTLIVE_CONTEXT": str(server.context)},
        )

    def free_port():
        with socket.create_server(("127.0.0.1", 0)) as taken:
            return taken.getsockname()[1]

    def ask(port, line):
        with socket.create_connection(("127.0.0.1", port)) as connection:
            connection.sendall(line + b"\n")
            return connection.makefile("rb").readline().strip()

    ports = [free_port(), free_port()]
    with start(ports[0]) as primary, start(ports[1]) as backup:
        try:
            roles = {primary.stdout.readline().strip(), backup.stdout.readline().strip()}
            assert roles == {"primary", "backup"}
            serving = 0
            if ask(ports[0], b"? word").startswith(b"!"):
                serving = 1
                ports.reverse()
            for count in range(1, 101):
                assert ask(ports[0], b"word") == b"%d" % count
            (primary, backup)[serving].send_signal(signal.SIGKILL)
            while (reply := ask(ports[1], b"? word")).startswith(b"!"):
                pass
            assert reply == b"100"
            assert ask(ports[1], b"word") == b"101"
            stop = [sys.executable, "-m", "outlive", "--context", str(server.context), "stop", name]
            subprocess.run(stop, check=True)
            assert (backup, primary)[serving].wait(60) == 0
        finally:
            primary.kill()
            backup.kill()


def jobs(*order):
    """A service that hands out jobs in an order of its own, as `set.pop` does in each process."""

    class Jobs(outlive.Service):
        def __init__(self):
            self.open = list(order)

        def apply(self, request, at):
            if request:
                raise LookupError(self)
            return self.open.pop()

        def snapshot(self):
            return b" ".join(self.open)

        def restore(self, snapshot):
            self.open = snapshot.split()

    return Jobs


def test_a_member_that_has_diverged_is_reported_and_drops_its_state(session, server, name):
    first = session.join(name, jobs(b"a", b"b"), address="first", size="1MiB")
    assert first.settled().wait() == "primary"
    second = server.connect().join(name, jobs(b"b", b"a"), address="second")
    assert second.settled().wait() == "backup"
    assert first.call(b"").wait() == b"b"
    status = [sys.executable, "-m", "outlive", "--context", server.context, "status", name]
    while b"replies differ" not in subprocess.run(status, capture_output=True, check=False).stdout:
        assert second.stopped is None
    first.leave().wait()
    assert second.serving().wait() == "primary"
    assert second.call(b"").wait() == b"a", "from the primary's final snapshot"
    second.leave().wait()


def test_the_text_of_an_exception_may_differ_between_members(session, server, name):
    first = session.join(name, jobs(), address="first", size="1MiB")
    assert first.settled().wait() == "primary"
    second = server.connect().join(name, jobs(), address="second")
    with pytest.raises(outlive.ServiceError, match="object at 0x"):
        first.call(b"fail").wait()
    first.leave().wait()
    assert second.serving().wait() == "primary"
    second.leave().wait()


ENDS_WHILE_IT_IS_WOKEN = """
import asyncio, os, sys, time
import outlive
from counter import Counter

class Loop(asyncio.SelectorEventLoop):
    def call_soon_threadsafe(self, *call):
        os.write(1, b"(")
        super().call_soon_threadsafe(*call)
        time.sleep(0.5)  # as if the thread had lost its processor
        os.write(1, b")")

member = outlive.connect().join(sys.argv[1], Counter, address="a", size="16MiB")
member.settled().wait()
Loop().run_until_complete(member.leave())
"""


def test_the_interpreter_waits_for_a_thread_that_wakes_its_loop(server, name):
    ended = subprocess.run(
        [sys.executable, "-c", ENDS_WHILE_IT_IS_WOKEN, name],
        cwd=COUNTER.parent,
        env={**os.environ, "OUTLIVE_CONTEXT": str(server.context)},
        capture_output=True,
        timeout=60,
        check=True,
    )
    assert ended.stdout.count(b")") == ended.stdout.count(b"(") > 0


def test_a_timeout_below_three_heartbeats_is_refused(session, name):
    with pytest.raises(ValueError, match="three heartbeats"):
        session.join(name, Total, address="only", size="1MiB", suspect_after=0.01)
