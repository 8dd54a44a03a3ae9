"""The region of published weights: a snapshot of all, and an update for each change since."""

from __future__ import annotations

from typing import Any

import torch

import outlive
from outlive import _contents, _room
from outlive._state import _image, _memory

LABEL = "outlive.weights"
SLOTS = 2
# Room for changes beside that for two whole states.
_SPARE = 1 << 20
# The sizes of a region and of its slots are rounded by less than this.
_ROUNDING_BYTES = 32 << 10


def room(size: int) -> int:
    """Return the room for the changes of weights of this size."""
    return 2 * size + _SPARE


def is_published(
    session: outlive.Session, reader: outlive.Reader, name: str, snapshot: outlive.SnapshotInfo
) -> bool:
    """Tell whether a publisher has saved a snapshot, without loading it."""
    if snapshot.label:
        return snapshot.label == LABEL
    # Earlier builds set no label. Their room for changes differs from that of a saved state.
    info = session.describe(name)
    spare = info.size - info.slots * info.max_snapshot
    if info.slots != SLOTS or spare + _ROUNDING_BYTES < room(snapshot.bytes):
        return False
    if abs(spare - _room.NOTES_BYTES) > _ROUNDING_BYTES:
        return _is_flat(reader, snapshot)
    # At one size of the weights, the two are the same.
    return spare - _ROUNDING_BYTES < room(snapshot.bytes) and has_changes(reader.load())


def has_changes(state: outlive.State) -> bool:
    """Tell whether changes of weights follow the snapshot, and not the notes of a run."""
    if not state.updates:
        return False
    first = memoryview(state.updates[0])
    try:
        _image.contents(lambda end: bytes(first[:end]), len(first))
    except ValueError:
        return False
    return True


def refuse_others(session: outlive.Session, name: str) -> None:
    """Raise unless the region is empty, or holds published weights."""
    reader = session.read(name)
    _contents.refuse_unless_plain(reader, name)
    newest = reader.snapshot()
    if newest and not (is_published(session, reader, name, newest) or has_changes(reader.load())):
        raise _contents.foreign(name, "published weights")


def latest(state: outlive.State) -> Any:  # noqa: ANN401
    """Return the weights with all changes that follow them."""
    weights = _image.decode(state.snapshot, own=True)
    for update in state.updates:
        for name, change in _image.decode(update).items():
            apply(change, weights[name])
    return weights


def apply(change: Any, weight: torch.Tensor) -> None:  # noqa: ANN401
    """Give a weight what was published for it: all values, or distances and values."""
    with torch.inference_mode(weight.is_inference()), torch.no_grad():
        if isinstance(change, torch.Tensor):
            weight.copy_(change)
            return
        distances, values = change
        places = distances.to(weight.device, torch.int64).cumsum(0)
        values = values.to(weight.device, weight.dtype)
        if weight.dtype != torch.complex128 and not weight.is_conj() and not weight.is_neg():
            weight, values = _memory.bits(weight), _memory.bits(values)
        if weight.is_contiguous():
            weight.view(-1)[places] = values
        else:
            weight[torch.unravel_index(places, weight.shape)] = values


def _is_flat(reader: outlive.Reader, snapshot: outlive.SnapshotInfo) -> bool:
    try:
        state = _contents.outline(reader, snapshot)
    except ValueError:
        return False
    return isinstance(state, dict) and all(value is None for value in state.values())
