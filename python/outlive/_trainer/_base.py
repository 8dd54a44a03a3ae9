"""The frozen weights of a base model, for which a step keeps only checksums.

The program loads the base model itself at every start, and a resume checks that it is the same.
A weight that changes during the training leaves the base, and is saved with every later step.
"""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING, Any

import torch

import outlive
from outlive._state import _image

if TYPE_CHECKING:
    from collections.abc import Collection

# Torch does not count writes through `.data`, which is how adapters are merged. So each save also
# compares about this many elements of each weight. Reading all would take longer than a step.
_SAMPLES = 61


class Base:
    """Leaves weights out of a model's `state_dict()` for as long as they do not change."""

    def __init__(self, weights: dict[str, Any], keys: Collection[str] = ()) -> None:
        """Read the weights with these keys, as far as the model has them."""
        self.checksums = {key: _checksum(weights[key]) for key in keys if key in weights}
        self._probes = {key: _probe(weights[key]) for key in self.checksums}

    def require(self, saved: dict[str, int]) -> None:
        """Refuse a base model whose checksums are not the saved ones."""
        if other := [key for key in saved if saved[key] != self.checksums.get(key)]:
            message = (
                f"the run was saved over another base model: {len(other)} of {len(saved)} frozen "
                f"weights differ, such as {other[0]}. Load the same revision with the same dtype, "
                "and with the same seed if some weights are random. To go on over this base model, "
                "call `outlive.transformers.export`, and begin a new run at that folder"
            )
            raise outlive.Invalid(message)

    def remove_from(self, weights: dict[str, Any], trained: Collection[str]) -> None:
        """Remove the weights that are still frozen and unchanged."""
        self.checksums = {
            key: checksum
            for key, checksum in self.checksums.items()
            if key in weights and key not in trained and self._is_unchanged(key, weights[key])
        }
        for key in self.checksums:
            del weights[key]

    def _is_unchanged(self, key: str, weight: torch.Tensor) -> bool:
        # The probe also differs after a move to another device, or a broadcast of equal values.
        probe = _probe(weight)
        if probe != self._probes[key] and _checksum(weight) != self.checksums[key]:
            return False
        self._probes[key] = probe
        return True


def _checksum(weight: torch.Tensor) -> int:
    checksum = zlib.crc32(f"{weight.dtype} {list(weight.shape)}".encode())
    _header, *parts = _image.encode({"weight": weight})
    for part in parts:
        checksum = zlib.crc32(part, checksum)
    return checksum


def _probe(weight: torch.Tensor) -> tuple[int, int, bytes]:
    """Return what shows a change cheaply: the count of writes, the address, and some elements."""
    writes = 0 if weight.is_inference() else weight._version  # noqa: SLF001
    if type(weight) is not torch.Tensor or weight.layout != torch.strided or weight.is_meta:
        return writes, 0, b""
    samples = weight.reshape(-1)[:: weight.numel() // _SAMPLES + 1]
    return writes, weight.data_ptr(), bytes(_image.raw(samples))
