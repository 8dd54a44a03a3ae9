"""Which steps a run keeps, and the way back to them."""

import collections
import functools
import mmap
import struct
import types
from pathlib import Path

import pytest

import outlive
import outlive.testing

torch = pytest.importorskip("torch")
np = pytest.importorskip("numpy")

from run_support import Value, begin, go_on, once, saved  # noqa: E402

import outlive.torch  # noqa: E402
from outlive._state._staging import Staged  # noqa: E402

OLD_RUN = Path(__file__).parent / "runs" / "627c14c0"


def test_pins_are_in_the_region(session, name):
    go_on(session, name, 4, pin=[1, 4])
    with session.open(name, content="any") as region:
        for _ in range(10):
            region.save(b"other")
    with pytest.raises(outlive.Exists) as raised:
        begin(session, name)
    assert "[1, 4]" in raised.value.__notes__[0]
    run, model = begin(session, name, step=4)
    run.close()
    assert (run.pinned, model.weight.tolist()) == ([1, 4], [[4, 4]])
    assert go_on(session, name, 4).step == 4


def test_a_plain_open_pins_a_step_of_a_stopped_run(session, name):
    go_on(session, name, 3)
    with session.open(name) as region:
        region.pin(session.read(name).snapshot(label="step 2").sequence)
    assert go_on(session, name, 12).pinned == [2]
    assert 2 in outlive.torch.steps(name, session=session)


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


@pytest.mark.parametrize("dtype", [torch.complex64, torch.float8_e4m3fn, torch.float8_e5m2])
def test_nan_counts_in_every_kind_of_number(session, name, dtype):
    go_on(session, name, 20, other=Value(torch.ones(2).to(dtype)))
    other = Value(None)
    run, _ = begin(session, name, other=other)
    with run:
        other.value = torch.tensor([1, float("nan")]).to(dtype)
        for step in range(21, 50):
            run.save(step)
    assert run.steps == [16, 19, 47, 48, 49]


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


@pytest.mark.parametrize("bad", [torch.nan, torch.inf])
@pytest.mark.parametrize(
    "kind",
    [
        float,
        complex,
        np.float32,
        torch.tensor,
        lambda it: np.array([1, it]),
        lambda it: collections.deque([types.SimpleNamespace(loss=it)]),
    ],
)
def test_one_older_step_is_from_before_a_scalar_diverged(session, name, kind, bad):
    # At first it means "no value yet".
    for until, value in ((2, bad), (20, 1.0), (35, bad), (49, bad)):
        other = Value()
        run, _ = begin(session, name, other=other)
        with run:
            other.value = kind(value)
            for step in range(run.step + 1, until + 1):
                run.save(step)
    assert run.steps[0] == 19
    assert 40 < run.steps[1] < 47, "the other one goes on, since the value may be harmless"


def test_a_tensor_that_always_had_nan_does_not_cost_the_older_steps(session, name):
    unused = Value(torch.full((2,), torch.nan))
    go_on(session, name, 20, unused=unused)
    run, model = begin(session, name, unused=unused)
    with run:
        model.weight.data.fill_(torch.nan)
        for step in range(21, 50):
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


def test_no_note_follows_a_step_that_was_not_saved(session, name, monkeypatch):
    run, model = begin(session, name, 100_000, lend=True)
    with run:
        run.save(1)
        with once(monkeypatch, "begin", lambda: model.weight.detach().add_(1)):
            run.save(2)
        for call in (run.settle, lambda: run.note(at=2)):
            with pytest.raises(outlive.Changed):
                call()
        run.save(3)
        run.note(at=3)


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


@pytest.mark.parametrize("before", [1, 9])
def test_naming_the_last_step_keeps_its_notes(session, name, before):
    with begin(session, name)[0] as run:
        for step in (0, before, 2):
            run.save(step)
            run.note(at=step)
    sequence = session.read(name).snapshot().sequence
    for step in (2, 2, None):
        with begin(session, name, step=step)[0] as run:
            assert (run.notes, max(run.steps)) == ([{"at": 2}], 2)
    is_saved_again = session.read(name).snapshot().sequence != sequence
    assert is_saved_again == (before > 2)
    assert go_on(session, name, 0, step=0).notes == []


@pytest.mark.parametrize(("value", "says"), [(-torch.inf, "infinities"), (torch.nan, "NaN")])
def test_what_holds_the_older_steps_back_is_named(session, name, value, says):
    mask = Value(torch.zeros(2))
    with begin(session, name, mask=mask)[0] as run:
        run.save(1)
        mask.value[0] = value
        with pytest.warns(UserWarning, match=f"no further older steps .* {says} in /mask/value"):
            run.save(10)
        assert run.steps == [1, 10]
