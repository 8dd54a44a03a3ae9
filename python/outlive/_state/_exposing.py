"""Shows the memory of tensors on this host as buffers, and keeps it alive for those."""

from __future__ import annotations

import weakref
from typing import Any

import numpy as np
import torch

from outlive._outlive import Memory


class _Taken:
    """Memory that was taken from its storage."""

    owner: object


# By address and length.
_taken: weakref.WeakValueDictionary[tuple[int, int], _Taken] = weakref.WeakValueDictionary()


def borrow_bytes(tensor: torch.Tensor) -> Memory:
    """View the bytes of a flat tensor that is not empty, while its user waits."""
    storage, address, length = tensor.untyped_storage(), tensor.data_ptr(), tensor.nbytes
    begin = storage.data_ptr()
    if not begin or address + length > begin + storage.nbytes():
        message = "the memory of a tensor was freed: gather or allocate it first"
        raise RuntimeError(message)
    return Memory(address, length, storage)


def can_own(tensor: torch.Tensor) -> bool:
    """Tell whether `own_bytes` can view a tensor."""
    storage = tensor.untyped_storage()
    # Older versions of torch cannot swap, and a shared storage would forget that it is shared.
    return hasattr(storage, "_swap_data_ptr_") and not storage.is_shared()


def own_bytes(tensor: torch.Tensor) -> Any:  # noqa: ANN401
    """View a flat tensor's bytes, whatever happens to its storage later.

    `share_memory_` frees a storage's memory, whoever refers to the storage. So the memory gets an
    owner of its own, to which the storage only refers. It does not move, so other views stay true.
    """
    storage: Any = tensor.untyped_storage()
    key = storage.data_ptr(), storage.nbytes()
    whole = _taken.get(key)
    # A storage that can be resized still owns its memory: the one that was taken was an alias.
    if whole is None or storage.resizable():
        whole = _Taken()
        array = np.asarray(memoryview(Memory(*key, whole)))
        whole.owner = other = torch.from_numpy(array).untyped_storage()
        storage._swap_data_ptr_(other)
        _taken[key] = whole
    return np.asarray(memoryview(Memory(tensor.data_ptr(), tensor.nbytes, whole)))
