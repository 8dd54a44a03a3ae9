"""Begins a run, or resumes it: loads first, and only then stops the job that has the name."""

from __future__ import annotations

import functools
import warnings
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

import outlive
from outlive import _steps
from outlive._state import _image

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from outlive._run._history import Found, History
    from outlive._run._parts import Parts
    from outlive._run._ranks import Ranks
    from outlive._steps import Kept


class Resumed(NamedTuple):
    """The step that the parts were given."""

    step: int
    random: dict[str, Any]
    notes: list[bytes]
    image: outlive.Set | None
    """The step as it was saved, if the run must save it again to go back to it."""


class Start:
    """What one rank does when a run is made. All ranks do the same, in step."""

    def __init__(
        self, name: str, history: History, parts: Parts, ranks: Ranks, admit: Callable[[int], None]
    ) -> None:
        """Touch nothing yet. `admit` raises if the parts must not be given this step."""
        self._admit = admit
        self._name = name
        self._history = history
        self._parts = parts
        self._ranks = ranks
        self._of_ranks: list[list[Kept]] = []
        self._is_in_use = False
        self.steps: list[Kept] = []
        """The steps that count."""
        self.pinned: set[int] = set()
        self.newest: dict[str, Any] = {}
        """What the newest step of rank 0 says of options and milestones."""
        self.resumed: Resumed | None = None

    def carry_out(self, step: int | None, *, abandon_pins: bool) -> None:
        """Load this step or the newest, and own the regions."""
        history, ranks = self._history, self._ranks
        goes_back = step is not None
        found = first = self._look(step, abandon_pins=abandon_pins)
        # Before the load, which undoes what a hook of `state_dict()` sets off.
        ranks.together("Run", self._parts.check)
        ranks.together("Run", lambda: self._load(found, step))
        ranks.together("Run", history.follow_copies)
        ranks.together("Run", lambda: None if ranks.rank else history.take(goes_back=goes_back))
        ranks.together(
            "Run",
            lambda: history.take(goes_back=goes_back, leader=self._name) if ranks.rank else None,
        )
        is_undisturbed = all(ranks.together("Run", history.was_undisturbed))
        if step is not None or not is_undisturbed:
            # The former job may have saved until it was stopped.
            found = self._look(step, abandon_pins=abandon_pins)
        if step is None and not is_undisturbed:
            self._is_in_use = False
            ranks.together("Run", lambda: self._load(found, None))
        if step is not None:
            self._keep_notes(step, first, found)

    def join_late(self) -> None:
        """Own this rank's region of a new run, which rank 0 has begun without waiting."""
        history = self._history
        if any(at.save.follows for at in history.look(goes_back=False).kept):
            self._refuse_unrelated_regions()
        self._parts.check()
        history.follow_copies()
        history.refuse_other_job(self._name)
        history.take(goes_back=False)

    def _keep_notes(self, step: int, first: Found, found: Found) -> None:
        """Resume with the notes of a step that is named, if no later save has replaced them."""
        notes: list[bytes] = []

        def read() -> tuple[bool, bool]:
            newest = [(at.save.step, at.sequence) for at in self.steps[-1:]]
            if newest != [(step, self._history.newest)]:
                return False, False
            damage = first.damage
            try:
                notes.extend(self._history.notes())
            except outlive.Corrupt as error:
                damage = error
            if damage:
                message = f"run {self._name} may have lost notes of step {step}: {damage}"
                warnings.warn(message, stacklevel=2)
            return bool(notes), not damage and first.kept == found.kept

        has_notes, is_intact = zip(*self._ranks.together("Run", read), strict=True)
        if self.resumed is not None and any(has_notes):
            # A crash after another save would lose the notes, so none is made without need.
            stays = all(is_intact) and step == max(self._numbers())
            image = None if stays else self.resumed.image
            self.resumed = self.resumed._replace(notes=notes, image=image)

    def _look(self, step: int | None, *, abandon_pins: bool) -> Found:
        own: list[Found] = []

        def look() -> tuple[list[Kept], dict[str, Any], bool]:
            found = self._history.look(goes_back=step is not None)
            own.append(found)
            keys = found.newest.keys() & {"options", "milestones", "doubtful", "infinite", "pinned"}
            newest = {key: found.newest[key] for key in keys}
            return found.kept, newest, found.is_in_use

        of_ranks, newest, in_use = zip(*self._ranks.together("Run", look), strict=True)
        self._refuse_other_ranks(of_ranks)
        self._of_ranks, self.newest, self._is_in_use = list(of_ranks), newest[0], any(in_use)
        if "options" not in self.newest:
            # Such a run has its pins only in its states.
            pinned = [at.save.step for of in of_ranks for at in of if at.pinned]
            pinned += self.newest.get("pinned", [])
            self._of_ranks = _steps.with_pins(of_ranks, pinned)
        self.steps = _steps.complete(self._of_ranks, self._ranks.rank)
        self.pinned = {kept.save.step for kept in self.steps if kept.pinned}
        if step is not None:
            self._release_later_pins(step, abandon_pins=abandon_pins)
        return own[0]

    def _release_later_pins(self, step: int, *, abandon_pins: bool) -> None:
        later = sorted(pinned for pinned in self.pinned if pinned > step)
        if later and not abandon_pins:
            message = (
                f"going back to step {step} would give up the pinned steps {later} of run "
                f"{self._name}: copy those that you need with outlive.torch.load and save, and "
                "pass abandon_pins=True"
            )
            raise outlive.Invalid(message)
        self.pinned -= set(later)

    def _refuse_other_ranks(self, of_ranks: Sequence[list[Kept]]) -> None:
        for rank, listed in enumerate(of_ranks):
            if not listed or (listed[-1].rank, listed[-1].ranks) == (rank, self._ranks.count):
                continue
            # Rank 0 labels its steps as a single process does, until late ranks have met it.
            if (rank, listed[-1].ranks) == (0, 1) and _steps.have_caught_up(of_ranks):
                continue
            message = (
                f"run {self._name} was saved with a world size of {listed[-1].ranks}, and this job "
                f"has {self._ranks.count}: start as many ranks, or use outlive.dcp, which "
                f"reshards. To begin anew, call outlive.torch.delete({self._name!r})"
            )
            raise outlive.Invalid(message)

    def _refuse_unrelated_regions(self) -> NoReturn:
        message = (
            f"the ranks of run {self._name} have no step in common, since the region of one "
            f"was deleted or replaced: call outlive.torch.delete({self._name!r}) to begin anew"
        )
        raise outlive.NotFound(message)

    def _load(self, found: Found, step: int | None) -> None:
        if step is not None:
            wanted = next((kept for kept in self.steps if kept.save.step == step), None)
            if wanted is None:
                message = f"run {self._name} keeps the steps {self._numbers()}, and not {step}"
                raise outlive.NotFound(message)
        elif found.damage is not None:
            self._name_the_way_back(found.damage)
        elif self.steps and not self._is_in_use:
            wanted = self.steps[-1]
        elif not self.steps and not any(at.save.follows for of in self._of_ranks for at in of):
            # At most some ranks have begun the first save.
            return
        elif self._is_in_use and found.kept:
            # Any step shows whether the parts fit, and only the newest is not being overwritten.
            wanted = None
        else:
            self._refuse_unrelated_regions()
        self._admit((wanted or found.kept[-1]).save.step)
        # The notes follow the newest snapshot, and may be what is damaged.
        has_notes = step is None and wanted is not None and wanted.save == found.kept[-1].save
        try:
            notes = self._history.notes() if has_notes else []
            # The former job may overwrite a step before this one has gone back to it.
            image = self._history.image(wanted) if wanted and step is not None else None
            read: Callable[..., Any] = functools.partial(self._history.state, wanted)
            if image is not None:
                read = functools.partial(_image.decode, image, own=True)
            loaded = self._parts.read(read)
        except outlive.Corrupt as error:
            self._name_the_way_back(error)
        self._parts.load(self._name, loaded)
        self.resumed = Resumed(loaded["step"], loaded["random"], notes, image)

    def _name_the_way_back(self, damage: outlive.Corrupt) -> NoReturn:
        others = [kept.save.step for kept in self.steps if kept.sequence != damage.sequence]
        way = (
            f"It also keeps the steps {others}: go back with Run(..., step={others[-1]})"
            if others
            else f"It keeps no other step: call outlive.torch.delete({self._name!r}) to begin anew"
        )
        error = outlive.Corrupt(f"run {self._name} is damaged ({damage}). {way}")
        error.sequence = damage.sequence
        raise error from damage

    def _numbers(self) -> list[int]:
        return [kept.save.step for kept in self.steps]
