"""`maybe_save` never waits for the server, and misses no step that must be saved."""

import os
import signal
import subprocess
import sys
import threading
import warnings

import pytest

import outlive
import outlive.testing

torch = pytest.importorskip("torch")
pytest.importorskip("numpy")

from run_support import Restartable, begin, elsewhere, handler, saved  # noqa: E402

import outlive.torch  # noqa: E402
from outlive._run._history import History  # noqa: E402
from outlive._run._pace import Pace  # noqa: E402


@pytest.fixture
def due(monkeypatch):
    """Lets the test say whether a save fits into the share of the time."""
    due = [True]
    monkeypatch.setattr(Pace, "is_due", lambda *_: due[0])
    return due


def idle(run):
    run._saver.history.wait()  # noqa: SLF001


def test_it_skips_while_a_save_is_under_way(session, name, monkeypatch, due):
    may_begin, original = threading.Event(), History.begin
    monkeypatch.setattr(History, "begin", lambda *a, **k: (may_begin.wait(60), original(*a, **k)))
    run, model = begin(session, name)
    with run:
        answers = []
        for step in (1, 2, 3):
            model.weight.data.fill_(step)
            answers.append(run.maybe_save(step, last=9))
        assert (answers, run.step) == ([True, False, False], 3)
        may_begin.set()
        assert run.settle() is not None
        assert saved(session, name)["weight"].tolist() == [[1, 1]]
        assert run.maybe_save(4, last=9)
    assert run.steps == [1, 4]


def test_pinned_steps_and_the_last_one_are_always_saved(session, name, due):
    due[0] = False
    with begin(session, name)[0] as run:
        answers = [run.maybe_save(step, last=5, pin=step == 2) for step in range(1, 6)]
    assert answers == [False, True, False, False, True]
    assert (run.steps, run.pinned) == ([2, 5], [2])


def test_it_goes_on_after_a_save_that_waits(session, name, due):
    with begin(session, name)[0] as run:
        run.save(1)
        assert not run.maybe_save(2, last=9)
        idle(run)
        assert run.maybe_save(3, last=9)
    assert run.steps == [1, 3]


def test_a_loop_that_ends_early_is_told_of_its_skipped_step(session, name, due):
    due[0] = False
    with pytest.warns(UserWarning, match="ends without step 1"), begin(session, name)[0] as run:
        run.maybe_save(1, last=9)
    with warnings.catch_warnings(action="error"), begin(session, name)[0] as run:
        run.maybe_save(1, last=9)
        run.save(run.step)


def test_the_optimizer_waits_for_what_it_has_lent_to_the_background(session, name, due):
    model = torch.nn.Linear(1000, 1000)
    optimizer = torch.optim.SGD(model.parameters(), lr=1)
    model.weight.grad = torch.ones(1000, 1000)
    with outlive.torch.Run(
        name, session=session, model=model, optimizer=optimizer, lend=True
    ) as run:
        for step in (1, 2):
            expected = model.weight.detach().clone()
            assert run.maybe_save(step, last=9)
            optimizer.step()
            assert torch.equal(saved(session, name)["weight"], expected)


@pytest.mark.filterwarnings("ignore:step . may not be saved", "ignore:region r is gone")
@pytest.mark.parametrize("is_file", [True, False])
def test_an_outage_never_stalls_the_loop(tmp_path, monkeypatch, due, is_file):
    media = f"file:{tmp_path}/unit,size=64MiB" if is_file else "memory:size=64MiB"
    with Restartable(tmp_path, media) as server:
        run, model = begin(outlive.connect(server.context, retry_for=1), "r")
        assert run.maybe_save(1, last=None)
        run.settle()
        server.stop()
        # Each call of the server begins with one of these.
        for method in ("_owned", "_read", "_describe"):

            def beside(history, original=getattr(History, method)):  # noqa: B008
                assert history.background.is_current
                return original(history)

            monkeypatch.setattr(History, method, beside)
        run.maybe_save(2, last=None)
        with pytest.warns(UserWarning, match="without saves") as said:  # noqa: PT031
            for step in (3, 4):
                idle(run)
                assert not run.maybe_save(step, last=None)
        assert len([it for it in said if "without saves" in str(it.message)]) == 1
        server.start()
        model.weight.data.fill_(5)
        assert any(idle(run) or run.maybe_save(5, last=None) for _ in range(20))
        idle(run)
        monkeypatch.undo()
        run.close()
        assert run.steps == ([1, 5] if is_file else [5])
        assert saved(outlive.connect(server.context), "r")["weight"].tolist() == [[5, 5]]


def test_the_next_call_raises_what_no_later_save_mends(session, name, due):
    run, _ = begin(session, name)
    with elsewhere(), begin(session, name)[0] as successor:
        successor.save(7)
    run.maybe_save(1, last=9)
    idle(run)
    with pytest.raises(outlive.Fenced), run:
        run.maybe_save(2, last=9)
    assert successor.steps == [7]


def test_a_state_that_does_not_fit_is_reported(due):
    with outlive.testing.server("16MiB") as server:
        run, _ = begin(server.connect(), "r", width=8_000_000)
        assert run.maybe_save(1, last=9)
        with pytest.raises(outlive.Full):
            run.close()


def test_a_handler_of_the_program_is_called_and_the_next_step_is_saved(session, name, due):
    due[0], calls = False, []
    with handler(lambda: calls.append(1), signal.SIGTERM):
        own = signal.getsignal(signal.SIGTERM)
        with begin(session, name)[0] as run:
            assert not run.maybe_save(1, last=9)
            signal.raise_signal(signal.SIGTERM)
            assert calls == [1]
            assert [run.maybe_save(step, last=4) for step in (2, 3, 4)] == [True, False, True]
        assert signal.getsignal(signal.SIGTERM) is own


TERMINATED = """
import os, signal, sys, threading
import torch, outlive.torch
from outlive._run import _pace, _termination

_pace.Pace.is_due = lambda *_: False
with outlive.torch.Run(sys.argv[1], model=torch.nn.Linear(1000, 1000)) as run:
    run.maybe_save(1, last=9)
    if not os.fork():
        signal.raise_signal(signal.SIGTERM)
        os._exit(0)
    assert os.wait()[1] == signal.SIGTERM
    if sys.argv[2] == "hangs":
        _termination._GRACE_SECONDS = 0
    signal.raise_signal(signal.SIGTERM)
    if sys.argv[2] == "hangs":
        threading.Event().wait()
    if sys.argv[2] == "goes on":
        run.maybe_save(2, last=9)
        os._exit(0)
"""


@pytest.mark.parametrize(("loop", "steps"), [("goes on", [2]), ("hangs", []), ("ends", [])])
def test_sigterm_ends_the_process_after_its_step(server, session, name, loop, steps):
    ended = subprocess.run(
        [sys.executable, "-W", "ignore", "-c", TERMINATED, name, loop],
        env={**os.environ, "OUTLIVE_CONTEXT": str(server.context)},
        check=False,
        timeout=300,
    )
    assert ended.returncode == -signal.SIGTERM
    assert outlive.torch.steps(name, session=session) == steps
