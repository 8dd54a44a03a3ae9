"""What a checkpoint of `outlive.dcp` keeps, and whose it is. All in one process."""

import functools
import mmap
import pickle
import threading
import weakref

import pytest
from outages import AfterOutage

import outlive
import outlive.testing

torch = pytest.importorskip("torch")

import torch.distributed.checkpoint as dcp  # noqa: E402

import outlive.dcp  # noqa: E402
import outlive.torch  # noqa: E402

pytestmark = pytest.mark.filterwarnings("ignore:torch.distributed is disabled")

# What version 1 committed for {"x": torch.arange(3.0)}, with NAME for the checkpoint's name.
OLD_NOTE = (
    '{"version": 1, "items": {"x": {"dtype": "F32", "strides": [1], "size": [3], '
    '"chunks": [[[0], [3]]]}}, "planner": [["x", ["x"]]], '
    '"places": [["x", [0], 0, [["NAME.0", SEQUENCE, 1], 0, 12]]]}'
)


@pytest.fixture(autouse=True)
def _delete_regions(session, name):
    yield
    for region in session.regions():
        if region.name.startswith(name):
            session.open(region.name, take_over=True).close()
            session.delete(region.name)


@pytest.fixture
def writer(session, name):
    return functools.partial(outlive.dcp.Writer, name, session=session)


@pytest.fixture
def load(session, name):
    def load(step=None, shape=()):
        state = {"x": torch.zeros(shape)}
        dcp.load(state, storage_reader=outlive.dcp.Reader(name, session=session, step=step))
        return state["x"].tolist()

    return load


def save(writer, value):
    dcp.save({"x": torch.tensor(value, dtype=torch.float32)}, storage_writer=writer)


def assert_fenced(writer):
    with pytest.raises(dcp.CheckpointException) as raised:
        save(writer, -1)
    assert isinstance(raised.value.failures[0][0], outlive.Fenced)


def regions(session, name):
    return sorted(
        at.name.removeprefix(name) for at in session.regions() if at.name.startswith(name)
    )


@pytest.mark.parametrize("apart", [False, True])
@pytest.mark.parametrize("closes", [False, True])
def test_a_job_that_hung_does_not_stop_its_successor(writer, load, become, apart, closes):
    become("old")
    old = writer()
    become("new" if apart else "old")
    new = writer()
    save(new, 3000)
    if closes:
        new.close()
    assert_fenced(old)
    assert load() == 3000
    save(new, 3001)
    assert_fenced(old)


def test_a_job_that_wakes_before_its_successor_saves_is_stopped_then(writer, load, become):
    become("old")
    old = writer()
    become("new")
    new = writer()
    save(old, 1)
    save(new, 2)
    assert_fenced(old)
    assert load() == 2


def test_a_job_that_makes_a_writer_for_each_save_is_still_the_old_job(writer, load, become):
    become("old")
    save(writer(), 1)
    become("new")
    save(writer(), 2)
    become("old")
    assert_fenced(writer())
    again = writer()
    assert load() == 2
    save(again, 3)
    become("new")
    assert_fenced(writer())
    save(writer(take_over=True), 4)
    assert load() == 4


@pytest.mark.parametrize("asks", [False, True])
def test_a_job_starts_when_it_finds_nothing_to_resume(writer, load, become, asks):
    become("old")
    if asks:
        assert not outlive.dcp.exists(*writer.args, **writer.keywords)
    else:
        with pytest.raises(dcp.CheckpointException):
            load()
    become("new")
    save(writer(), 2000)
    become("old")
    assert_fenced(writer())
    assert load() == 2000


def test_a_job_that_finds_nothing_to_resume_stops_the_earlier_one(writer, become):
    become("old")
    old = writer()
    become("new")
    with writer():
        assert not outlive.dcp.exists(*writer.args, **writer.keywords)
        assert_fenced(old)


@pytest.mark.parametrize("goes_on", [False, True])
def test_a_late_writer_replaces_nothing_that_came_after_its_load(writer, load, become, goes_on):
    become("old")
    save(old := writer(), 300)
    become("new")
    assert load() == 300
    if goes_on:
        become("old")
        save(old, 2000)
        become("new")
        assert_fenced(writer())
        assert load() == 2000
    save(writer(), 2100)
    assert_fenced(old)


@pytest.mark.parametrize("loads_first", [False, True])
def test_a_process_that_resumes_again_is_a_later_job(writer, load, become, loads_first):
    become("notebook")
    with writer() as first:
        save(first, 1)
    become("hung")
    hung = writer()
    assert load() == 1
    become("notebook")
    if loads_first:
        assert load() == 1
    with writer() as again:
        if not loads_first:
            assert load() == 1
        save(again, 6)
    assert_fenced(hung)
    assert load() == 6


def test_a_load_does_not_make_a_job_later_than_one_that_started_during_it(writer, load, become):
    become("old")
    with writer() as first:
        save(first, 1)
    old = writer()
    become("new")
    new = writer()
    become("old")
    assert load() == 1
    save(old, 2)
    become("new")
    assert load() == 2
    save(new, 3)
    assert_fenced(old)


def test_a_save_that_comes_during_the_successors_load_is_named(writer, become):
    class Slow(dcp.DefaultLoadPlanner):
        def commit_tensor(self, *_):
            save(old, 199)

    become("old")
    save(old := writer(), 100)
    become("new")
    reader = outlive.dcp.Reader(*writer.args, **writer.keywords)
    with writer(), pytest.warns(UserWarning, match="during this load"):
        dcp.load({"x": torch.zeros(())}, storage_reader=reader, planner=Slow())


def test_a_save_that_overtakes_another_warns(writer):
    unfinished = writer()
    unfinished.set_up_storage_writer(True)
    with pytest.warns(UserWarning, match="is given up"):
        dcp.async_save({"x": torch.zeros(())}, storage_writer=writer()).result()


def test_only_a_load_that_succeeds_stops_the_living_job(writer, load, become):
    become("living")
    living = writer()
    save(living, 1)
    become("new")
    new = writer()
    with pytest.raises(dcp.CheckpointException, match="mismatch"):
        load(shape=(5,))
    save(living, 2)
    assert load() == 2
    assert_fenced(living)
    save(new, 3)


def test_a_job_that_starts_between_two_saves_stops_nobody_yet(writer, load, become):
    become("living")
    with writer() as living:
        save(living, 1)
    become("new")
    new = writer()
    save(living, 2)
    assert load() == 2
    assert_fenced(living)
    save(new, 3)


def test_a_rank_that_hung_within_a_save_does_not_touch_its_successors_shard(
    session, name, writer, load, become
):
    class Hangs(dcp.DefaultSavePlanner):
        def finish_plan(self, plan):
            become("new")
            self.successor = writer()
            save(self.successor, 2)
            self.generation = session.describe(f"{name}+shard0").generation
            return plan

    become("old")
    planner = Hangs()
    with pytest.raises(dcp.CheckpointException, match="Fenced"):
        dcp.save({"x": torch.tensor(1.0)}, storage_writer=writer(), planner=planner)
    assert session.describe(f"{name}+shard0").generation == planner.generation
    assert load() == 2


def test_a_save_that_a_later_one_has_overtaken_is_not_committed(writer, load):
    began, overtaken = threading.Event(), threading.Event()

    class Slow(dcp.DefaultSavePlanner):
        def finish_plan(self, plan):
            began.set()
            overtaken.wait()
            return plan

    with writer() as both:
        first = dcp.async_save({"x": torch.tensor(1.0)}, storage_writer=both, planner=Slow())
        began.wait()
        try:
            save(both, 2)
        finally:
            overtaken.set()
        assert "wait for each save" in str(first.exception())
    assert load() == 2


def test_a_pickled_writer_is_the_same_job(session, name, writer, load, become):
    become("old")
    with writer() as old:
        for step in (1, 2):
            save(pickle.loads(pickle.dumps(old.at(step))), step)
        save(old, 3)
        become("new")
        with writer() as new:
            save(pickle.loads(pickle.dumps(new)), 4)
        assert_fenced(pickle.loads(pickle.dumps(old)))
    assert load() == 4
    outlive.dcp.delete(name, session=session)


def test_regions_of_others_are_refused(session, name, writer):
    outlive.torch.save({"x": torch.ones(1)}, name, session=session)
    for call in (writer, lambda: outlive.dcp.delete(name, session=session)):
        with pytest.raises(outlive.Invalid, match="holds no checkpoint"):
            call()
    session.delete(name)
    with session.open(name, size="1MiB"), pytest.raises(outlive.Exists, match="in use"):
        writer()
    with session.open(f"{name}+shard0", size="1MiB") as region, writer() as refused:
        region.append(b"somebody's")
        with pytest.raises(dcp.CheckpointException, match="holds something else"):
            save(refused, 1)
        region.append(b"still")
    outlive.dcp.delete(name, session=session)
    assert regions(session, name) == ["+shard0"]


def test_each_kept_step_is_listed_and_loads_also_after_growth(session, name, writer, load):
    assert not outlive.dcp.exists(name, session=session)
    with writer() as steps:
        assert not outlive.dcp.exists(name, session=session)
        for step in range(100, 2100, 100):
            state = {"x": torch.tensor(float(step)), "grows": torch.zeros(step * 100)}
            dcp.save(state, storage_writer=steps.at(step))
            kept = outlive.dcp.steps(name, session=session)
            assert [load(at) for at in kept] == kept
        assert kept[-2:] == [1900, 2000]
        assert kept[0] < 1800, "an older step stays"
        with pytest.raises(dcp.CheckpointException, match="has no step 100; it keeps"):
            load(100)
        save(steps.at(kept[0]), 7)
        assert load() == load(kept[0]) == 7
        with pytest.raises(outlive.Owned):
            outlive.dcp.delete(name, session=session)
    assert outlive.dcp.exists(name, session=session)
    outlive.dcp.delete(name, session=session)
    assert regions(session, name) == []


def test_keep_takes_effect_and_is_remembered(session, name, writer, load):
    for options, expected in (
        ({"keep": 1, "older": 0}, [5]),
        ({"keep": 6}, [5, 6, 7, 8, 9, 10]),
        ({}, [10, 11, 12, 13, 14, 15]),
        ({"keep": 2}, [19, 20]),
    ):
        with writer(**options) as steps:
            for step in range(expected[-1] - 4, expected[-1] + 1):
                save(steps, step)
        assert outlive.dcp.steps(name, session=session) == expected
        assert [load(step) for step in expected] == expected
    with pytest.raises(outlive.Invalid, match="keep is at least 1"):
        writer(keep=0)


def test_copies_that_cannot_be_had_raise_and_stop_nobody(writer):
    with writer() as living:
        save(living, 1)
        with pytest.raises(dcp.CheckpointException):
            save(writer(copies=2), 2)
        save(living, 3)


def test_a_checkpoint_of_version_1_opens_and_is_continued(session, name, writer, load):
    group = session.group(name)
    coordinator, rank = group.coordinator(), group.rank(0)
    shard = rank.save(torch.arange(3.0).numpy())
    note = OLD_NOTE.replace("NAME", name).replace("SEQUENCE", str(shard[1]))
    coordinator.commit([shard], note.encode())
    coordinator.close()
    rank.close()
    assert load(shape=(3,)) == [0, 1, 2]
    with writer() as steps:
        save(steps, 1)
        assert outlive.dcp.steps(name, session=session) == [0, 1]
        assert load(0, shape=(3,)) == [0, 1, 2]
        save(steps, 2)
    assert regions(session, name) == ["", "+shard0"]


def test_what_comes_back_is_what_files_give(session, name, writer, tmp_path):
    numbers = torch.randn(2, 3, 4, 5)
    waves = torch.randn(3, 2, dtype=torch.complex128)
    saved = {
        "channels last": numbers.to(memory_format=torch.channels_last),
        "view": numbers[1, :, ::2].transpose(0, 2),
        "expanded": torch.tensor([3.0]).expand(4),
        "conjugate": waves.conj(),
        "negative": waves.conj().imag,
        "empty": torch.zeros(0, 3),
        "parameter": torch.nn.Parameter(torch.randn(20_000)),
        "kinds": [numbers.to(kind) for kind in (torch.bfloat16, torch.bool, torch.float8_e5m2fnuz)],
        "others": {"set": {1, 2}, "bytes": b"\0", "none": None, "pair": (1, "a")},
    }

    def blank(value):
        if isinstance(value, dict):
            return {key: blank(item) for key, item in value.items()}
        if isinstance(value, list):
            return [blank(item) for item in value]
        return torch.zeros_like(value) if isinstance(value, torch.Tensor) else 0

    ours, theirs = blank(saved), blank(saved)
    with writer() as steps:
        dcp.save(saved, storage_writer=steps)
    dcp.load(ours, storage_reader=outlive.dcp.Reader(name, session=session))
    dcp.save(saved, checkpoint_id=tmp_path)
    dcp.load(theirs, checkpoint_id=tmp_path)
    assert ours.pop("others") == theirs.pop("others")
    torch.testing.assert_close(ours, theirs, rtol=0, atol=0, check_stride=True)


def test_items_are_resolved_one_at_a_time_and_kept_as_the_planner_made_them(session, name, writer):
    made = []

    class Halves(dcp.DefaultSavePlanner):
        def transform_object(self, item, value):
            assert all(earlier() is None for earlier in made[:-1])
            half = value.to(torch.bfloat16)
            made.append(weakref.ref(half))
            return half

    saved = {str(at): torch.randn(4, 4) for at in range(5)}
    with writer() as steps:
        dcp.save(saved, storage_writer=steps, planner=Halves())
    loaded = {key: torch.zeros(4, 4) for key in saved}
    dcp.load(loaded, storage_reader=outlive.dcp.Reader(name, session=session))
    assert all(torch.equal(loaded[key], saved[key].bfloat16().float()) for key in saved)


def test_a_planner_that_caches_its_plans(writer, load):
    class Caches(dcp.DefaultSavePlanner):
        pass

    for value in (1.0, 2.0, 3.0):
        with writer() as steps:
            planner = Caches(enable_plan_caching=True)
            dcp.save({"x": torch.tensor(value)}, storage_writer=steps, planner=planner)
        assert load() == value


def test_what_cannot_be_kept_is_named_and_the_step_before_stays(writer, load):
    with writer() as steps:
        save(steps, 1)
        with pytest.raises(dcp.CheckpointException, match="w cannot be saved"):
            dcp.save({"w": torch.zeros(2, device="meta")}, storage_writer=steps)
    assert load() == 1


def test_a_writer_without_a_name_takes_that_of_each_save(session, name):
    with outlive.dcp.Writer("", session=session) as steps:
        for suffix in "ab":
            dcp.save({"x": torch.ones(1)}, storage_writer=steps, checkpoint_id=name + suffix)
        outlive.dcp.delete(f"{name}a", session=session)
    assert regions(session, name) == ["b", "b+shard0"]


def test_shards_that_another_job_may_have_replaced_are_not_committed(writer, load, become):
    old = writer()
    save(old, 1)
    finish = old.finish

    def hang_then_finish(metadata, results):
        become("new")
        with writer() as new:
            new.finish = lambda **_: 1 / 0
            for _ in range(8):
                with pytest.raises(dcp.CheckpointException, match="ZeroDivisionError"):
                    save(new, 2)
        finish(metadata, results)

    old.finish = hang_then_finish
    assert_fenced(old)
    assert load() == 1


def test_a_job_goes_on_from_the_step_before_a_damaged_one(name, tmp_path):
    def step(session, at):
        state = {"x": torch.zeros(100_000)}
        dcp.load(state, storage_reader=outlive.dcp.Reader(name, session=session, step=at))
        return state["x"][-1].item()

    unit = tmp_path / "unit"
    with (
        outlive.testing.server("32MiB", file=unit) as server,
        outlive.dcp.Writer(name, session=server.connect()) as steps,
    ):
        for value in (1.5, 2.5):
            save(steps, [value] * 100_000)
    with unit.open("r+b") as file, mmap.mmap(file.fileno(), 0) as medium:
        medium[medium.find(torch.full((1000,), 2.5).numpy().tobytes()) + 1000] ^= 1
    with outlive.testing.server("32MiB", file=unit) as server:
        session = server.connect()
        with outlive.dcp.Writer(name, session=session) as steps:
            with pytest.raises(dcp.CheckpointException, match="Corrupt"):
                step(session, None)
            assert step(session, 1) == 1.5
            save(steps.at(2), [3.5] * 100_000)
        assert [step(session, 1), step(session, None)] == [1.5, 3.5]


@pytest.mark.parametrize("moment", ["set_up_planner", "finish_plan"])
def test_a_save_under_way_outlasts_the_close(session, writer, load, monkeypatch, moment):
    began, closed = threading.Event(), threading.Event()
    usual = getattr(dcp.DefaultSavePlanner, moment)

    @functools.wraps(usual)
    def slow(*arguments, **options):
        began.set()
        closed.wait()
        return usual(*arguments, **options)

    monkeypatch.setattr(dcp.DefaultSavePlanner, moment, slow)
    try:
        with writer() as closing:
            saved = dcp.async_save({"x": torch.tensor(1.0)}, storage_writer=closing)
            began.wait()
    finally:
        closed.set()
    assert saved.exception() is None
    assert load() == 1
    outlive.dcp.delete(closing.name, session=session)


def test_a_close_after_a_failed_async_save_gives_the_name_up(session, name, writer):
    class Fails(dcp.DefaultSavePlanner):
        def finish_plan(self, plan):
            raise InterruptedError

    with writer() as closing:
        state = {"x": torch.ones(1)}
        assert dcp.async_save(state, storage_writer=closing, planner=Fails()).exception()
    outlive.dcp.delete(name, session=session)


@pytest.mark.parametrize("bad", [torch.nan, torch.inf])
def test_older_steps_are_from_before_a_divergence(session, name, writer, bad):
    mask = torch.full((2,), -torch.inf)
    for step in range(1, 11):
        with writer() as each:
            state = {"x": torch.tensor([1.0, bad if step > 4 else 1]), "mask": mask}
            dcp.save(state, storage_writer=each)
    assert outlive.dcp.steps(name, session=session) == [1, 4, 9, 10]


@pytest.mark.parametrize("kind", [float, torch.tensor])
def test_one_older_step_is_from_before_a_scalar_diverged(session, name, writer, kind):
    for step in range(1, 13):
        with writer() as each:
            dcp.save({"x": kind(torch.nan if step > 4 else 1.0)}, storage_writer=each)
    assert outlive.dcp.steps(name, session=session) == [4, 10, 11, 12]


def test_a_load_goes_on_when_a_shard_grows(session, name, writer):
    class Disturbed(dcp.DefaultLoadPlanner):
        def commit_tensor(self, item, tensor):
            with session.open(f"{name}+shard0") as region:
                region.reshape(max_snapshot=2 * region.max_snapshot)

    with writer() as first:
        dcp.save({key: torch.ones(2) for key in "abc"}, storage_writer=first)
    state = {key: torch.zeros(2) for key in "abc"}
    dcp.load(state, storage_reader=outlive.dcp.Reader(name, session=session), planner=Disturbed())
    assert all(tensor.all() for tensor in state.values())


def test_an_outage_between_two_saves_fails_neither(writer, load):
    with writer() as both:
        save(both, 1)
        steps = both._saving.steps  # noqa: SLF001
        AfterOutage.befall(steps)
        AfterOutage.befall(steps.claim)
        save(both, 2)
    assert load() == 2


def test_a_save_whose_thread_begins_late_does_not_become_the_last(writer, load):
    with writer() as both:
        first = both.at(1)
        save(both.at(2), 2)
        late = dcp.async_save({"x": torch.tensor(1.0)}, storage_writer=first)
        assert "wait for each save" in str(late.exception())
    assert load() == 2


def test_what_holds_the_older_steps_back_is_named(writer, recwarn):
    with writer() as each:
        for value in (0.0, 0.0, 0.0, -torch.inf):
            dcp.save({"mask": torch.full((2,), value)}, storage_writer=each)
    assert sum("infinities in mask" in str(warning.message) for warning in recwarn) == 1


def test_a_load_that_would_leave_out_an_optimizers_moments_is_refused(session, name, writer):
    def new():
        model = torch.nn.Linear(2, 1)
        model(torch.ones(2)).backward()
        return {"model": model, "optimizer": torch.optim.Adam(model.parameters())}

    def load(state, **options):
        dcp.load(state, storage_reader=outlive.dcp.Reader(name, session=session, **options))

    first = new()
    first["optimizer"].step()
    with writer() as saving:
        dcp.save(first, storage_writer=saving)
    with pytest.raises(dcp.CheckpointException, match=r"leave out 6 saved values") as raised:
        load(new())
    assert isinstance(raised.value.failures[0][0], outlive.Invalid)
    with pytest.warns(UserWarning, match="leave out 6"):
        load(new(), exact=False)
    load({"model": {"bias": (bias := torch.zeros(1))}})
    assert torch.equal(bias, first["model"].bias)
    (second := new())["optimizer"].step()
    second["optimizer"].step()
    load(second)
    torch.testing.assert_close(*(it["optimizer"].state_dict()["state"] for it in (first, second)))
