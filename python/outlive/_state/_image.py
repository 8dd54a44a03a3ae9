"""States of torch as images in the safetensors layout, without pickle.

Tensors lie in the image as safetensors wants them, so other tools open it. Everything else is JSON
in its metadata. `docs/internals/media-format.md` describes both versions of that.
"""

from __future__ import annotations

import base64
import collections
import functools
import json
import math
import struct
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

import torch

from outlive._state import _collector, _memory
from outlive._state._memory import DTYPE_NAMES, DTYPES, SMALL_BYTES, Entry, Node, Stored, raw
from outlive._state._packing import Packer
from outlive._state._shards import Shard
from outlive._state._unpacking import Unpacker

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

__all__ = [
    "DTYPES",
    "DTYPE_NAMES",
    "Contents",
    "Parts",
    "Place",
    "Plan",
    "Shard",
    "Stored",
    "check",
    "contents",
    "decode",
    "encode",
    "is_same",
    "measure",
    "meshes",
    "outline",
    "plan",
    "raw",
    "recorded_devices",
    "size",
    "unnamed_weights",
]

_TREE = "outlive.tree"
_STATE = "outlive.state"
_MODULES = "outlive.modules"
_DEVICES = "outlive.devices"
_VERSION = 2
# Builds that know only version 1 look this name up among the tensors, and fail with it.
_REFUSAL = json.dumps({"#": "this state has a newer format: upgrade outlive to load it"})
# Where the tensors begin.
_ALIGNMENT = 64

Parts = list[Any]
"""Buffers that make up an image, one behind the other."""


class Plan(NamedTuple):
    """An image whose tensors were not read yet."""

    header: bytes
    entries: list[Entry]


class Contents(NamedTuple):
    """What the header of an image says."""

    entries: dict[str, Stored]
    storages: list[Node]
    tree: Node
    modules: str | None
    """See `plan`."""
    devices: dict[str, list[str]]
    """The entries that were not on the host, by their devices."""

    def unpacker(
        self, load: Callable[[str], torch.Tensor], meshes: Sequence[Any] | None = None
    ) -> Unpacker:
        """Return what makes values of the tree's nodes. `load` returns an entry by its name."""
        return Unpacker(_memory.Storages(self.storages, load), meshes)


Place = Callable[[Contents], dict[str, torch.device]]
"""Chooses the devices of the entries that a load does not leave on the host."""


@_collector.paused()
def check(state: object) -> None:
    """Raise a `TypeError` that names what an image cannot keep. Reads no dense tensor."""
    Packer(state)


def measure(state: object, modules: object = None) -> int:
    """Return the bytes of a state's image. Reads no dense tensor."""
    header, entries = plan(state, modules)
    return len(header) + sum(entry.nbytes for entry in entries)


def meshes(state: object) -> list[Any]:
    """Return the device meshes of the `DTensor`s in a state."""
    return Packer(state).meshes


@_collector.paused()
def plan(
    state: object,
    modules: object = None,
    *,
    every_name: bool = False,
    devices: Mapping[str, list[str]] | bool = False,
) -> Plan:
    """Lay out the image of a state.

    `modules` is the `_metadata` of a dict of weights. It goes beside the tree, so that followers
    which know only version 1 can read the weights.

    With `every_name`, a weight that lies within another gets an entry all the same. Only other
    tools use it: the tree does not name it, so a load ties the weights again.

    With `devices`, it records where the entries are, or else what that mapping says.
    """
    packed = Packer(state)
    for name, weight in _weights(state) if every_name else ():
        packed.memory.add_alias(weight, name)
    # Transformers and accelerate refuse metadata that does not name the framework.
    metadata = {"format": "pt"}
    if modules is not None:
        metadata[_MODULES] = base64.b64encode(b"".join(encode(modules))).decode()
    if places := _devices_of(packed.memory.entries) if devices is True else devices:
        metadata[_DEVICES] = _dumps(places)
    if packed.version == 1:
        metadata[_TREE] = _dumps(packed.tree)
    else:
        described = {"version": _VERSION, "storages": packed.memory.storages, "tree": packed.tree}
        metadata |= {_TREE: _REFUSAL, _STATE: _dumps(described)}
    # Large elements first, so that each tensor lies at a multiple of its element's size.
    entries = sorted(packed.memory.entries, key=lambda entry: -entry.dtype.itemsize)
    table = _table(tuple(entry[:4] for entry in entries))
    text = f'{{"__metadata__":{_dumps(metadata)}{table}}}'.encode()
    text += b" " * (-(len(text) + 8) % _ALIGNMENT)
    return Plan(struct.pack("<Q", len(text)) + text, entries)


def encode(state: object, modules: object = None, *, every_name: bool = False) -> Parts:
    """Make an image of a state, from the memory of its large tensors. `_staging` copies them."""
    header, entries = plan(state, modules, every_name=every_name)
    parts = [header]
    for entry in entries:
        data = entry.data
        if isinstance(data, torch.Tensor):
            data = bytes(raw(data)) if entry.nbytes < SMALL_BYTES else raw(data)
        parts.append(data)
    return parts


@_collector.paused()
def decode(
    image: Any,  # noqa: ANN401
    *,
    own: bool = False,
    meshes: Sequence[Any] | None = None,
    place: Place | None = None,
) -> Any:  # noqa: ANN401
    """Return the state in an image. Large tensors use the image's memory, unless `own`.

    A `DTensor` comes back on the one of `meshes` that it was saved from; without them as a `Shard`.
    """
    view = memoryview(image)
    found = contents(lambda end: bytes(view[:end]), len(view))
    devices = place(found) if place else {}

    def load(name: str) -> torch.Tensor:
        tensor = on_host(name)
        return tensor.to(devices[name]) if name in devices else tensor

    def on_host(name: str) -> torch.Tensor:
        offset, dtype, shape = found.entries[name]
        length = math.prod(shape) * dtype.itemsize
        if not length:
            return torch.empty(shape, dtype=dtype, device="cpu")
        memory = torch.frombuffer(image, dtype=torch.uint8, offset=offset, count=length)
        # A caller that keeps a small tensor would keep the whole image.
        if (own and name not in devices) or length < SMALL_BYTES:
            tensor = torch.empty(shape, dtype=dtype, device="cpu")
            tensor.view(-1).view(torch.uint8).copy_(memory)
            return tensor
        return memory.view(dtype).view(shape).detach()

    state: Any = found.unpacker(load, meshes).unpack(found.tree)
    if found.modules:
        state = collections.OrderedDict(state)
        vars(state)["_metadata"] = decode(bytearray(base64.b64decode(found.modules)))
    return state


def recorded_devices(image: Any) -> dict[str, list[str]]:  # noqa: ANN401
    """Return the devices that an image has recorded."""
    view = memoryview(image)
    return contents(lambda end: bytes(view[:end]), len(view)).devices


def contents(first: Callable[[int], bytes], length: int) -> Contents:
    """Read the header of an image of this length. `first` returns so many bytes from its start."""
    begin = 8 + int.from_bytes(first(min(8, length)), "little")
    text = first(begin)[8:] if begin <= length else b""
    if not text.startswith(b"{"):
        message = "the snapshot is no state of torch: read its bytes with `Session.load`"
        raise ValueError(message)
    header = json.loads(text)
    metadata = header.pop("__metadata__", None) or {}
    entries = {name: _stored(name, entry, begin, length) for name, entry in header.items()}
    beside = metadata.get(_MODULES), json.loads(metadata.get(_DEVICES, "{}"))
    if _STATE in metadata:
        described = json.loads(metadata[_STATE])
        if described["version"] != _VERSION:
            message = f"the state has format {described['version']}: upgrade outlive to load it"
            raise ValueError(message)
        return Contents(entries, described["storages"], described["tree"], *beside)
    if _TREE in metadata:
        return Contents(entries, [], json.loads(metadata[_TREE]), *beside)
    return Contents(entries, [], {"d": [[name, {"#": name}] for name in entries]}, None, {})


@_collector.paused()
def outline(first: Callable[[int], bytes], length: int, tensor: Callable[[Stored], object]) -> Any:  # noqa: ANN401
    """Return an image's containers as plain ones, with what `tensor` makes of each entry.

    Values that need more than that, such as views and arrays, are None. No class is needed.
    """
    found = contents(first, length)

    def plain(node: Node) -> object:
        match node:
            case {"#": name}:
                return tensor(found.entries[name])
            case {"d": pairs}:
                return {plain(key): plain(item) for key, item in pairs}
            case {"t": items}:
                return tuple(map(plain, items))
            case {"shared": [_, inner]} | {"object": [_, inner, *_]} | {"restored": [_, inner, *_]}:
                return plain(inner)
            case list():
                return [plain(item) for item in node]
        return None if isinstance(node, dict) else node

    return plain(found.tree)


def is_same(one: object, other: object) -> bool:
    """Tell whether two values have the same image."""
    return b"".join(encode(one)) == b"".join(encode(other))


def size(parts: Parts) -> int:
    """Bytes of an image."""
    return sum(memoryview(part).nbytes for part in parts)


def unnamed_weights(state: object, parts: Parts) -> list[str]:
    """Return the weights of a `state_dict()` that have no entry of their name in its image."""
    entries = json.loads(parts[0][8:])
    return [name for name in _own_weights(state) if name not in entries]


def _devices_of(entries: list[Entry]) -> dict[str, list[str]]:
    found: dict[torch.device, list[str]] = {}
    for entry in entries:
        if isinstance(entry.data, torch.Tensor) and not entry.data.is_cpu:
            found.setdefault(entry.data.device, []).append(entry.name)
    return {str(device): names for device, names in found.items()}


def _own_weights(state: object) -> dict[str, torch.Tensor]:
    """Return the tensors of a `state_dict()`, and none of anything else."""
    if not isinstance(state, dict):
        return {}
    found = {key: it for key, it in state.items() if isinstance(key, str) and torch.is_tensor(it)}
    return found if len(found) == len(state) or hasattr(state, "_metadata") else {}


def _weights(state: object, prefix: str = "") -> Iterator[tuple[str, torch.Tensor]]:
    """Yield the tensors of each `state_dict()` in nested dictionaries, with their paths."""
    yield from ((prefix + key, weight) for key, weight in _own_weights(state).items())
    for key, item in state.items() if isinstance(state, dict) else ():
        if isinstance(item, dict):
            yield from _weights(item, f"{prefix}{key}.")


@functools.lru_cache(maxsize=4)
def _table(entries: tuple[tuple[str, torch.dtype, tuple[int, ...], int], ...]) -> str:
    """Return the header's members that follow the metadata. Each step of a run has the same."""
    table, at = {}, 0
    for name, dtype, shape, nbytes in entries:
        offsets = [at, at + nbytes]
        table[name] = {"dtype": DTYPE_NAMES[dtype], "shape": shape, "data_offsets": offsets}
        at += nbytes
    return f",{_dumps(table)[1:-1]}" if table else ""


def _stored(name: str, entry: Node, begin: int, length: int) -> Stored:
    if entry["dtype"] not in DTYPES:
        message = f"{name} has the dtype {entry['dtype']}: upgrade torch or outlive to load it"
        raise ValueError(message)
    dtype, shape = DTYPES[entry["dtype"]], tuple(entry["shape"])
    start, end = entry["data_offsets"]
    if start < 0 or end - start != math.prod(shape) * dtype.itemsize or begin + end > length:
        message = f"the snapshot is no complete state of torch: it lacks bytes of {name}"
        raise ValueError(message)
    return Stored(begin + start, dtype, shape)


def _dumps(node: Node) -> str:
    return json.dumps(node, separators=(",", ":"), default=Packer.resolve, check_circular=False)
