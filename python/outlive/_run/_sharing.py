"""Decides between open runs that would restore the same thing: random numbers, or a part.

A process has one set of random numbers, and every run saves it. Only the program knows which run
its loop follows, so each choice that makes a difference comes with a warning.
"""

from __future__ import annotations

import warnings
from typing import TYPE_CHECKING, Any, NamedTuple

import outlive
from outlive._run import _parts
from outlive._state import _image

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_ADVICE = (
    "keep a best model with outlive.torch.save, or give the secondary run a copy, and set the "
    "copy's state after opening that run"
)


class Sharer(NamedTuple):
    """An open run of this process."""

    name: str
    parts: _parts.Parts
    step: int | None
    """The step that it has loaded or saved, if any."""
    has_saved: bool
    """Whether it has saved in this process, and so is ahead of all that can be loaded."""
    saved_at: float
    restores_random: bool

    def precedence(self) -> tuple[bool, bool, bool, float]:
        """Return what is greatest for the run that the loop most likely follows."""
        return self.restores_random, self.has_saved, self.parts.trains(), self.saved_at


def check_parts(own: Sharer, others: Sequence[Sharer]) -> None:
    """Refuse to load another step into the parts of a run that has precedence, or else warn."""
    for other in others:
        if not (shared := own.parts.shared_with(other.parts)):
            continue
        conflict = (
            f"step {own.step} of run {own.name} into {shared}, which the open run {other.name} "
            f"has at step {other.step or 0}"
        )
        advice = f"{_ADVICE}. To go on from that step, close {other.name} first"
        if other.step not in (None, own.step) and own.precedence() < other.precedence():
            message = f"this would load {conflict}: {advice}"
            raise outlive.Invalid(message)
        warnings.warn(f"this loads {conflict}: if that is not meant, {advice}", stacklevel=2)


def check_new(own: Sharer, others: Sequence[Sharer]) -> None:
    """Warn if a run without a saved step begins with what another one has just loaded."""
    for other in others:
        is_loaded = other.step is not None and not other.has_saved
        outranks = own.precedence() > other.precedence()
        if is_loaded and outranks and (shared := own.parts.shared_with(other.parts)):
            message = (
                f"run {own.name} begins at step 0, but run {other.name} has loaded its step "
                f"{other.step} into {shared}: if that is not meant, {_ADVICE}"
            )
            warnings.warn(message, stacklevel=4)


def restore_random(own: Sharer, others: Sequence[Sharer], saved: Mapping[str, Any]) -> None:
    """Continue from the saved random numbers, unless another run has precedence."""
    if not own.restores_random:
        return
    others = [other for other in others if other.restores_random]
    leader = max([own, *others], key=Sharer.precedence)
    rivals = [other.name for other in others if other.step is not None or other is leader]
    if rivals and not _image.is_same(saved, _parts.get_random()):
        message = (
            f"the open runs {sorted([own.name, *rivals])} have different random numbers, and the "
            f"process goes on with those of {leader.name}: close the runs that are done, and pass "
            "restore_random=False to those that the loop does not follow"
        )
        warnings.warn(message, stacklevel=4)
    if leader is own:
        _parts.set_random(saved)
