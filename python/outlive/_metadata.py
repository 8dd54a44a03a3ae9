"""The metadata of `torch.distributed.checkpoint` as JSON. Other implementations pickle it."""

from __future__ import annotations

import json
from typing import Any, NamedTuple

import torch
from torch.distributed.checkpoint import metadata as checkpoint

from outlive._image import DTYPE_NAMES, DTYPES

_VERSION = 1


class Place(NamedTuple):
    """Where an item of a checkpoint lies."""

    shard: tuple[str, int, int]
    begin: int
    length: int


def encode(metadata: checkpoint.Metadata) -> bytes:
    """Describe a checkpoint whose `storage_data` are places."""
    places: dict[checkpoint.MetadataIndex, Place] = metadata.storage_data
    planner = metadata.planner_data
    text = {
        "version": _VERSION,
        "items": {name: _item(item) for name, item in metadata.state_dict_metadata.items()},
        "planner": list(planner.items()) if isinstance(planner, dict) else None,
        "places": [[at.fqn, at.offset, at.index, place] for at, place in places.items()],
    }
    return json.dumps(text).encode()


def decode(note: bytes) -> checkpoint.Metadata:
    """Return the description of a checkpoint."""
    text = json.loads(note)
    if text["version"] != _VERSION:
        message = f"the checkpoint has version {text['version']}: use a newer build of outlive"
        raise ValueError(message)
    items: dict[str, Any] = {
        name: _item_metadata(item) if item else checkpoint.BytesStorageMetadata()
        for name, item in text["items"].items()
    }
    planner = text["planner"] and {name: tuple(path) for name, path in text["planner"]}
    places = {
        checkpoint.MetadataIndex(name, offset, index): Place(tuple(shard), begin, length)
        for name, offset, index, (shard, begin, length) in text["places"]
    }
    return checkpoint.Metadata(items, planner_data=planner, storage_data=places)


def _item(item: checkpoint.STORAGE_TYPES) -> dict[str, Any] | None:
    if isinstance(item, checkpoint.BytesStorageMetadata):
        return None
    return {
        "dtype": DTYPE_NAMES[item.properties.dtype],
        "strides": getattr(item.properties, "strides", None),
        "size": item.size,
        "chunks": [[chunk.offsets, chunk.sizes] for chunk in item.chunks],
    }


def _item_metadata(item: dict[str, Any]) -> checkpoint.TensorStorageMetadata:
    properties = checkpoint.TensorProperties(dtype=DTYPES[item["dtype"]])
    if hasattr(properties, "strides"):
        properties.strides = item["strides"] and tuple(item["strides"])
    chunks = [
        checkpoint.ChunkStorageMetadata(torch.Size(offsets), torch.Size(sizes))
        for offsets, sizes in item["chunks"]
    ]
    return checkpoint.TensorStorageMetadata(properties, torch.Size(item["size"]), chunks)
