"""Which steps of a run count and stay, and when signal handlers run. None of it needs torch."""

import signal

import pytest

from outlive import _steps
from outlive._run import _signals


def listed(*labels, pinned=()):
    return [_steps.parse(label, at, pinned=label in pinned) for at, label in enumerate(labels)]


def numbers(kept):
    return [at.save.step for at in kept]


def test_a_label_says_what_was_saved():
    save = _steps.Save(12, 3, "a1")
    assert _steps.label(save) == "step 12"
    assert _steps.parse(_steps.label(save, 1, 4), 9) == _steps.Kept(save, 1, 4, 9, pinned=False)
    assert _steps.parse("step 12 of mine") is None
    assert _steps.run_of(_steps.region_of("llama-3", 1)) == "llama-3"
    assert _steps.run_of("llama-3.1") == "llama-3.1"


def test_steps_that_the_run_went_back_behind_count_only_if_they_are_pinned():
    labels = "step 1", "step 2", "step 3", "step 4", "step 2, gone back"
    kept = _steps.complete([listed(*labels)])
    assert [(at.save.step, at.sequence) for at in kept] == [(1, 0), (2, 4)]
    assert numbers(_steps.complete([listed(*labels, pinned=["step 4"])])) == [1, 4, 2]


def test_a_counter_that_begins_again_gives_up_no_step():
    labels = "step 19", "step 20", "step 1", "step 2", "step 1, gone back", "step 2", "step 0"
    assert numbers(_steps.complete([listed(*labels[:4])])) == [19, 20, 1, 2]
    assert numbers(_steps.complete([listed(*labels)])) == [1, 2, 0]
    save = _steps.Save(12, 3, "a1", goes_back=True)
    assert _steps.parse(_steps.label(save, 1, 4)).save == save


def test_halves_of_a_step_from_two_jobs_do_not_count():
    def rank(number, *saves):
        return listed(*(_steps.label(_steps.Save(*save), number, 2) for save in saves))

    of_ranks = [rank(0, (4, 3, "a"), (5, 4, "a")), rank(1, (4, 3, "a"), (5, 4, "b"))]
    assert numbers(_steps.complete(of_ranks)) == numbers(_steps.complete(of_ranks, 1)) == [4]


def test_older_steps_reach_far_back_and_fit_the_slots():
    options, milestones, steps = _steps.Options(), [], []
    for step in range(1, 5000):
        steps = _steps.protected(steps, milestones, {7}, options)
        assert len(steps) < options.slots(1)
        steps.append(_steps.parse(f"step {step}", step))
        if _steps.is_milestone(step, milestones, options):
            milestones.append(step)
        if step > 100:
            assert numbers(steps)[0] == 7
            assert 0.7 * step < numbers(steps)[1] < 0.9 * step


def test_nan_of_the_first_save_is_normal_only_while_it_lasts():
    nan = {_steps.NAN + "weight"}
    first = _steps.judge(nan | {"mask"}, None)
    assert _steps.judge(nan, first.normal) == first
    healed = _steps.judge(set(), first.normal)
    assert _steps.judge(nan, healed.normal) is None
    assert _steps.judge({"mask"}, healed.normal) == healed


def test_handlers_run_after_the_block_also_if_one_raises():
    events = []

    def handler(number, _frame):
        events.append(number)
        raise SystemExit

    before = [signal.signal(number, handler) for number in (signal.SIGUSR1, signal.SIGUSR2)]
    try:
        with pytest.raises(SystemExit), _signals.deferred(interrupts=False):
            signal.raise_signal(signal.SIGUSR1)
            signal.raise_signal(signal.SIGUSR2)
            events.append("block")
        assert events[0] == "block"
        assert set(events[1:]) == {signal.SIGUSR1, signal.SIGUSR2}
        assert signal.getsignal(signal.SIGUSR1) is handler
    finally:
        signal.signal(signal.SIGUSR1, before[0])
        signal.signal(signal.SIGUSR2, before[1])
