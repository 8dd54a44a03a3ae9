"""A run meets notebooks, outages, signal handlers and forks."""

import gc
import os
import signal
import subprocess
import sys
import weakref

import pytest

import outlive
import outlive.testing

torch = pytest.importorskip("torch")
pytest.importorskip("numpy")

from outages import AfterOutage  # noqa: E402
from run_support import Restartable, begin, go_on, handler, once, saved  # noqa: E402

import outlive.torch  # noqa: E402
import outlive.weights  # noqa: E402
from outlive._state._staging import Staged  # noqa: E402


@pytest.mark.parametrize("lend", [False, True])
def test_a_cell_that_runs_again_continues_and_frees_the_old_run(session, name, lend):
    model = torch.nn.Linear(1000, 1000)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    runs = []
    for step in range(3):
        run = outlive.torch.Run(name, session=session, model=model, optimizer=optimizer, lend=lend)
        assert run.step == step
        optimizer.step()
        run.save(step + 1)
        runs.append(run)
    assert len(optimizer._optimizer_step_pre_hooks) == 1  # noqa: SLF001
    alive = weakref.ref(model)
    del model, optimizer, run, runs[-1]
    gc.collect()
    assert alive() is None
    assert outlive.torch.steps(name, session=session) == [1, 2, 3]
    assert not session.describe(name).owner_alive


@pytest.mark.filterwarnings("ignore:step . may not be saved")
@pytest.mark.parametrize("is_file", [True, False])
def test_a_run_goes_on_after_a_long_outage(tmp_path, recwarn, is_file):
    media = f"file:{tmp_path}/unit,size=64MiB" if is_file else "memory:size=64MiB"
    with Restartable(tmp_path, media) as server:
        run, model = begin(outlive.connect(server.context, retry_for=2), "r")
        run.save(1, pin=True)
        run.settle()
        server.stop()
        with pytest.raises(outlive.Unreachable):
            run.save(2)
            run.settle()
        server.start()
        model.weight.data.fill_(3)
        # On a slow machine, the server or the old connection may need longer than `retry_for`.
        for _ in range(20):
            try:
                run.save(3)
                run.settle()
                break
            except (outlive.Unreachable, outlive.NotFound):
                assert server.process.poll() is None
        run.close()
        assert (run.steps, run.pinned) == (([1, 3], [1]) if is_file else ([3], []))
        assert is_file or any("is gone" in str(warning.message) for warning in recwarn)
        assert saved(outlive.connect(server.context), "r")["weight"].tolist() == [[3, 3]]


@pytest.mark.parametrize("is_run", [True, False])
def test_an_outage_that_is_over_fails_no_close(session, name, monkeypatch, is_run):
    open_region, regions = outlive.Session.open, []

    def opening(*arguments, **options):
        regions.append(AfterOutage(open_region(*arguments, **options)))
        return regions[-1]

    monkeypatch.setattr(outlive.Session, "open", opening)
    make = outlive.torch.Run if is_run else outlive.weights.Publisher
    with make(name, model=torch.nn.Linear(2, 1), session=session) as idle:
        regions[-1].has_ended = True
    idle.close()
    assert not session.describe(name).owner_alive


def test_a_run_goes_on_if_its_region_is_gone_before_its_owner_notices(tmp_path):
    class Reconnecting:
        generation = 1
        reopen = close = staticmethod(lambda: None)

    with Restartable(tmp_path, "memory:size=64MiB") as server:
        run, _ = begin(outlive.connect(server.context, retry_for=60), "r")
        history = run._saver.history  # noqa: SLF001
        history._region.close()  # noqa: SLF001
        history._region, history._reader = Reconnecting(), None  # noqa: SLF001
        server.stop()
        server.start()
        with run, pytest.warns(UserWarning, match="is gone"):
            run.save(1)
        assert run.steps == [1]


@pytest.mark.parametrize("interrupted", ["wait", "kept", "make_room", "begin"])
def test_a_signal_handler_may_save_and_close(session, name, monkeypatch, interrupted):
    run, model = begin(session, name)

    def preempted():
        run.save(2, pin=True)
        run.close()
        sys.exit()

    run.save(1)
    model.weight.data.fill_(2)
    with (
        handler(preempted),
        once(monkeypatch, interrupted, lambda: signal.raise_signal(signal.SIGUSR1)),
        pytest.raises(SystemExit),
        run,
    ):
        run.save(2)
    assert saved(session, name)["weight"].tolist() == [[2, 2]]
    assert go_on(session, name, 2).pinned == [2]


def test_a_signal_handler_cannot_save_half_a_step(session, name):
    model = torch.nn.Linear(2, 1)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    run = outlive.torch.Run(name, session=session, model=model, optimizer=optimizer)
    with run, handler(lambda: run.save(1)), pytest.raises(ValueError, match="middle of its step"):
        optimizer.step(lambda: signal.raise_signal(signal.SIGUSR1))
    assert run.steps == []


FORKING = """
import os, sys, torch, outlive, outlive.torch
model = torch.nn.Linear(1000, 1000)
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
with outlive.torch.Run(sys.argv[1], model=model, optimizer=optimizer, lend=True) as run:
    run.save(1)
    if not os.fork():
        optimizer.step()
        try:
            run.save(9)
        except outlive.Closed:
            sys.exit(0)
        os._exit(1)
    assert os.wait()[1] == 0
    run.save(2)
    assert len(list(torch.utils.data.DataLoader(range(4), num_workers=1))) == 4
# Nothing closes this one.
run = outlive.torch.Run(sys.argv[1], model=model, optimizer=optimizer)
run.save(3)
"""


def test_forked_children_leave_the_run_alone_and_the_exit_waits(server, session, name):
    environment = {**os.environ, "OUTLIVE_CONTEXT": str(server.context)}
    ended = subprocess.run(
        [sys.executable, "-W", "ignore", "-c", FORKING, name],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (ended.returncode, ended.stderr) == (0, "")
    assert outlive.torch.steps(name, session=session) == [1, 2, 3]


CHILD = """
import multiprocessing, sys, threading
import torch, outlive.torch
from outlive._run._history import History

def main():
    global run
    run = outlive.torch.Run(sys.argv[1], model=torch.nn.Linear(1000, 1000))
    if sys.argv[2] == "thread":
        threading.Thread(target=lambda: (threading.main_thread().join(), run.save(1))).start()
    else:
        run.save(1)

close = History.close
History.close = lambda history: (close(history), print("closed", flush=True))
multiprocessing.get_context("fork").Process(target=main).start()
"""


@pytest.mark.parametrize("saver", ["main", "thread"])
def test_a_child_of_multiprocessing_waits_for_its_last_save(server, session, name, saver):
    ended = subprocess.run(
        [sys.executable, "-W", "ignore", "-c", CHILD, name, saver],
        env={**os.environ, "OUTLIVE_CONTEXT": str(server.context)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "closed\n", "")
    assert outlive.torch.steps(name, session=session) == [1]


def test_a_save_that_ctrl_c_meets_as_it_begins_is_still_awaited(session, name, monkeypatch):
    begin_save = Staged.begin_save

    def interrupted(*arguments, **options):
        commit = begin_save(*arguments, **options)
        signal.raise_signal(signal.SIGINT)
        return commit

    monkeypatch.setattr(Staged, "begin_save", interrupted)
    with outlive.torch.Run(name, model=torch.nn.Linear(2, 1), session=session) as run:
        # A process that a shell runs in the background ignores the signal.
        interrupt = handler(lambda: signal.default_int_handler(2, None), signal.SIGINT)
        with interrupt, pytest.raises(KeyboardInterrupt):
            run.save(1)
        assert run.settle() is not None


LOSING = """
import multiprocessing, os, sys, threading
import torch, outlive.torch
from outlive._state._staging import Staged

class Lost:
    def wait(self, _):
        raise outlive.Unreachable("the server is away")

def dropped():
    run = outlive.torch.Run(sys.argv[1], model=torch.nn.Linear(2, 1))
    run.save(1)
    return run

def kept():
    global run
    run = dropped()

def thread():
    kept()
    threading.Thread(target=threading.main_thread().join).start()

def exits():
    with dropped():
        sys.exit(0)

def handled():
    try:
        dropped().close()
    except outlive.Unreachable:
        pass

def resumed():
    dropped()
    outlive.torch.Run(sys.argv[1], model=torch.nn.Linear(2, 1))

Staged.begin_save = lambda *_, **__: Lost()
for job in (dropped, kept, thread, exits, handled, resumed):
    child = multiprocessing.get_context("fork").Process(target=job)
    child.start()
    child.join()
    print(child.exitcode, end=" ", flush=True)
sys.log = open(os.dup(1), "w")
sys.log.write("flushed")
kept()
"""


def test_a_last_save_that_fails_unseen_fails_the_process(server, name):
    ended = subprocess.run(
        [sys.executable, "-c", LOSING, name],
        env={**os.environ, "OUTLIVE_CONTEXT": str(server.context)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (ended.returncode, ended.stdout) == (1, "1 1 1 1 0 0 flushed"), ended.stderr
    assert f"the last save of {name} has failed" in ended.stderr


def test_ctrl_c_does_not_hide_a_failed_save(session, name, monkeypatch):
    run, model = begin(session, name, 100_000, lend=True)
    with once(monkeypatch, "begin", lambda: model.weight.detach().add_(1)):
        run.save(1)
    with pytest.warns(UserWarning, match="Step 1 may not"), pytest.raises(KeyboardInterrupt), run:
        raise KeyboardInterrupt
