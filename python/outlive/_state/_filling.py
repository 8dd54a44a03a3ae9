"""Loads tensors of a snapshot straight into their memory, without holding the whole image."""

from __future__ import annotations

import collections
import enum
import warnings
import weakref
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, cast

import torch

import outlive
from outlive._state import _collector, _exposing, _image, _memory, _shards, _values
from outlive._state._memory import SMALL_BYTES, Node, Stored

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from outlive._state._unpacking import Unpacker

# Stands for the node of a place that the saved state lacks. None is a value.
_ABSENT: Node = object()
_SEQUENCES = (list, tuple, collections.deque)


@_collector.paused()
def load_state(
    reader: outlive.Reader,
    snapshot: outlive.SnapshotInfo,
    *,
    meshes: Sequence[Any] | None = None,
    place: _image.Place | None = None,
) -> Any:  # noqa: ANN401
    """Return the state in a snapshot, in memory of torch's own. See `_image.decode`."""
    found = contents(reader, snapshot)
    loaded = _read_tensors(reader, snapshot.sequence, list(found.entries.values()))
    tensors = dict(zip(found.entries, loaded, strict=True))
    del loaded
    for name, device in (place(found) if place else {}).items():
        tensors[name] = tensors[name].to(device)
    # Each is asked for once. One that is copied to other strides is then freed.
    return found.unpacker(tensors.pop, meshes).unpack(found.tree)


def load_member(reader: outlive.Reader, snapshot: outlive.SnapshotInfo, path: Sequence[str]) -> Any:  # noqa: ANN401
    """Return the value at a path of keys. The snapshot's other tensors are not transferred."""
    found = contents(reader, snapshot)
    unpacker = found.unpacker(
        lambda name: _read_tensors(reader, snapshot.sequence, [found.entries[name]])[0]
    )
    node = found.tree
    for key in path:
        node = unpacker.members(node)[key]
    return unpacker.unpack(node)


@_collector.paused()
def fill_state(reader: outlive.Reader, snapshot: outlive.SnapshotInfo, state: object) -> None:
    """Give each tensor of a state the values at the same place in an image."""
    _fill_state(reader, snapshot.sequence, contents(reader, snapshot), state)


def fill_from(saved: object, state: object) -> None:
    """As `fill_state`, from a state that is in memory."""
    image = _InMemory(b"".join(_image.encode(saved)))
    found = _image.contents(lambda end: image.data[:end], len(image.data))
    _fill_state(cast("outlive.Reader", image), 0, found, state)


def is_extra_state(key: object) -> bool:
    """Tell whether a `state_dict()` has the result of a `get_extra_state` under this key."""
    return isinstance(key, str) and key.rpartition(".")[2] == "_extra_state"


def module_memories(
    state: object, path: str = "state"
) -> Iterator[tuple[str, weakref.ref[torch.UntypedStorage]]]:
    """Yield the path and the memory of each tensor that a module's `state_dict()` has given."""
    for key, item in members(state).items():
        if type(item) is torch.Tensor and item.numel() and hasattr(state, "_metadata"):
            yield f"{path}[{key!r}]", weakref.ref(item.untyped_storage())
        else:
            yield from module_memories(item, f"{path}[{key!r}]")


class _InMemory(NamedTuple):
    """An image that is read as a snapshot is."""

    data: bytes

    def load_into(self, _sequence: int, *ranges: tuple[int, Any]) -> None:
        for offset, buffer in ranges:
            target = memoryview(buffer).cast("B")
            target[:] = memoryview(self.data)[offset : offset + len(target)]


def _fill_state(
    reader: outlive.Reader, sequence: int, found: _image.Contents, state: object
) -> None:
    unpacker = found.unpacker(lambda name: read_tensor(reader, sequence, found.entries[name]))
    # All are compared before the first one changes.
    leaves = list(_pairs(unpacker, state, found.tree, "state"))
    pairs = [
        _source(found, unpacker, node, value, path)
        for node, value, path in leaves
        if isinstance(value, torch.Tensor)
    ]
    if not pairs:
        message = f"this {type(state).__name__} has no tensors: pass a model's `state_dict()`"
        raise TypeError(message)
    for node, value, path in leaves:
        if not isinstance(value, torch.Tensor):
            _check_unfilled(unpacker, node, value, path)
    fill(reader, sequence, pairs)


def fill(
    reader: outlive.Reader,
    sequence: int,
    pairs: Iterable[tuple[Stored | torch.Tensor, torch.Tensor]],
) -> None:
    """Load tensors: straight into their memory where that has the saved layout, else one by one.

    Where targets overlap, the later one wins, as in `load_state_dict`.
    """
    pairs = _without_repeats(pairs)
    overlapping = _overlapping([tensor for _, tensor in pairs])
    ranges: dict[int, Any] = {}
    direct = []
    copied: list[tuple[Stored | torch.Tensor, torch.Tensor]] = []
    for at, (source, tensor) in enumerate(pairs):
        # One call cannot load a range twice, as a tied weight for an untied model would need.
        if not isinstance(source, Stored) or source.offset in ranges or not tensor.numel():
            copied.append((source, tensor))
        elif at not in overlapping and _memory.is_flat(tensor) and tensor.dtype == source.dtype:
            ranges[source.offset] = _exposing.borrow_bytes(tensor)
            direct.append(tensor)
        elif tensor.nbytes < SMALL_BYTES:
            values = _empty(source)
            ranges[source.offset] = _exposing.borrow_bytes(values)
            copied.append((values, tensor))
        else:
            copied.append((source, tensor))
    for tensor in direct:
        # Autograd and a save that has borrowed the tensor must notice the change.
        if not tensor.is_inference():
            torch.autograd.graph.increment_version(tensor)
    reader.load_into(sequence, *ranges.items())
    for source, tensor in copied:
        values = read_tensor(reader, sequence, source) if isinstance(source, Stored) else source
        with torch.inference_mode(tensor.is_inference()), torch.no_grad():
            tensor.copy_(values)


def read_tensor(reader: outlive.Reader, sequence: int, stored: Stored) -> torch.Tensor:
    """Load one tensor into new memory."""
    return _read_tensors(reader, sequence, [stored])[0]


def read(reader: outlive.Reader, sequence: int, offset: int, length: int) -> bytes:
    """Load a range of a snapshot."""
    found = bytearray(length)
    reader.load_into(sequence, (offset, found))
    return bytes(found)


def contents(reader: outlive.Reader, snapshot: outlive.SnapshotInfo) -> _image.Contents:
    """Read the header of a snapshot."""
    return _image.contents(lambda end: read(reader, snapshot.sequence, 0, end), snapshot.bytes)


def _read_tensors(
    reader: outlive.Reader, sequence: int, entries: list[Stored]
) -> list[torch.Tensor]:
    tensors = [_empty(stored) for stored in entries]
    pairs = zip(entries, tensors, strict=True)
    if ranges := [(at.offset, _exposing.borrow_bytes(it)) for at, it in pairs if it.numel()]:
        reader.load_into(sequence, *ranges)
    return tensors


def _empty(stored: Stored) -> torch.Tensor:
    return torch.empty(stored.shape, dtype=stored.dtype, device="cpu")


def _pairs(
    unpacker: Unpacker, wanted: object, node: Node, path: str
) -> Iterator[tuple[Node, object, str]]:
    """Yield all that `wanted` holds, each with the node at its place and its path."""
    items = _places(wanted)
    if not items:
        yield node, wanted, path
        return
    saved = unpacker.members(node)
    if "param_groups" in items and (
        unpacker.members(saved.get("state")).keys() - members(items.get("state")).keys()
    ):
        message = (
            f"{path} is of an optimizer that has no tensors for the saved moments yet: use "
            "`load` and `load_state_dict`"
        )
        raise outlive.Invalid(message)
    leaves: list[tuple[Node, object, str]] = []
    for key, item in items.items():
        if is_extra_state(key) and (item is not None or saved.get(key) is not None):
            message = (
                f"{path}[{key!r}] is extra state, which only its module can set: use `load` "
                "and `load_state_dict`"
            )
            raise outlive.Invalid(message)
        leaves += _pairs(unpacker, item, saved.get(key, _ABSENT), f"{path}[{key!r}]")
    yield from leaves
    if further := [key for key in saved if key not in items and key != "_metadata"]:
        if not any(isinstance(value, torch.Tensor) for _, value, _ in leaves):
            # It selects no tensors, so it is a value, such as a list of losses that has grown.
            yield node, wanted, path
        elif hasattr(wanted, "_metadata"):
            message = (
                f"{path} is of a model that lacks {len(further)} of the saved weights, such as "
                f"{further[0]}: if that is meant, pass it as a plain `dict`"
            )
            warnings.warn(message, stacklevel=2)


def _places(value: object) -> Mapping[Any, Any]:
    """Return `members` and a container's attributes. A value that counts as a whole has none."""
    if isinstance(value, (torch.Tensor, enum.Enum, str, bytes, int, float, set, frozenset)):
        return {}
    if not isinstance(value, (dict, *_SEQUENCES)):
        return members(value)
    attributes, slots = _values.attributes(value)
    further = {key: item for key, item in (attributes | slots).items() if key != "_metadata"}
    return {**further, **members(value)}


def _check_unfilled(unpacker: Unpacker, node: Node, value: object, path: str) -> None:
    """Refuse an object that hides tensors, and warn of another value that is not the saved one."""
    if hasattr(value, "state_dict"):
        message = (
            f"{path} is a {type(value).__name__}, and only tensors can be filled: pass its "
            "`state_dict()`, or use `load`"
        )
        raise TypeError(message)
    if not _is_saved(unpacker, node, value):
        message = (
            f"{path} is not the saved value, and stays as it is, since only tensors can be "
            "filled: use `load`, or leave it out"
        )
        warnings.warn(message, stacklevel=2)


def _is_saved(unpacker: Unpacker, node: Node, value: object) -> bool:
    try:
        _image.check(value)
    except TypeError:
        return False
    if node is _ABSENT:
        return False
    saved = unpacker.unpack(node)
    # Equal sets may have different orders, and so different images.
    is_plain = all(isinstance(it, (int, float, set, frozenset)) for it in (saved, value))
    return (is_plain and saved == value) or _image.is_same(saved, value)


def members(value: Any) -> Mapping[Any, Any]:  # noqa: ANN401
    """Return the items of a container, or the attributes of a dataclass."""
    if isinstance(value, _SEQUENCES):
        return dict(enumerate(value))
    if isinstance(value, Mapping):
        return value
    if not _values.is_kept(type(value)):
        return {}
    attributes, slots = _values.attributes(value)
    return attributes | slots


def _source(
    found: _image.Contents, unpacker: Unpacker, node: Node, wanted: torch.Tensor, path: str
) -> tuple[Stored | torch.Tensor, torch.Tensor]:
    """Return where a tensor's values are, and the memory that gets them."""
    node = _unwrapped(node)
    if torch.nn.parameter.is_lazy(wanted) or wanted.is_meta:
        message = f"{path} has no memory: call the model's `to_empty`, or run a lazy one, first"
        raise outlive.Invalid(message)
    if wanted.is_quantized or wanted.layout != torch.strided:
        message = f"{path} cannot be filled in place: use `load` and `load_state_dict`"
        raise outlive.Invalid(message)
    saved_layout = node["shard"][1] if isinstance(node, dict) and "shard" in node else None
    layout = _shards.layout(wanted) if _shards.is_sharded(wanted) else None
    if saved_layout is not None:
        node = _unwrapped(node["shard"][0])
    source = _stored(found, node) or unpacker.unpack(node)
    if not isinstance(source, (Stored, torch.Tensor)):
        message = f"{path} is not among the saved tensors"
        raise outlive.Invalid(message)
    if layout != saved_layout:
        message = f"{path} is sharded as {layout}, and was saved as {saved_layout}"
        raise outlive.Invalid(message)
    if isinstance(source, torch.Tensor):
        if torch.nn.parameter.is_lazy(source) or source.is_meta:
            message = f"{path} was saved without values"
            raise outlive.Invalid(message)
        source = source.dequantize() if source.is_quantized else source.to_dense()
    target = _shards.local(wanted)
    if source.shape != target.shape:
        message = (
            f"{path} has the shape {tuple(target.shape)}, and was saved as {tuple(source.shape)}"
        )
        raise outlive.Invalid(message)
    return source, target


def _unwrapped(node: Node) -> Node:
    match node:
        case {"shared": [_, inner]} | {"tensor": [inner, *_]} | {"wrapper": [inner, *_]}:
            return _unwrapped(inner)
    return node


def _stored(found: _image.Contents, node: Node) -> Stored | None:
    """Return the entry that holds exactly the values of a node, if there is one."""
    match node:
        case {"#": name}:
            return found.entries[name]
        case {"view": [number, dtype, offset, shape, strides, False, False]}:
            for name, *layout in found.storages[number][1]:
                stored = found.entries[name]
                if layout == [offset, shape, strides] and _memory.name_of(stored.dtype) == dtype:
                    return stored
    return None


def _without_repeats(
    pairs: Iterable[tuple[Stored | torch.Tensor, torch.Tensor]],
) -> list[tuple[Stored | torch.Tensor, torch.Tensor]]:
    """Keep the last source of each target, so that tied weights are loaded once."""
    last: dict[object, tuple[Stored | torch.Tensor, torch.Tensor]] = {}
    for source, tensor in pairs:
        key = _memory.identity(tensor)
        last.pop(key, None)
        last[key] = (source, tensor)
    return list(last.values())


def _overlapping(tensors: list[torch.Tensor]) -> set[int]:
    """Return the positions of the tensors on this host whose memory another one reaches into."""
    spans = []
    for at, tensor in enumerate(tensors):
        if type(tensor) is torch.Tensor and tensor.is_cpu and tensor.numel():
            begin, end = _memory.span(tensor)
            spans.append((tensor.data_ptr(), tensor.data_ptr() + end - begin, at))
    found: set[int] = set()
    reached, furthest = 0, 0
    for begin, end, at in sorted(spans):
        if begin < reached:
            found |= {furthest, at}
        if end > reached:
            reached, furthest = end, at
    return found
