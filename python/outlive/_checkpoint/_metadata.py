"""The metadata of `torch.distributed.checkpoint` as JSON. Other implementations pickle it."""

from __future__ import annotations

import base64
import json
import pickle
from typing import Any, NamedTuple

import torch
from torch.distributed.checkpoint import metadata as checkpoint

from outlive._checkpoint._manifest import Shard
from outlive._state._image import DTYPES


class Place(NamedTuple):
    """Where an item of a checkpoint lies."""

    shard: Shard
    begin: int
    length: int
    dtype: str | None = None
    """As it was written: a planner may convert a tensor. None for bytes, and in version 1."""
    shape: tuple[int, ...] | None = None


def encode(metadata: checkpoint.Metadata) -> str:
    """Describe a checkpoint whose `storage_data` are places."""
    places: dict[checkpoint.MetadataIndex, Place] = metadata.storage_data
    text = {
        "items": {name: _item(item) for name, item in metadata.state_dict_metadata.items()},
        "planner": _planner(metadata.planner_data),
        "places": [[at.fqn, at.offset, at.index, place] for at, place in places.items()],
    }
    return json.dumps(text)


def decode(note: str) -> checkpoint.Metadata:
    """Return the description of a checkpoint."""
    text = json.loads(note)
    items: dict[str, Any] = {
        name: _item_metadata(item) if item else checkpoint.BytesStorageMetadata()
        for name, item in text["items"].items()
    }
    places = {
        checkpoint.MetadataIndex(name, offset, index): _place(*place)
        for name, offset, index, place in text["places"]
    }
    planner = _planner_data(text["planner"])
    return checkpoint.Metadata(items, planner_data=planner, storage_data=places)


def dtype_name(dtype: torch.dtype) -> str:
    """Return torch's own name of a dtype."""
    return str(dtype).removeprefix("torch.")


def dtype_of(name: str) -> torch.dtype:
    """Return the dtype of this name. Version 1 has the names of safetensors."""
    dtype = DTYPES.get(name) or getattr(torch, name, None)
    if not isinstance(dtype, torch.dtype):
        message = f"the checkpoint has tensors of {name}: use a newer version of torch"
        raise TypeError(message)
    return dtype


def _place(
    shard: list[Any],
    begin: int,
    length: int,
    dtype: str | None = None,
    shape: list[int] | None = None,
) -> Place:
    region, sequence, label = shard
    # Version 1 has a generation in the label's place.
    found = Shard(region, sequence, label if isinstance(label, str) else None)
    return Place(found, begin, length, dtype, None if shape is None else tuple(shape))


def _planner(data: object) -> object:
    """Return the default planner's paths as JSON, and the data of other planners pickled."""
    if data is None:
        return None
    if type(data) is dict and all(
        type(name) is str and type(path) is tuple and all(type(key) in (str, int) for key in path)
        for name, path in data.items()
    ):
        return list(data.items())
    return base64.b64encode(pickle.dumps(data)).decode()


def _planner_data(stored: Any) -> object:  # noqa: ANN401
    if isinstance(stored, str):
        # Torch unpickles the values of the same checkpoint that are no tensors.
        return pickle.loads(base64.b64decode(stored))  # noqa: S301
    return None if stored is None else {name: tuple(path) for name, path in stored}


def _item(item: checkpoint.STORAGE_TYPES) -> dict[str, Any] | None:
    if isinstance(item, checkpoint.BytesStorageMetadata):
        return None
    return {
        "dtype": dtype_name(item.properties.dtype),
        "requires_grad": item.properties.requires_grad,
        "strides": getattr(item.properties, "strides", None),
        "size": item.size,
        "chunks": [[chunk.offsets, chunk.sizes] for chunk in item.chunks],
    }


def _item_metadata(item: dict[str, Any]) -> checkpoint.TensorStorageMetadata:
    properties = checkpoint.TensorProperties(
        dtype=dtype_of(item["dtype"]), requires_grad=item.get("requires_grad", False)
    )
    if hasattr(properties, "strides"):
        strides = item["strides"]
        properties.strides = None if strides is None else tuple(strides)
    chunks = [
        checkpoint.ChunkStorageMetadata(torch.Size(offsets), torch.Size(sizes))
        for offsets, sizes in item["chunks"]
    ]
    return checkpoint.TensorStorageMetadata(properties, torch.Size(item["size"]), chunks)
