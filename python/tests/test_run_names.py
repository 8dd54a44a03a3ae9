"""A name belongs to its job, and a run overwrites nothing of others."""

import pytest

import outlive
import outlive.testing

torch = pytest.importorskip("torch")
pytest.importorskip("numpy")

from run_support import Value, begin, elsewhere, go_on, once  # noqa: E402

import outlive.torch  # noqa: E402
from outlive._run._history import History  # noqa: E402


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


def test_a_job_that_hung_while_it_went_back_gives_up_no_step_of_its_successor(
    session, name, monkeypatch
):
    go_on(session, name, 2)

    def train():
        with begin(session, name)[0] as successor:
            successor.save(30)

    with once(monkeypatch, "take", train), pytest.raises(outlive.Fenced, match="it has ended"):
        begin(session, name, step=1)
    assert outlive.torch.steps(name, session=session)[-1] == 30


def test_an_open_whose_answer_was_lost_does_not_fence_its_own_job(session, name, monkeypatch):
    go_on(session, name, 2)
    take, lost = History.take, []

    def take_again(self, **options):
        lost.append(session.open(name, owner=self.owner))
        take(self, **options)

    monkeypatch.setattr(History, "take", take_again)
    with begin(session, name)[0] as run:
        assert run.step == 2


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
    with session.open(name) as region:
        for write in lambda: region.save(b"x"), lambda: region.append(b"x"), region.clear:
            with pytest.raises(outlive.Invalid, match="holds a training run"):
                write()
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
