"""A run never keeps or resumes a wrong state, and overwrites nothing of others."""

import copy
import functools
import gc
import mmap
import os
import random
import signal
import socket
import struct
import subprocess
import sys
import weakref
from contextlib import contextmanager
from pathlib import Path

import pytest

import outlive
import outlive.testing

torch = pytest.importorskip("torch")
np = pytest.importorskip("numpy")

import outlive.torch  # noqa: E402
from outlive._run._history import History  # noqa: E402
from outlive._state._staging import Staged  # noqa: E402

OLD_RUN = Path(__file__).parent / "runs" / "627c14c0"


def begin(session, name, width=2, **options):
    """Return a run and its model."""
    model = torch.nn.Linear(width, 1)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    run = outlive.torch.Run(name, session=session, model=model, optimizer=optimizer, **options)
    return run, model


def go_on(session, name, until, pin=(), **options):
    """Save each step up to this one, with the step as the weights."""
    run, model = begin(session, name, **options)
    with run:
        for step in range(run.step + 1, until + 1):
            model.weight.data.fill_(step)
            run.save(step, pin=step in pin)
    return run


def saved(session, name, part="model", **which):
    return outlive.torch.load(name, session=session, **which)["parts"][part]


def equal(one, other):
    return list(one) == list(other) and all(torch.equal(one[key], other[key]) for key in one)


@contextmanager
def once(monkeypatch, method, act):
    """Call `act` before the next call of a method of `History`."""
    original = getattr(History, method)

    def instead(*arguments, **options):
        monkeypatch.setattr(History, method, original)
        act()
        return original(*arguments, **options)

    monkeypatch.setattr(History, method, instead)
    yield
    assert getattr(History, method) is original, "it was called"


@contextmanager
def handler(act, number=signal.SIGUSR1):
    before = signal.signal(number, lambda *_: act())
    try:
        yield
    finally:
        signal.signal(number, before)


@contextmanager
def elsewhere():
    """Hide the runs so far from the next ones, as if they were in another process."""
    runs = list(outlive.torch._RUNS)  # noqa: SLF001
    outlive.torch._RUNS.clear()  # noqa: SLF001
    yield
    outlive.torch._RUNS.update(runs)  # noqa: SLF001


class Value:
    def __init__(self, value=None):
        self.value = value

    def state_dict(self):
        return {"value": self.value}

    def load_state_dict(self, state):
        self.value = state["value"]


class Restartable:
    """A server that comes back at the same address."""

    def __init__(self, folder, media):
        self.context, self.process = folder / "context.json", None
        with socket.socket() as control, socket.socket() as data:
            for listener in (control, data):
                listener.bind(("127.0.0.1", 0))
            ports = [f"127.0.0.1:{at.getsockname()[1]}" for at in (control, data)]
        self.arguments = [os.environ.get("OUTLIVE_COMMAND", "outlive"), "serve", "--media", media]
        self.arguments += ["--control", ports[0], "--data", ports[1], "--context", self.context]
        self.arguments += ["--trust", folder / "trust"]

    def start(self):
        self.process = subprocess.Popen(self.arguments, stdout=subprocess.PIPE)
        assert self.process.stdout.readline()

    def stop(self, number=signal.SIGKILL):
        self.process.send_signal(number)
        self.process.communicate()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        if self.process.poll() is None:
            self.stop()


def test_what_changes_after_a_save_is_not_in_it(session, name, monkeypatch):
    model, critic = torch.nn.Embedding(300, 300, max_norm=1), torch.nn.Linear(300, 300)
    average = copy.deepcopy(critic)
    optimizers = [torch.optim.SGD(part.parameters(), lr=0.1) for part in (model, critic)]
    modules = {"model": model, "critic": critic, "average": average}
    expected = {key: copy.deepcopy(part.state_dict()) for key, part in modules.items()}

    def change():
        critic(model(torch.arange(300))).sum().backward()
        optimizers[1].step()
        average.weight.data.lerp_(critic.weight.data, 0.5)

    run = outlive.torch.Run(
        name, session=session, optimizer=optimizers[0], second=optimizers[1], **modules
    )
    with run, once(monkeypatch, "begin", change):
        run.save(1)
    for key, part in modules.items():
        assert not equal(part.state_dict(), expected[key])
        assert equal(saved(session, name, key), expected[key])


def test_every_optimizer_waits_for_what_is_lent(session, name):
    model, critic = torch.nn.Embedding(300, 2000, max_norm=1), torch.nn.Linear(2000, 2000)
    first, second = (torch.optim.SGD(part.parameters(), lr=0.1) for part in (model, critic))
    with outlive.torch.Run(
        name, session=session, lend=True, model=model, optimizer=first, critic=critic, second=second
    ) as run:
        for step in range(3):
            expected = copy.deepcopy([model.state_dict(), critic.state_dict()])
            run.save(step)
            critic(model(torch.tensor([step]))).sum().backward()
            second.step()
            first.step()
            run.settle()
            assert equal(saved(session, name), expected[0])
            assert equal(saved(session, name, "critic"), expected[1])


def test_a_lent_tensor_that_changes_fails_the_save_and_the_run_goes_on(session, name, monkeypatch):
    run, model = begin(session, name, 100_000, lend=True)
    with run:
        run.save(1)
        with once(monkeypatch, "begin", lambda: model.weight.detach().add_(1)):
            run.save(2)
        with pytest.raises(outlive.Error, match="weight"):
            run.settle()
        assert run.steps == [1]
        run.save(3)
        assert run.steps == [1, 3]


def test_ctrl_c_during_the_wait_loses_no_save(session, name, monkeypatch):
    class Interrupted:
        def __init__(self, commit):
            self.commit = commit

        def wait(self, timeout):
            self.wait = self.commit.wait
            signal.raise_signal(signal.SIGINT)
            return self.commit.wait(0)

    run, model = begin(session, name, 4_000_000)
    with run, handler(lambda: signal.default_int_handler(2, None), signal.SIGINT):
        expected = copy.deepcopy(model.state_dict())
        run.save(1)
        history = run._saver.history  # noqa: SLF001
        saving = history._saving  # noqa: SLF001
        history._saving = saving._replace(commit=Interrupted(saving.commit))  # noqa: SLF001
        with pytest.raises(KeyboardInterrupt):
            run.save(2)
        model.weight.data.zero_()
        assert run.settle() is not None
    assert run.step == 1
    assert equal(saved(session, name), expected)


def test_the_time_in_the_run_is_counted(session, name, monkeypatch):
    now = [0.0]
    run, _ = begin(session, name)
    monkeypatch.setattr(
        "outlive._run._saver.time", type("Clock", (), {"perf_counter": lambda: now[0]})
    )
    for method, call in (
        ("begin", lambda: run.save(1)),
        ("settle", run.settle),
        ("note", run.note),
    ):
        with once(monkeypatch, method, lambda: now.insert(0, now[0] + 1)):
            call()
        now[0] += 100
    assert run.stalled_seconds == 3
    run.close()


def test_what_cannot_be_kept_is_refused_before_there_is_a_region(session, name):
    with pytest.raises(TypeError, match=r"loader\.value is a builtin_function"):
        begin(session, name, loader=Value(open))
    with pytest.raises(TypeError, match="epoch is a int"):
        begin(session, name, epoch=3)
    with pytest.raises(ValueError, match="keep must be at least 1"):
        begin(session, name, keep=0)
    with pytest.raises(ValueError, match="at most 63 steps"):
        begin(session, name, keep=100)
    assert name not in [region.name for region in session.regions()]


def test_all_random_numbers_go_on(session, name):
    def generators():
        return {"a": np.random.default_rng(), "b": torch.Generator(), "c": random.Random()}

    def draw(own):
        shared = [np.random.randn(), random.random(), torch.rand(()).item()]
        shared.append(own["a"].spawn(1)[0].random())
        return [*shared, own["a"].random(), torch.rand((), generator=own["b"]), own["c"].random()]

    first, second = generators(), generators()
    with outlive.torch.Run(name, session=session, **first) as run:
        draw(first)
        run.save(1)
    expected = draw(first)
    outlive.torch.Run(name, session=session, **second).close()
    assert draw(second) == expected


def test_a_part_may_have_the_name_of_an_option(session, name):
    with outlive.torch.Run(name, session=session, step=Value(7), group=Value(8)) as run:
        run.save(1)
    assert saved(session, name, "step") == {"value": 7}


def test_accelerates_optimizer_and_its_scaler_are_saved(session, name):
    accelerate = pytest.importorskip("accelerate")

    def prepared(scale):
        model = torch.nn.Linear(4, 4)
        optimizer = torch.optim.AdamW(model.parameters())
        model, optimizer = accelerate.Accelerator(cpu=True).prepare(model, optimizer)
        model(torch.ones(4)).sum().backward()
        optimizer.step()
        optimizer.scaler = torch.amp.GradScaler("cpu", init_scale=scale)
        return {"model": model, "optimizer": optimizer}

    first, second = prepared(4.0), prepared(8.0)
    with outlive.torch.Run(name, session=session, lend=True, **first) as run:
        run.save(1)
    outlive.torch.Run(name, session=session, **second).close()
    assert equal(second["model"].state_dict(), first["model"].state_dict())
    assert second["optimizer"].scaler.get_scale() == 4


def test_a_job_that_hung_before_its_first_save_does_not_stop_its_successor(session, name):
    old, _ = begin(session, name)
    with elsewhere():
        new, _ = begin(session, name)
    new.save(3000)
    new.settle()
    with pytest.raises(outlive.Fenced):
        old.save(1)
    with pytest.raises(outlive.Fenced):
        old.close()
    new.save(4000)
    assert new.steps == [3000, 4000]
    new.close()


@pytest.mark.parametrize("steps", [0, 2])
def test_a_job_that_hung_while_it_started_does_not_stop_its_successor(
    session, name, monkeypatch, steps
):
    if steps:
        go_on(session, name, steps)
    runs = []
    successor = once(monkeypatch, "take", lambda: runs.append(begin(session, name)[0]))
    with successor, pytest.raises(outlive.Fenced, match="while this one was starting"):
        begin(session, name)
    with runs[0] as new:
        new.save(9)


def test_a_job_whose_load_fails_does_not_stop_the_living_one(session, name):
    living, _ = begin(session, name)
    living.save(1)
    with pytest.raises(RuntimeError, match="size mismatch") as raised:
        begin(session, name, width=3)
    assert "['model']" in raised.value.__notes__[0]
    with pytest.raises(ValueError, match="other parts"):
        begin(session, name, more=Value())
    with pytest.raises(outlive.NotFound, match=r"keeps the steps \[1\]"):
        begin(session, name, step=5)
    with pytest.raises(outlive.Error):
        begin(session, name, copies=2)
    living.save(2)
    living.close()


def test_a_step_that_the_old_job_saves_during_the_load_counts(session, name, monkeypatch):
    old, model = begin(session, name)
    old.save(1)
    old.settle()

    def save():
        model.weight.data.fill_(2)
        # The second pin makes it reshape the region.
        old.save(2, pin=True)
        old.save(3, pin=True)
        old.settle()

    with once(monkeypatch, "take", save):
        new, loaded = begin(session, name)
    with new:
        assert (new.step, new.pinned, loaded.weight.tolist()) == (3, [2, 3], [[2, 2]])


def test_a_plain_save_leaves_a_run_alone(session, name):
    go_on(session, name, 3, pin=[1])
    with pytest.raises(outlive.Exists, match="holds a run"):
        outlive.torch.save({"x": 1}, name, session=session)
    assert outlive.torch.steps(name, session=session) == [1, 2, 3]
    outlive.torch.delete(name, session=session)
    outlive.torch.save({"x": 1}, name, session=session, label="step 4")
    outlive.torch.save({"x": 2}, name, session=session, label="step 3")
    assert outlive.torch.load(name, session=session, label="step 4") == {"x": 1}
    with pytest.raises(outlive.Exists, match="something else than a run"):
        begin(session, name)


@pytest.mark.parametrize("write", ["save", "append", None])
def test_another_programs_region_is_left_alone(session, name, write):
    with session.open(name, size="1MiB") as region:
        if write:
            getattr(region, write)(b"a directory")
        with pytest.raises(outlive.Exists):
            begin(session, name)
        with pytest.raises(outlive.Exists if write else outlive.Owned):
            outlive.torch.save({}, name, session=session)
        with pytest.raises(outlive.Exists if write else outlive.Owned):
            outlive.torch.delete(name, session=session)
        region.append(b"it still owns the region")


def test_a_plain_save_leaves_a_state_with_updates_alone(session, name):
    outlive.torch.save({}, name, session=session)
    with session.open(name) as region:
        region.append(b"changed weights")
    with pytest.raises(outlive.Exists):
        outlive.torch.save({}, name, session=session)
    assert len(session.load(name).updates) == 1


def test_the_names_of_ranks_are_not_for_users(session):
    with pytest.raises(ValueError, match="belong to the ranks"):
        begin(session, "run+rank1")
    with pytest.raises(ValueError, match="belong to the ranks"):
        outlive.torch.save({}, "run+rank1", session=session)


def test_pins_are_in_the_region(session, name):
    go_on(session, name, 4, pin=[1, 4])
    with session.open(name) as region:
        for _ in range(10):
            region.save(b"other")
    with pytest.raises(outlive.Exists) as raised:
        begin(session, name)
    assert "[1, 4]" in raised.value.__notes__[0]
    run, model = begin(session, name, step=4)
    run.close()
    assert (run.pinned, model.weight.tolist()) == ([1, 4], [[4, 4]])
    assert go_on(session, name, 4).step == 4


def test_a_pinned_step_is_replaced_only_by_itself(session, name):
    run, _ = begin(session, name, keep=1, older=0)
    with run:
        for step in (1, 1, 1, 2, 3, 4):
            run.save(step, pin=not run.step)
        with pytest.raises(ValueError, match="pinned step 1"):
            run.save(1)
    assert [at.label for at in session.read(name).snapshots() if at.pinned] == ["step 1"]


def test_a_pinned_step_gets_other_tensors_only_if_told_so(session, name):
    go_on(session, name, 3, pin=[3])
    run, model = begin(session, name)
    with run:
        run.save(3)
        model.weight.data.fill_(9)
        with pytest.raises(outlive.Invalid, match="pinned step 3 with other tensors"):
            run.save(3)
        assert saved(session, name, step=3)["weight"].tolist() == [[3, 3]]
        run.save(3, pin=True)
    assert saved(session, name, step=3)["weight"].tolist() == [[9, 9]]


def test_a_pinned_step_does_not_get_other_values_in_silence(session, name):
    position = Value(1)
    with outlive.torch.Run(name, session=session, position=position) as run:
        run.save(1, pin=True)
        position.value = 2
        with pytest.warns(UserWarning, match="pinned step 1 .* other values"):
            run.save(1)


def test_a_lower_step_gives_up_nothing(session, name):
    before = go_on(session, name, 20).steps
    run, _ = begin(session, name)
    with run:
        with pytest.warns(UserWarning, match="resumed at step 20, and saves step 1"):
            run.save(1)
        assert run.steps[-1] == 1
        assert {16, 19, 20} <= set(run.steps) <= {*before, 1}
    assert go_on(session, name, 1).step == 1
    assert saved(session, name, step=20)["weight"].tolist() == [[20, 20]]


@pytest.mark.filterwarnings("ignore:.*keeps no older steps")
def test_a_pin_that_was_accepted_does_not_stop_the_run():
    with outlive.testing.server("64MiB") as small:
        session = small.connect()
        with pytest.warns(UserWarning, match="its pins take their room"):
            run = go_on(session, "r", 6, pin=[2], width=2_500_000)
        assert (run.steps, run.pinned) == ([2, 5, 6], [2])
        with pytest.raises(outlive.Full) as raised:
            go_on(session, "r", 7, pin=[7], width=2_500_000)
        assert "[2] are pinned" in raised.value.__notes__[-1]


def test_the_copy_of_a_job_that_hangs_in_a_reshape_stops_neither_save_nor_delete(session, name):
    copy = f"{name}+resized"
    hanging = [session.open(copy, size="1MiB")]
    assert go_on(session, name, 1).steps == [1]
    hanging.append(session.open(copy, size="1MiB"))
    outlive.torch.delete(name, session=session)
    assert copy not in [region.name for region in session.regions()]


def test_a_run_of_commit_627c14c0_goes_on_with_its_pins(session, name):
    with session.open(name, size=21049344, slots=4, max_snapshot=1065231) as region:
        for step in (2, 5, 6, 7):
            region.save((OLD_RUN / f"step-{step}.safetensors").read_bytes(), label=f"step {step}")
        region.append(b'{"loss": 0.5}')
    run, model = begin(session, name)
    run.close()
    assert (run.step, run.pinned, run.notes) == (7, [2], [{"loss": 0.5}])
    assert model.weight.tolist() == [[7, 7]]
    assert [at.label for at in session.read(name).snapshots() if at.pinned] == ["step 2"]
    assert go_on(session, name, 30).pinned == [2]
    assert saved(session, name, step=2)["weight"].tolist() == [[2, 2]]


def test_a_copy_of_a_step_begins_another_run(session, name):
    go_on(session, f"{name}-source", 3)
    state = outlive.torch.load(f"{name}-source", session=session, step=2)
    outlive.torch.delete(f"{name}-source", session=session)
    outlive.torch.save(state, name, session=session)
    assert go_on(session, name, 2).step == 2
    assert go_on(session, name, 4).steps == [3, 4]


def test_options_take_effect_and_stay(session, name):
    go_on(session, name, 3, older=0)
    assert go_on(session, name, 20, keep=10).steps == list(range(10, 21))
    assert go_on(session, name, 40).steps == list(range(30, 41))
    assert go_on(session, name, 41, keep=1).steps == [40, 41]
    go_on(session, name, 42, pins=3)
    assert session.describe(name).slots == 5


def test_options_of_a_plain_save_take_effect_and_stay(session, name):
    for keep, slots in ((None, 2), (4, 5), (None, 5), (1, 2)):
        outlive.torch.save({"keep": keep}, name, session=session, keep=keep)
        assert session.describe(name).slots == slots
    with pytest.raises(outlive.Error):
        outlive.torch.save({}, name, session=session, copies=2)
    assert outlive.torch.load(name, session=session) == {"keep": 1}


def test_nan_does_not_eat_the_older_steps(session, name):
    go_on(session, name, 20)
    run, model = begin(session, name)
    with run:
        model.weight.data.fill_(float("nan"))
        for step in range(21, 50):
            run.save(step)
    assert run.steps == [16, 19, 47, 48, 49]
    run, model = begin(session, name, step=19)
    run.close()
    assert (run.step, model.weight.tolist()) == (19, [[19, 19]])


@pytest.mark.parametrize("value", [float("inf"), -float("inf")])
def test_new_infinities_do_not_eat_the_older_steps_and_a_mask_does_not_matter(session, name, value):
    mask = Value(torch.tensor([0, -float("inf")]))
    go_on(session, name, 20, mask=mask)
    for until in (35, 50):
        run, model = begin(session, name, mask=mask)
        with run:
            model.weight.data[0, 1] = value
            for step in range(run.step + 1, until):
                run.save(step)
    assert run.steps == [16, 19, 47, 48, 49]


def test_a_load_waits_for_the_save_of_its_own_process(session, name, monkeypatch):
    class Late:
        """A save that is sent only when it is awaited."""

        def __init__(self, *arguments, **options):
            self.begin = lambda: begin_save(*arguments, **options)

        def wait(self, _timeout):
            return self.begin().wait()

    begin_save = Staged.begin_save
    monkeypatch.setattr(Staged, "begin_save", functools.partialmethod(Late))
    run, model = begin(session, name)
    with run:
        model.weight.data.fill_(1)
        run.save(1)
        assert saved(session, name)["weight"].tolist() == [[1, 1]]
        model.weight.data.fill_(2)
        run.save(2)
        into = {"parts": {"model": {"weight": torch.zeros(1, 2)}}}
        outlive.torch.load_into(into, name, session=session)
        assert into["parts"]["model"]["weight"].tolist() == [[2, 2]]
        run.save(3)
        assert outlive.torch.steps(name, session=session) == [1, 2, 3]


def test_a_load_warns_if_the_save_of_its_own_process_has_failed(session, name, monkeypatch):
    run, model = begin(session, name, 100_000, lend=True)
    with run:
        run.save(1)
        with once(monkeypatch, "begin", lambda: model.weight.detach().add_(1)):
            run.save(2)
        with pytest.warns(UserWarning, match="step 2 may not be saved"):
            assert outlive.torch.load(name, session=session)["step"] == 1
        with pytest.raises(outlive.Changed):
            run.settle()


def test_delete_waits_until_the_server_knows_that_the_job_has_ended(session, name, monkeypatch):
    run, _ = begin(session, name)
    run.save(1)
    run.settle()
    clock = type("Clock", (), {"monotonic": lambda: 0, "sleep": lambda _: run.close()})
    monkeypatch.setattr("outlive._room.time", clock)
    outlive.torch.delete(name, session=session)
    assert name not in [region.name for region in session.regions()]


def test_a_unit_without_room_for_older_steps_keeps_the_last_ones():
    with outlive.testing.server("64MiB") as small:
        with pytest.warns(UserWarning, match="keeps no older steps"):
            run = go_on(small.connect(), "r", 4, width=2_500_000)
        assert run.steps == [2, 3, 4]
        with pytest.raises(outlive.Full):
            go_on(small.connect(), "r", 5, width=2_500_000, older=2)


def test_abandoned_steps_do_not_come_back(session, name):
    go_on(session, name, 5)
    begin(session, name, step=3)[0].close()
    run, model = begin(session, name)
    with run:
        assert (run.step, run.steps[-1], model.weight.tolist()) == (3, 3, [[3, 3]])
        for step in range(6, 16):
            with pytest.raises(outlive.NotFound):
                outlive.torch.load(name, session=session, label="step 5")
            run.save(step)
            assert not {4, 5} & set(run.steps)


def test_going_back_gives_up_a_pinned_step_only_if_told_so(session, name):
    go_on(session, name, 5, pin=[2, 4])
    with pytest.raises(ValueError, match=r"pinned steps \[4\]"):
        begin(session, name, step=2)
    assert go_on(session, name, 5).pinned == [2, 4]
    go_on(session, name, 2, step=2, abandon_pins=True)
    run = go_on(session, name, 2)
    assert (run.step, run.pinned, run.steps[-1]) == (2, [2], 2)


@pytest.mark.parametrize("damaged", ["weights", "header", "seal"])
def test_a_damaged_step_names_the_way_back(tmp_path, damaged):
    unit = tmp_path / "unit"
    with outlive.testing.server("64MiB", file=unit) as server:
        go_on(server.connect(), "r", 3, width=100_000)
    with unit.open("r+b") as file, mmap.mmap(file.fileno(), 0) as medium:
        at = medium.find(struct.pack("<f", 3) * 50_000)
        places = {
            "weights": at + 1000,
            "header": medium.rfind(b"__metadata__", 0, at),
            "seal": medium.find(b"step 3") // 4096 * 4096 + 60,
        }
        medium[places[damaged]] ^= 1
    with outlive.testing.server("64MiB", file=unit) as server:
        session = server.connect()
        with pytest.raises(outlive.Corrupt, match=r"Run\(\.\.\., step=2\)"):
            begin(session, "r", 100_000)
        begin(session, "r", 100_000, step=2)[0].close()
        run, model = begin(session, "r", 100_000)
        run.close()
        assert (run.step, model.weight.unique().tolist()) == (2, [2])
        assert go_on(session, "r", 9, width=100_000, keep=4).steps[-1] == 9


def test_damaged_earlier_steps_do_not_keep_a_run_from_growing(tmp_path):
    unit = tmp_path / "unit"
    with outlive.testing.server("64MiB", file=unit) as server:
        go_on(server.connect(), "r", 6, pin=[2], width=100_000)
    with unit.open("r+b") as file, mmap.mmap(file.fileno(), 0) as medium:
        for step in (2, 4):
            # The region before the reshape may have left a copy.
            while (at := medium.find(struct.pack("<f", step) * 60_000)) > 0:
                medium[at + 200_000] ^= 1
    with outlive.testing.server("64MiB", file=unit) as server:
        run, _ = begin(server.connect(), "r", 100_000, keep=4)
        with run:
            with pytest.raises(outlive.Corrupt) as raised:
                run.save(7)
            assert "unpin(2)" in raised.value.__notes__[0]
            run.unpin(2)
            with pytest.warns(UserWarning, match="step 4 .* was damaged"):
                run.save(7)
            assert run.steps[-3:] == [5, 6, 7]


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
    assert len(optimizer._optimizer_step_pre_hooks) == lend  # noqa: SLF001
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


def test_a_note_takes_tensors_and_arrays(session, name):
    with begin(session, name)[0] as run:
        run.save(1)
        run.note(loss=torch.ones((), requires_grad=True), rate=np.float32(0.5), seen=np.arange(2))
        with pytest.raises(TypeError, match=r"\['when'\] holds a complex"):
            run.note(when=1j)
    with begin(session, name)[0] as run:
        assert run.notes == [{"loss": 1.0, "rate": 0.5, "seen": [0, 1]}]


def test_big_endian_arrays_keep_their_values_and_their_dtype(session, name):
    saved = [np.arange(size, dtype=kind) for size in (3, 3000) for kind in (">f4", ">i8", ">c8")]
    outlive.torch.save(saved, name, session=session)
    for found, wanted in zip(outlive.torch.load(name, session=session), saved, strict=True):
        assert (found.dtype, found.tolist()) == (wanted.dtype, wanted.tolist())
