"""Forks, signal handlers and pickles."""

import pickle
import subprocess
import sys
import textwrap

import pytest

BEGINNING = """
import os, signal, sys, threading, time, warnings
import outlive
warnings.simplefilter("ignore", DeprecationWarning)
session, name = outlive.connect(sys.argv[1]), sys.argv[2]
"""


@pytest.fixture
def run(server, name):
    """Run a program, which must end well and print no error."""

    def run(text):
        program = BEGINNING + textwrap.dedent(text)
        arguments = [sys.executable, "-c", program, server.context, name]
        ended = subprocess.run(arguments, capture_output=True, text=True, timeout=300, check=False)
        assert (ended.returncode, ended.stderr) == (0, "")

    return run


def test_a_child_uses_the_session_and_leaves_the_parents_handles_alone(run):
    run("""
        region = session.open(name, size="16MiB")
        reader = region.reader()
        updates = reader.follow()
        go_on = threading.Event()
        commit = region.begin_save(bytearray(1 << 20), copy=False, unchanged=go_on.wait)
        if (child := os.fork()) == 0:
            uses = [lambda: region.save(b"x"), lambda: region.append(b"x"), region.snapshots]
            for use in [*uses, reader.read_new, updates.__next__, commit.wait, region.reopen]:
                try:
                    use()
                    sys.exit(f"{use} works")
                except outlive.Forked:
                    pass
            region.close()
            assert session.describe(name).owner_alive
            session.load(name)
            del region, reader, updates, commit, uses, use
            sys.exit()
        assert os.waitpid(child, 0)[1] == 0
        go_on.set()
        commit.wait()
        assert region.append(b"goes on").generation == 1
        assert [len(next(updates)) for _ in range(2)] == [1 << 20, 7]
        region.close()
    """)


def test_a_child_does_not_keep_its_dead_parent_alive(run):
    run("""
        wait, end = os.pipe()
        if (owner := os.fork()) == 0:
            region = session.open(name, size="1MiB")
            if os.fork() == 0:
                os.close(end)
                os.read(wait, 1)
            os._exit(0)
        os.waitpid(owner, 0)
        deadline = time.monotonic() + 60
        while session.describe(name).owner_alive:
            assert time.monotonic() < deadline
            time.sleep(0.01)
        session.open(name).close()
    """)


def test_a_child_leaves_a_member_alone(run):
    run("""
        class Echo(outlive.Service):
            def apply(self, request, now): return request
            def snapshot(self): return b""
            def restore(self, snapshot): pass

        member = session.join(name, Echo, address="here", size="4MiB")
        member.serving().wait()
        if (child := os.fork()) == 0:
            try:
                member.call(b"of the child")
                sys.exit("it works")
            except outlive.Forked:
                member.leave().wait()
                sys.exit()
        assert os.waitpid(child, 0)[1] == 0
        assert member.call(b"of the parent").wait() == b"of the parent"
        member.leave().wait()
    """)


@pytest.mark.parametrize(
    "call",
    [
        "region.save(bytes(8 << 20))",
        "region.save(bytearray(8 << 20), copy=False)",
        "region.reshape(slots=3)",
        "region.save_from(8 << 20, lambda _, size: bytes(size))",
    ],
)
def test_a_signal_handler_saves_and_closes_in_the_middle_of_a_call(run, session, name, call):
    run(f"""
        region = session.open(name, size="64MiB")
        region.save(bytes(8 << 20))

        def end(*_):
            region.save(b"last")
            region.close()
            sys.exit()

        signal.signal(signal.SIGALRM, end)
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.02)
            while True:
                {call}
        except outlive.Invalid as error:
            assert "signal handler" in str(error) and "save_from" in {call!r}
            end()
    """)
    assert bytes(session.load(name).snapshot) == b"last"


def test_a_pickled_session_has_only_the_path_of_its_context(session, server, name):
    pickled = pickle.dumps(session.group(name))
    assert len(pickled) < len(str(server.context)) + len(name) + 300
    assert pickle.loads(pickled).manifest() is None
    session.create(name, "1MiB")
    assert pickle.loads(pickle.dumps(session)).describe(name).name == name
    with session.open(name) as region, pytest.raises(TypeError):
        pickle.dumps(region)
