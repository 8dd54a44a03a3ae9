"""The part of `Heap` that knows numpy."""

from __future__ import annotations

import hashlib
import json
import math
from typing import TYPE_CHECKING, Any

import numpy as np

if TYPE_CHECKING:
    from collections.abc import Sequence

    from numpy.typing import ArrayLike, DTypeLike, NDArray


class Form:
    """The shape and dtype of an array."""

    def __init__(self, shape: int | Sequence[int], dtype: DTypeLike) -> None:
        self._shape, self._dtype = np.broadcast_shapes(shape), np.dtype(dtype)
        # As numpy does. `descr` would show only the size of such a dtype.
        while self._dtype.subdtype is not None:
            self._shape, self._dtype = self._shape + self._dtype.shape, self._dtype.subdtype[0]
        if self._dtype.hasobject or not self._dtype.itemsize:
            message = (
                f"a heap cannot hold {self._dtype}: use a dtype of a fixed size, without objects"
            )
            raise TypeError(message)
        self.bytes = math.prod(self._shape) * self._dtype.itemsize
        # Heaps store this, so it must stay the same in later releases.
        described = json.dumps([self._shape, self._dtype.descr]).encode()
        self.fingerprint = int.from_bytes(hashlib.sha256(described).digest()[:8], "little")

    def view(self, root: ArrayLike) -> NDArray[Any]:
        """Return an array that shares the bytes of `root`."""
        return np.ndarray(self._shape, self._dtype, np.asarray(root).data)


def span(array: NDArray[Any]) -> tuple[int, int]:
    """Return the lowest address of an array's elements, and the bytes to the end of the highest."""
    start = array.__array_interface__["data"][0]
    if array.size == 0:
        return start, 0
    reaches = [(count - 1) * step for count, step in zip(array.shape, array.strides, strict=True)]
    return start + sum(min(reach, 0) for reach in reaches), sum(map(abs, reaches)) + array.itemsize
