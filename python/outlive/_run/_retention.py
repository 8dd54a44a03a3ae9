"""What one rank remembers about the steps that must stay, and the room that they need."""

from __future__ import annotations

import warnings
from typing import TYPE_CHECKING, Any

import outlive
from outlive import _steps

if TYPE_CHECKING:
    from collections.abc import Sequence

    from outlive._run._history import History
    from outlive._run._start import Start
    from outlive._steps import Kept, Plan


class Retention:
    """Carries out the plans of `_steps` in a rank's region."""

    def __init__(self, history: History, named: dict[str, int]) -> None:
        """`named` has the options that the user has given."""
        self.pinned: set[int] = set()
        self.options = _steps.Options()
        self.marks = _steps.Marks([], [], None)
        self._history = history
        self._named = named
        # A region may have more slots than it needs. Only other options take them away.
        self._shrinks = False
        self._is_cramped = False

    def continue_from(self, start: Start) -> None:
        """Take over the pins, options and milestones that the run has had."""
        newest = start.newest
        self.pinned = start.pinned
        self.marks = _steps.Marks(
            newest.get("milestones", []), newest.get("doubtful", []), newest.get("infinite")
        )
        had = self._options_of(start)
        self.options = had._replace(**self._named)
        self._shrinks = bool(start.steps) and self.options != had

    def head(self, plan: Plan) -> dict[str, Any]:
        """Return what a step records for `continue_from`."""
        pinned = sorted(plan.pinned_after)
        return {"pinned": pinned, "options": self.options._asdict(), **plan.marks._asdict()}

    def adopt(self, plan: Plan) -> None:
        """Remember a plan whose save has begun."""
        self.pinned, self.marks = plan.pinned_after, plan.marks

    def pin(self, listed: Sequence[Kept], kept: Sequence[Kept], pinned: set[int]) -> None:
        """Pin these steps among those that count, and no other one that is listed."""
        self._history.pin_only(listed, [at.sequence for at in kept if at.save.step in pinned])

    def make_room(self, size: int, plan: Plan) -> None:
        """Protect the steps that must stay, and have a slot for a state of this size."""
        history, has_pins = self._history, plan.pinned or plan.pin
        self.pin(plan.listed, plan.kept, plan.pinned)
        try:
            self._reshape(size, plan)
        except outlive.Full as error:
            if has_pins:
                error.add_note(
                    f"So does each pin; the steps {sorted(plan.pinned)} are pinned. Enlarge the "
                    "unit, or pin fewer."
                )
            least = max(self.options.slots(0), plan.least_slots)
            if history.slots < least or not history.fits(size):
                raise
            # A pin that was accepted must not stop the run.
            self._hold(size, history.slots, plan)
            if not self._is_cramped:
                self._is_cramped = True
                why = "its pins take their room" if has_pins else "it cannot grow"
                message = (
                    f"region {history.name} keeps fewer steps, since {why}: enlarge its unit, "
                    "or pin fewer steps"
                )
                warnings.warn(message, stacklevel=2)
        else:
            self._is_cramped = False

    def _reshape(self, size: int, plan: Plan) -> None:
        history, usual = self._history, self.options.slots(len(plan.pinned))
        protected = plan.protected(self.options)
        wanted = max(usual + plan.spare_slots, len(protected) + self._other_slots(protected))
        slots = max(
            usual,
            min(wanted, _steps.MAX_SLOTS),
            plan.least_slots,
            0 if self._shrinks else history.slots,
        )
        refuse_slots(slots)
        try:
            self._hold(size, slots, plan)
        except outlive.Full as error:
            # The lack of one spare slot costs one older step at most, and not all of them.
            is_enough = history.slots >= max(usual, plan.least_slots)
            if (
                "older" in self._named
                or not self.options.older
                or (is_enough and history.fits(size) and not self._shrinks)
            ):
                error.add_note(f"The run needs room for {slots} states of {size} bytes.")
                raise
            had, self.options = self.options, self.options._replace(older=0)
            try:
                self._reshape(size, plan)
            except outlive.Error:
                self.options = had
                raise
            message = (
                f"region {history.name} keeps no older steps, since its unit has no room for "
                f"them: enlarge the unit, and pass older={had.older}"
            )
            warnings.warn(message, stacklevel=2)
        self._shrinks = False

    def _other_slots(self, protected: list[Kept]) -> int:
        """Return the slots that the next save and a newest snapshot that does not count take."""
        return 1 + (self._history.newest not in [None, *(at.sequence for at in protected)])

    def _hold(self, size: int, slots: int, plan: Plan) -> None:
        """Protect as many steps as leave a slot for the next save."""
        protected = plan.protected(self.options)
        count = max(slots - self._other_slots(protected), 1)
        self._history.make_room(size, slots, _steps.most_needed(protected, plan.pinned, count))

    def _options_of(self, start: Start) -> _steps.Options:
        if "options" in start.newest:
            return _steps.Options(**start.newest["options"])
        default, slots, pins = _steps.Options(), self._history.slots, self._named.get("pins", 0)
        if not start.steps:
            return default
        # A run that has not recorded them keeps as many steps as its region has room for.
        keep = max(1, slots - 1 - max(pins, len(start.pinned)))
        return _steps.Options(keep, min(default.older, _steps.MAX_SLOTS - slots), pins)


def refuse_slots(slots: int) -> None:
    """Raise if no region has so many slots."""
    if slots > _steps.MAX_SLOTS:
        message = (
            f"a run keeps at most {_steps.MAX_SLOTS - 1} steps, and this one would keep "
            f"{slots - 1}: lower keep, older or pins, or unpin a step"
        )
        raise outlive.Invalid(message)
