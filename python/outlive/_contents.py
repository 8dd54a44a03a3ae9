"""Finds the states and steps of torch in a region, and refuses other plain checkpoints."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import outlive
from outlive import _room, _steps
from outlive._state import _filling, _image

if TYPE_CHECKING:
    from collections.abc import Iterable

# How often to look again when a running job overwrites the snapshot that is being read.
ATTEMPTS = 16
RUN = "training_run"
"""The content that a run declares."""
# What each owner adds to the journal when it opens a region. An update is longer.
_MARK_BYTES = 112


def outline(reader: outlive.Reader, snapshot: outlive.SnapshotInfo) -> Any:  # noqa: ANN401
    """Return the state in a snapshot without its tensors. `ValueError` if it is no torch image."""
    return _image.outline(
        lambda end: _filling.read(reader, snapshot.sequence, 0, end), snapshot.bytes, lambda _: None
    )


def run_state(reader: outlive.Reader, snapshot: outlive.SnapshotInfo) -> dict[str, Any] | None:
    """Return `outline` if the snapshot holds what a run saves, else None."""
    try:
        state = outline(reader, snapshot)
    except ValueError:
        return None
    is_run = isinstance(state, dict) and state.keys() >= {"step", "parts", "random"}
    return state if is_run else None


def compare(
    reader: outlive.Reader, snapshot: outlive.SnapshotInfo, key: str, value: object
) -> tuple[bool, bool]:
    """Tell whether a saved dictionary has this value's tensors at `key`, and its plain values."""
    header, *memories = parts = _image.encode({key: value})
    size = _image.size(parts)
    entries = _image.contents(lambda end: header[:end], size).entries
    saved = _filling.contents(reader, snapshot).entries
    has_tensors = all(
        name in saved
        and saved[name][1:] == entry[1:]
        and _filling.read(reader, snapshot.sequence, saved[name].offset, len(data)) == data
        for (name, entry), data in zip(entries.items(), map(bytes, memories), strict=True)
    )
    plain = _image.outline(lambda end: header[:end], size, lambda _: None)
    return has_tensors, plain[key] == outline(reader, snapshot)[key]


def holds_run(reader: outlive.Reader) -> bool:
    """Tell whether the region belongs to a run."""
    return reader.content() == RUN


def steps_in(snapshots: Iterable[outlive.SnapshotInfo]) -> list[_steps.Kept]:
    """Return those that are labelled as steps."""
    found = (_steps.parse(at.label, at.sequence, pinned=at.pinned) for at in snapshots)
    return [kept for kept in found if kept is not None]


def kept_by(session: outlive.Session, name: str, rank: int) -> list[_steps.Kept]:
    """Return the steps in the region of one rank of a run."""
    region = _steps.region_of(name, rank)
    return steps_in(_room.read(session, region, lambda reader: reader.snapshots()))


def complete(session: outlive.Session, name: str) -> list[_steps.Kept]:
    """Return the steps of a run that count, as rank 0 keeps them."""
    try:
        first = kept_by(session, name, 0)
        others = range(1, first[-1].ranks if first else 1)
        of_ranks = [first, *(kept_by(session, name, rank) for rank in others)]
    except outlive.NotFound:
        return []
    return _steps.complete(of_ranks)


def refuse_reserved(name: str) -> None:
    """Raise for a name that the region of a rank could have."""
    if _steps.run_of(name) != name:
        message = f"names such as {name} belong to the ranks of a run: choose another name"
        raise outlive.Invalid(message)


def refuse_unless_plain(reader: outlive.Reader, name: str) -> None:
    """Raise unless the region is empty, or holds what `outlive.torch.save` has saved."""
    if holds_run(reader):
        message = (
            f"region {name} holds a run, whose steps this would overwrite: choose another name, "
            f"or call outlive.torch.delete({name!r})"
        )
        raise outlive.Exists(message)
    newest = reader.snapshot()
    if newest is None:
        is_foreign = bool(reader.load().updates)
    else:
        try:
            outline(reader, newest)
            is_foreign = False
        except ValueError:
            is_foreign = True
    if is_foreign:
        raise foreign(name, "a state of torch")


def refuse_updates(region: outlive.Region) -> None:
    """Raise if updates follow the state, as those of published weights do."""
    # Only a journal with more than this owner's mark is worth the load.
    if region.journal[0] > _MARK_BYTES and region.load().updates:
        raise foreign(region.name, "a state of torch")


def foreign(name: str, wanted: str) -> outlive.Exists:
    """Return the error for a region that holds something else."""
    return outlive.Exists(
        f"region {name} holds something else than {wanted}: choose another name, or delete it"
    )


def find(
    session: outlive.Session,
    reader: outlive.Reader,
    name: str,
    wanted: tuple[int | None, str | None, int | None],
) -> outlive.SnapshotInfo:
    """Return the snapshot with the wanted sequence, label or step, or else the newest."""
    sequence, label, step = wanted
    if sum(given is not None for given in wanted) > 1:
        message = "name a sequence, a label or a step, not several"
        raise TypeError(message)
    if label and (named := _steps.parse(label)) and named.ranks == 1 and holds_run(reader):
        # A label may also be that of a step which the run has abandoned.
        step = named.save.step
    if step is not None:
        kept = {at.save.step: at.sequence for at in complete(session, name)}
        if step not in kept:
            listed = ", ".join(f"step {number}" for number in kept) or "none"
            message = f"run {name} does not keep step {step}; it keeps {listed}"
            raise outlive.NotFound(message)
        sequence = kept[step]
    if sequence is None:
        found = reader.snapshot(label=label)
    else:
        found = next((at for at in reader.snapshots() if at.sequence == sequence), None)
    if found is None:
        message = f"region {name} has no such state; it keeps {reader.snapshots()}"
        raise outlive.NotFound(message)
    return found
