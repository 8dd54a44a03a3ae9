"""Commits that have begun when their program, or their handle, ends."""

import subprocess
import sys
import textwrap
from collections.abc import Callable

import pytest

import outlive
import outlive.testing

BEGINNING = """
import atexit, multiprocessing, sys, threading, time
import outlive
session, name = outlive.connect(sys.argv[1]), sys.argv[2]

def slowly():
    # A program that does not wait ends meanwhile.
    time.sleep(0.3)
    return True

def save(unchanged=slowly):
    region = session.open(name, size="4MiB")
    return region, region.begin_save(b"begun", unchanged=unchanged)
"""

Run = Callable[[str], subprocess.CompletedProcess[str]]


@pytest.fixture
def run(server: outlive.testing.Server, name: str) -> Run:
    def run(text: str) -> subprocess.CompletedProcess[str]:
        program = BEGINNING + textwrap.dedent(text)
        arguments = [sys.executable, "-c", program, str(server.context), name]
        return subprocess.run(arguments, capture_output=True, text=True, timeout=300, check=False)

    return run


ENDS = {
    "exit": "kept = save()",
    "drop": "save()",
    "handler": "kept = []; atexit.register(lambda: kept.append(save()))",
    "child": """
        kept = []
        child = multiprocessing.get_context("fork").Process(target=lambda: kept.append(save()))
        child.start()
        child.join()
        sys.exit(child.exitcode)
    """,
}


@pytest.mark.parametrize("end", ENDS)
def test_a_begun_save_is_committed(run: Run, session: outlive.Session, name: str, end: str) -> None:
    ended = run(ENDS[end])
    assert (ended.returncode, ended.stderr) == (0, "")
    assert bytes(session.load(name).snapshot or b"") == b"begun"


@pytest.mark.parametrize("end", ENDS)
def test_an_unseen_failure_is_the_exit_code(run: Run, name: str, end: str) -> None:
    ended = run(ENDS[end].replace("save()", "save(lambda: False)"))
    assert ended.returncode == 1
    assert f"a commit to {name} that the program has not waited for" in ended.stderr


def test_begun_appends_are_committed(run: Run, session: outlive.Session, name: str) -> None:
    ended = run("""
        region = session.open(name, size="64MiB")
        for _ in range(300):
            region.begin_append(bytes(50_000))
    """)
    assert (ended.returncode, len(session.load(name).updates)) == (0, 300)


def test_a_heaps_begun_commits_are_kept(run: Run, session: outlive.Session, name: str) -> None:
    ended = run("""
        heap = session.heap(name, size="8MiB")
        rows = heap.array("rows", 6 << 20, "uint8")
        for value in range(1, 4):
            rows[:] = value
            heap.begin_commit()
    """)
    assert ended.returncode == 0
    with session.heap(name) as heap:
        assert (heap.array("rows", 6 << 20, "uint8") == 3).all()


@pytest.mark.parametrize(
    "handling", ["commit.wait()", "region.close()", "region.append(b'later')"], ids=str.upper
)
def test_a_failure_that_was_raised_leaves_the_exit_code_alone(run: Run, handling: str) -> None:
    ended = run(f"""
        region = session.open(name, size="4MiB")
        session.open(name, take_over=True).close()
        try:
            commit = region.begin_append(b"too late")
            region.begin_append(b"later still")
            {handling}
            sys.exit("it has not failed")
        except outlive.Fenced:
            pass
    """)
    assert (ended.returncode, ended.stderr) == (0, "")


def test_a_save_that_was_cancelled_or_made_up_for_is_not_missed(run: Run) -> None:
    ended = run("""
        go_on = threading.Event()
        region, commit = save(go_on.wait)
        assert commit.cancel()
        go_on.set()
        del region, commit
        region, _ = save(lambda: False)
        region.save(b"later")
    """)
    assert (ended.returncode, ended.stderr) == (0, "")


def test_an_exception_passes_a_handle_that_waits(run: Run) -> None:
    ended = run("[save(), 1 / 0]")
    assert ended.stderr.endswith("ZeroDivisionError: division by zero\n")
