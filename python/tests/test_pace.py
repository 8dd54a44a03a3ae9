"""Saves take their share of the time, and no more. The clock is simulated."""

import itertools

import pytest

from outlive._run._pace import SHARE, Pace


def train(step, stall, duration, *, slowed=1.0, first_stall=None, pauses=()):  # noqa: PLR0913
    """Return the share of 2,000 steps that was lost, and the longest time between two saves."""
    pace, now, ended, saves, useful = Pace(), 0.0, 0.0, [], 0.0
    for _ in range(2000):
        pause = 600 * (len(saves) in pauses and now < ended)
        beside = min(max(ended - now, 0), step * slowed)
        now += step + beside * (1 - 1 / slowed) + pause
        useful += step + pause
        pace.note_step(now, save_ended=ended if ended <= now else None)
        if ended <= now and pace.is_due(now):
            began, now = now, now + (first_stall if first_stall and not saves else stall)
            saves.append(useful)
            ended = now + duration
            pace.note_save(began, now, 1000)
    gaps = [b - a for a, b in itertools.pairwise(saves)]
    return 1 - useful / now, max(gap % 600 for gap in gaps)


def test_the_stalls_take_the_share():
    lost, gap = train(0.1, 0.1, 1.5)
    assert lost == pytest.approx(SHARE, rel=0.1)
    assert gap == pytest.approx(0.1 / SHARE, abs=0.2)


def test_what_the_steps_beside_a_save_lose_counts_too():
    lost, _ = train(1, 0.01, 2, slowed=2)
    assert lost == pytest.approx(SHARE, rel=0.1)


def test_a_cheap_save_follows_the_one_before():
    assert train(0.1, 0.001, 1.45)[1] <= 1.7


def test_nearly_each_slow_step_is_saved():
    assert train(10, 0.1, 1)[1] <= 20


def test_the_first_save_of_a_size_delays_no_other():
    assert train(0.1, 0.01, 0.2, first_stall=30)[1] <= 0.7


def test_an_evaluation_beside_a_save_delays_no_other():
    assert train(0.1, 0.01, 0.2, pauses=[9])[1] <= 0.7
