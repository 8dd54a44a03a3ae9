"""Seeded histories of kills, in real regions. The ranks are threads, so a job starts quickly."""

import random
import secrets
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import outlive

torch = pytest.importorskip("torch")

import outlive.torch  # noqa: E402
from outlive import _room, _steps  # noqa: E402
from outlive._run._attendance import Attendance  # noqa: E402
from outlive._run._history import History  # noqa: E402
from outlive._run._ranks import Ranks  # noqa: E402

# How far a rank's save has come when its job is killed.
FATES = ["not begun", "torn", "committed"]


class Thread(Ranks):
    def __init__(self, rank, outcomes, barrier):
        super().__init__()
        self.rank, self.count = rank, len(outcomes)
        self.outcomes, self.barrier = outcomes, barrier

    def _gather(self, outcome):
        self.outcomes[self.rank] = outcome
        self.barrier.wait()
        outcomes = list(self.outcomes)
        self.barrier.wait()
        return outcomes


@pytest.fixture
def job(session, name, monkeypatch):
    own, begin = threading.local(), History.begin

    def begin_or_die(history, staged, step, label, *, pin):
        if own.fate == "committed":
            begin(history, staged, step, label, pin=pin)
        elif own.fate == "torn":
            with pytest.raises(outlive.Changed):
                history._owned().save(b"torn", copy=False, unchanged=lambda: False)  # noqa: SLF001

    monkeypatch.setattr(History, "begin", begin_or_die)
    monkeypatch.setattr(outlive.torch, "_join", lambda *_: own.joined)

    def job(saves, fates, pin=False, **options):
        """Save so many steps, and be killed in the last save. Return the step that was resumed."""
        outcomes, barrier = [None] * len(fates), threading.Barrier(len(fates))
        token = secrets.token_hex(8)

        def main(rank):
            own.joined = Attendance(Thread(rank, outcomes, barrier), token)
            # Without other saves, the last one is that with which the run goes back.
            own.fate = "committed" if saves else fates[rank]
            model = torch.nn.Linear(1, 1)
            with outlive.torch.Run(name, session=session, model=model, **options) as run:
                first = run.step
                assert not first or model.weight.item() == first * 10 + rank
                for step in range(first + 1, first + saves + 1):
                    is_last = step == first + saves
                    own.fate = fates[rank] if is_last else "committed"
                    model.weight.data.fill_(step * 10 + rank)
                    run.save(step, pin=pin and is_last)
            return first

        with ThreadPoolExecutor(len(fates)) as pool:
            ranks = [pool.submit(main, rank) for rank in range(len(fates))]
            for rank in ranks:
                rank.add_done_callback(lambda done: done.exception() and barrier.abort())
            errors = [rank.exception() for rank in ranks]
        for error in sorted(filter(None, errors), key=lambda at: isinstance(at, RuntimeError)):
            raise error
        (first,) = {rank.result() for rank in ranks}
        return first

    yield job
    outlive.torch.delete(name, session=session)


@pytest.mark.parametrize(
    ("ranks", "options"),
    [
        (2, {}),
        (3, {}),
        (1, {}),
        (2, {"keep": 1, "older": 0}),
        (2, {"keep": 1, "older": 1, "pins": 1}),
    ],
)
def test_after_any_kills_a_run_resumes_and_saves(job, session, name, ranks, options):
    draw, keep = random.Random(ranks + len(options)), options.get("keep", 2)
    job(31, ["committed"] * ranks, **options)
    last, pinned, promised = 31, set(), {30, 31} if keep == 2 else {31}
    for _ in range(30):
        steps = outlive.torch.steps(name, session=session)
        assert steps[-1] == last
        assert promised | pinned <= set(steps)
        fates = [draw.choice([*FATES, "committed"]) for _ in range(ranks)]
        counts = set(fates) == {"committed"}
        if draw.random() < 0.25:
            back = draw.choice([step for step in steps if step >= max(pinned, default=0)])
            assert job(0, fates, step=back) == back
            last = back if counts else last
            promised = {last, back} if keep == 2 else {last}
        else:
            saves, pin = draw.choice([1, 1, 2, 5]), "pins" in options and draw.random() < 0.2
            assert job(saves, fates, pin) == last
            saved = range(last + 1, last + saves + counts)
            last += len(saved)
            promised = set([*sorted(promised), *saved][-keep:]) if saved else {last}
            pinned |= {last} if pin and counts else set()


@pytest.mark.parametrize("is_full", [False, True])
def test_a_region_without_a_spare_slot_goes_on(job, session, name, monkeypatch, is_full):
    def refuse(*_, **__):
        raise outlive.Full

    with monkeypatch.context() as patched:
        plan = _steps.plan
        patched.setattr(_steps, "plan", lambda *a, **k: plan(*a, **k)._replace(spare_slots=0))
        job(34, ["committed", "not begun"])
    assert session.describe(name).slots == 5
    if is_full:
        monkeypatch.setattr(_room, "reshape", refuse)
        with pytest.warns(UserWarning, match="keeps fewer steps"):
            assert job(1, ["committed"] * 2) == 33
    else:
        assert job(1, ["committed"] * 2) == 33
    assert {31 if is_full else 28, 31, 32, 33, 34} <= set(
        outlive.torch.steps(name, session=session)
    )
