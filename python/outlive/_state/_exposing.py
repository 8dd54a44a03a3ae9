"""Shows the memory of tensors on this host as arrays, and keeps it alive for those."""

from __future__ import annotations

import weakref
from typing import Any

import numpy as np
import torch


class _Bytes:
    """Memory as numpy takes it. Its arrays keep this object, and so the memory's owner."""

    def __init__(self, address: int, length: int, owner: object) -> None:
        self.owner = owner
        self.__array_interface__ = {
            "version": 3,
            "data": (address, False),
            "shape": (length,),
            "typestr": "|u1",
        }


# The memories that were taken from their storages, by address and length.
_taken: weakref.WeakValueDictionary[tuple[int, int], _Bytes] = weakref.WeakValueDictionary()


def briefly(tensor: torch.Tensor) -> Any:  # noqa: ANN401
    """View a flat tensor's bytes while its user waits. `numpy()` would forbid `resize_` forever."""
    storage = tensor.untyped_storage()
    end = tensor.storage_offset() * tensor.element_size() + tensor.nbytes
    if not storage.data_ptr() or end > storage.nbytes():
        message = "the memory of a tensor was freed: gather or allocate it first"
        raise RuntimeError(message)
    return np.asarray(_Bytes(tensor.data_ptr(), tensor.nbytes, storage))


def can_last(tensor: torch.Tensor) -> bool:
    """Tell whether `lasting` can view a tensor."""
    storage = tensor.untyped_storage()
    # Older versions of torch cannot swap, and a shared storage would forget that it is shared.
    return hasattr(storage, "_swap_data_ptr_") and not storage.is_shared()


def lasting(tensor: torch.Tensor) -> Any:  # noqa: ANN401
    """View a flat tensor's bytes, whatever happens to its storage later.

    `share_memory_` frees a storage's memory, whoever refers to the storage. So the memory gets an
    owner of its own, to which the storage only refers. It does not move, so other views stay true.
    """
    storage: Any = tensor.untyped_storage()
    key = storage.data_ptr(), storage.nbytes()
    whole = _taken.get(key)
    # A storage that can be resized still owns its memory: the one that was taken was an alias.
    if whole is None or storage.resizable():
        whole = _Bytes(*key, None)
        whole.owner = other = torch.from_numpy(np.asarray(whole)).untyped_storage()
        storage._swap_data_ptr_(other)
        _taken[key] = whole
    return np.asarray(_Bytes(tensor.data_ptr(), tensor.nbytes, whole))
