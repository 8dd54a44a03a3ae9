"""Decides how often a training saves, from what its saves have cost. It has no clock of its own.

A save costs the time for which it stalls the loop, and the time that the steps beside it lose to
it: it shares their processors, and on a GPU they queue behind its copy. So the steps during a save
are compared with those between saves.
"""

from __future__ import annotations

import collections
import dataclasses
import statistics

SHARE = 0.02
"""Saving takes at most this share of the time."""
# The cost is the median of so many saves, so that an evaluation beside one does not count.
_COSTS = 3
# So many steps without a save show how long a step takes.
_FREE_STEPS = 32
# After so many saves in a row, one step goes without, since steps may have become slower.
_SAVES_IN_A_ROW = 16
# A state that has grown so much allocates memory and a region, which no later save repeats.
_GROWTH = 1.25


@dataclasses.dataclass
class _Save:
    began: float
    stall: float
    is_set_up: bool
    steps: int = 0
    """The steps beside it."""
    step_seconds: float = 0.0
    ended: float | None = None


class Pace:
    """The times of one rank's steps and saves, in seconds."""

    def __init__(self) -> None:
        self._costs: collections.deque[float] = collections.deque(maxlen=_COSTS)
        self._free: collections.deque[float] = collections.deque(maxlen=_FREE_STEPS)
        self._step_began: float | None = None
        self._save_began = 0.0
        self._saves_in_a_row = self._largest = 0
        # The last save, until its cost is known.
        self._save: _Save | None = None

    def note_step(self, now: float, *, save_ended: float | None) -> None:
        """Note a step. `save_ended` is when the last save ended, or None while it is under way."""
        began, self._step_began, save = self._step_began, now, self._save
        if began is None:
            return
        if save is None or save.ended is not None:
            self._free.append(now - began)
            self._saves_in_a_row = 0
        else:
            save.steps, save.step_seconds = save.steps + 1, save.step_seconds + now - began
            save.ended = save_ended
        if save is None or save.ended is None:
            return
        if save.is_set_up:
            self._save = None
        elif self._free:
            lost = save.step_seconds - save.steps * statistics.fmean(self._free)
            # The steps cannot have lost more time than the save has taken.
            cost = min(save.stall + lost, save.ended - save.began)
            self._costs.append(max(cost, save.stall))
            self._save = None

    def note_save(self, began: float, now: float, size: int) -> None:
        """Note a save of so many bytes that has stalled the loop until now, and goes on."""
        self._save = _Save(began, now - began, is_set_up=size > self._largest * _GROWTH)
        self._save_began, self._step_began = began, now
        self._saves_in_a_row, self._largest = self._saves_in_a_row + 1, max(size, self._largest)

    def is_due(self, now: float) -> bool:
        """Tell whether another save fits into the share."""
        if self._save is not None or self._saves_in_a_row >= _SAVES_IN_A_ROW:
            return False
        return not self._costs or (
            (now - self._save_began) * SHARE >= statistics.median_low(self._costs)
        )
