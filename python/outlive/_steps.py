"""Which steps of a run count, and which of them must stay. It needs neither torch nor a server.

The labels of the snapshots tell all that is needed, so a damaged step does not hide the others.
A run of one process labels them `step 1200`. With several ranks the label also names the rank and
the save: two jobs may each have saved step 1200 on some ranks, and those halves do not fit.
The save with which a run goes back says so. It outlasts the steps that it gives up, since a region
overwrites its oldest snapshots first.
"""

from __future__ import annotations

import re
import warnings
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

# The most slots that a region can have.
MAX_SLOTS = 64
# Two milestones are at least this fraction of the run apart.
_MILESTONE_EVERY = 8

NAN = "NaN in "
"""Marks a place that holds NaN, and not only infinities."""
MINOR = "minor: "
"""Marks a scalar or a numpy array that is not finite, which may only mean "no value"."""

_GONE_BACK = ", gone back"
# Stands for the token in a late rank's part of a step that rank 0 has saved without one.
_LATE = "late"
_LABEL = re.compile(rf"step (-?\d+)({_GONE_BACK})?(?:, rank (\d+) of (\d+), save (\d+)-(\w+))?")
_RANK_REGION = re.compile(r"(.+)\+rank\d+")


class Save(NamedTuple):
    """One call of `Run.save`. It is the same on all ranks."""

    step: int
    follows: int = 0
    """How many saves all ranks had committed before it."""
    token: str = ""
    goes_back: bool = False
    """Whether it gives up the higher steps. A counter that merely begins again does not."""


class Kept(NamedTuple):
    """What one rank keeps of a save."""

    save: Save
    rank: int
    ranks: int
    sequence: int
    pinned: bool


class Options(NamedTuple):
    """How many steps a run has room for."""

    keep: int = 2
    older: int = 2
    pins: int = 0

    def slots(self, pinned: int) -> int:
        """Return the slots that it needs. One takes the next save."""
        return self.keep + self.older + max(self.pins, pinned) + 1


class Soundness(NamedTuple):
    """What the NaN and infinities of a state mean for it as a milestone."""

    is_doubtful: bool
    """Whether some in scalars or numpy arrays are new."""
    normal: list[str]
    """The places where they do not count from now on, such as masks."""


class Marks(NamedTuple):
    """What a run has found out about the steps that may stay as older ones."""

    milestones: list[int]
    doubtful: list[int]
    infinite: list[str] | None
    """The places where NaN or infinities are normal."""

    def up_to(self, step: int) -> Marks:
        """Return what holds after the run has gone back to a step."""
        return self._replace(milestones=[at for at in self.milestones if at <= step])


class Plan(NamedTuple):
    """One rank's part in a save."""

    save: Save
    pin: bool
    listed: list[Kept]
    """All that the rank's region has."""
    kept: list[Kept]
    """The steps that count."""
    pinned: set[int]
    """Those of them that are pinned."""
    older: list[int]
    """Those that stay as older steps."""
    marks: Marks
    """What the new step records."""
    not_finite: set[str]
    spare_slots: int

    @property
    def pinned_after(self) -> set[int]:
        """The steps that are pinned once the save has begun."""
        return self.pinned | ({self.save.step} if self.pin else set())

    @property
    def least_slots(self) -> int:
        """The slots for the pins, the last step that counts, and the new one."""
        return len(self.pinned) + self.pin + 2 + self.spare_slots

    def protected(self, options: Options) -> list[Kept]:
        """Return the steps that the save must not overwrite."""
        # Going back overwrites a step that it gives up, and not the one that it returns to.
        step, goes_back = self.save.step, self.save.goes_back
        staying = [at for at in self.kept[:-1] if at.save.step <= step or not goes_back]
        return protected(staying + self.kept[-1:], self.older, self.pinned, options)


def plan(  # noqa: PLR0913
    save: Save,
    of_ranks: Sequence[list[Kept]],
    rank: int,
    *,
    pinned: set[int],
    pin: bool,
    marks: Marks,
    options: Options,
    not_finite: set[str] | None,
) -> Plan:
    """Plan a save from what all ranks have. `not_finite` is None unless a milestone is due."""
    step, kept = save.step, complete(with_pins(of_ranks, pinned), rank)
    numbers = {at.save.step for at in kept}
    milestones = [at for at in marks.milestones if at in numbers]
    older = best(milestones, marks.doubtful, options.older)
    marks = Marks(milestones, [at for at in marks.doubtful if at in milestones], marks.infinite)
    if not_finite is not None and (sound := judge(not_finite, marks.infinite)):
        # One more than stay, since the new one may fail.
        marks = Marks(
            [*(at for at in older if at != step), step],
            [at for at in marks.doubtful if at != step] + [step] * sound.is_doubtful,
            sound.normal,
        )
    return Plan(
        save._replace(follows=kept[-1].save.follows + 1 if kept else 0),
        pin or step in pinned & numbers,
        of_ranks[rank],
        kept,
        pinned & numbers,
        older,
        marks,
        not_finite or set(),
        # A rank's newest snapshot may be a save that another rank has missed. It does not count,
        # and yet takes a slot until the next save is committed.
        spare_slots=int(len(of_ranks) > 1),
    )


def label(save: Save, rank: int = 0, ranks: int = 1) -> str:
    """Return the label of a rank's snapshot."""
    step = f"step {save.step}{_GONE_BACK if save.goes_back else ''}"
    if ranks == 1:
        return step
    return f"{step}, rank {rank} of {ranks}, save {save.follows}-{save.token or _LATE}"


def parse(text: str, sequence: int = 0, *, pinned: bool = False) -> Kept | None:
    """Return what a label says, or None if it is not that of a step."""
    found = _LABEL.fullmatch(text)
    if found is None:
        return None
    step, gone_back, rank, ranks, follows, token = found.groups()
    token = "" if token in (None, _LATE) else token
    save = Save(int(step), int(follows or 0), token, bool(gone_back))
    return Kept(save, int(rank or 0), int(ranks or 1), sequence, pinned)


def region_of(name: str, rank: int) -> str:
    """Return the name of a rank's region."""
    return f"{name}+rank{rank}" if rank else name


def best_of(name: str) -> str:
    """Return the name of the region in which a Trainer's run keeps its best model."""
    return f"{name}+trainer-best"


def run_of(region: str) -> str:
    """Return the name of the run to which a region would belong."""
    found = _RANK_REGION.fullmatch(region)
    return found[1] if found else region


def with_pins(of_ranks: Sequence[Sequence[Kept]], pinned: Collection[int]) -> list[list[Kept]]:
    """Return the same lists, with just these steps pinned."""
    return [[at._replace(pinned=at.save.step in pinned) for at in listed] for listed in of_ranks]


def complete(of_ranks: Sequence[Sequence[Kept]], rank: int = 0) -> list[Kept]:
    """Return a rank's part of the steps that count, in the order in which they were saved.

    A step counts if all ranks have the same save of it, unless the run has gone back behind it
    since. A step that is pinned on any rank is pinned, and always counts.
    """
    common = set.intersection(*({kept.save for kept in listed} for listed in of_ranks))
    pinned = {kept.save.step for listed in of_ranks for kept in listed if kept.pinned}
    steps: dict[int, Kept] = {}
    lowest: int | None = None
    for kept in reversed(of_ranks[rank]):
        step = kept.save.step
        if kept.save not in common:
            continue
        if lowest is None or step <= lowest or step in pinned:
            steps.setdefault(step, kept._replace(pinned=step in pinned))
        if kept.save.goes_back:
            lowest = step if lowest is None else min(step, lowest)
    return list(reversed(steps.values()))


def have_caught_up(of_ranks: Sequence[Sequence[Kept]]) -> bool:
    """Tell whether all ranks have their part of the last step that rank 0 has saved."""
    last = of_ranks[0][-1].save
    return all(any(kept.save == last for kept in listed) for listed in of_ranks)


def is_milestone(step: int, milestones: Sequence[int], options: Options) -> bool:
    """Tell whether a step is far enough from the last milestone to become the next one."""
    distance = max(options.keep + 1, step // _MILESTONE_EVERY)
    return options.older > 0 and (not milestones or abs(step - milestones[-1]) >= distance)


def judge(not_finite: set[str], normal: Collection[str] | None) -> Soundness | None:
    """Return None if a tensor has diverged. What the first state holds is normal."""
    normal = not_finite if normal is None else set(normal)
    new = not_finite - normal
    if not all(place.startswith(MINOR) for place in new):
        return None
    # What has got its first value is watched from then on. Only a mask may come and go.
    staying = (at for at in normal if at in not_finite or not at.startswith((MINOR, NAN)))
    return Soundness(bool(new), sorted(staying))


def warn_if_diverged(name: str, not_finite: set[str], normal: Collection[str] | None) -> None:
    """Say why `judge` lets no step become an older one. It cannot tell a new mask from a fault."""
    if judge(not_finite, normal) is None:
        place = min(at for at in not_finite - set(normal or ()) if not at.startswith(MINOR))
        message = (
            f"{name} keeps no further older steps while it has "
            f"{place if place.startswith(NAN) else f'infinities in {place}'}: if the training has "
            "diverged, go back to an older step; for a mask, use `torch.finfo(dtype).min`"
        )
        warnings.warn(message, stacklevel=2)


def best(milestones: Sequence[int], doubtful: Collection[int], count: int) -> list[int]:
    """Return so many milestones, in their order: the last one without doubt, and the newest.

    A doubt may be harmless and last for good, as one NaN in a list of losses does. So it holds
    back only one of the older steps.
    """
    sound = [at for at in milestones if at not in doubtful][-1:]
    chosen = [*sound, *(at for at in reversed(milestones) if at not in sound)][:count]
    return [at for at in milestones if at in chosen]


def protected(
    steps: Sequence[Kept], milestones: Sequence[int], pinned: Collection[int], options: Options
) -> list[Kept]:
    """Return the steps that the next save must not overwrite."""
    numbers = [kept.save.step for kept in steps]
    older = [step for step in milestones if step in numbers][::-1][: options.older]
    needed = {*numbers[-options.keep :], *older, *pinned}
    return [kept for kept in steps if kept.save.step in needed]


def most_needed(steps: Sequence[Kept], pinned: Collection[int], count: int) -> list[Kept]:
    """Return so many of these steps: the pinned ones, and then the newest."""
    return sorted(steps, key=lambda kept: (kept.save.step in pinned, kept.sequence))[-count:]
