"""Loads tensors of a snapshot into tensors that exist."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import torch

import outlive
from outlive import _image
from outlive._image import Stored

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


def fill_state(reader: outlive.Reader, snapshot: outlive.SnapshotInfo, state: object) -> None:
    """Give each tensor of a state the values at the same place in an image."""
    saved = _image.outline(
        lambda end: read(reader, snapshot.sequence, 0, end), snapshot.bytes, lambda stored: stored
    )
    # All are compared before the first one changes.
    pairs = list(_pairs(state, saved, "state"))
    if not pairs:
        message = f"this {type(state).__name__} has no tensors: pass a model's `state_dict()`"
        raise TypeError(message)
    fill(reader, snapshot.sequence, pairs)


def fill(
    reader: outlive.Reader, sequence: int, pairs: Iterable[tuple[Stored, torch.Tensor]]
) -> None:
    """Load tensors: straight into their memory where that has the saved layout, else one by one."""
    direct, staged, end = [], [], 0
    for stored, tensor in sorted(pairs, key=lambda pair: pair[1].data_ptr()):
        is_plain = type(tensor) is torch.Tensor and tensor.is_cpu and tensor.is_contiguous()
        # Tied weights share their memory.
        if is_plain and tensor.dtype == stored.dtype and tensor.data_ptr() >= end:
            direct.append((stored.offset, _image.raw(tensor)))
            end = tensor.data_ptr() + tensor.nbytes
        else:
            staged.append((stored, tensor))
    reader.load_into(sequence, *direct)
    for stored, tensor in staged:
        tensor.copy_(read_tensor(reader, sequence, stored))


def read_tensor(reader: outlive.Reader, sequence: int, stored: Stored) -> torch.Tensor:
    """Load one tensor into new memory."""
    tensor = torch.empty(stored.shape, dtype=stored.dtype, device="cpu")
    reader.load_into(sequence, (stored.offset, _image.raw(tensor)))
    return tensor


def read(reader: outlive.Reader, sequence: int, offset: int, length: int) -> bytes:
    """Load a range of a snapshot."""
    found = bytearray(length)
    reader.load_into(sequence, (offset, found))
    return bytes(found)


def _pairs(wanted: object, saved: Any, path: str) -> Iterator[tuple[Stored, torch.Tensor]]:  # noqa: ANN401
    if isinstance(wanted, torch.Tensor):
        if not isinstance(saved, Stored):
            message = f"{path} is not among the saved tensors"
            raise outlive.Invalid(message)
        if wanted.is_meta:
            message = f"{path} has no memory: call the model's `to_empty` first"
            raise outlive.Invalid(message)
        if saved.shape != wanted.shape:
            message = f"{path} has the shape {tuple(wanted.shape)}, and was saved as {saved.shape}"
            raise outlive.Invalid(message)
        yield saved, wanted.detach()
    inner = _items(saved)
    for key, item in _items(wanted).items():
        yield from _pairs(item, inner.get(key), f"{path}[{key!r}]")


def _items(value: object) -> dict[object, object]:
    if isinstance(value, (list, tuple)):
        return dict(enumerate(value))
    return value if isinstance(value, dict) else {}
