"""Takes a state apart into a tree that JSON holds, and the memory of its tensors and arrays.

A node is a JSON scalar, a list, or an object with one key, its tag. `_unpacking` undoes this.
"""

from __future__ import annotations

import base64
import dataclasses
import enum
import functools
import math
import struct
import types
from typing import TYPE_CHECKING, Any, NoReturn

import numpy as np
import torch

from outlive._state import _memory, _pickling, _shards, _values
from outlive._state._memory import Node, name_of

if TYPE_CHECKING:
    from collections.abc import Callable

Path = tuple[str, ...]

# A state that is nested more deeply might be saved, and then exhaust the stack of the load.
_MAX_DEPTH = 100
# Python refuses to read very long decimal numbers.
_MAX_DECIMAL = 1 << 1024
# Longer bytes get an entry, since other tools refuse a header of more than 100 MB.
_MAX_INLINE_BYTES = 1024
_NAN = struct.pack("<d", math.nan)
_ENTRY_DTYPES = {
    np.dtype(name): getattr(torch, name)
    for name in (
        *("bool", "float16", "float32", "float64", "complex64"),
        *(f"{sign}int{bits}" for sign in ("", "u") for bits in (8, 16, 32, 64)),
    )
}
_SPARSE_PARTS = {
    torch.sparse_coo: ("_indices", "_values"),
    torch.sparse_csr: ("crow_indices", "col_indices", "values"),
    torch.sparse_bsr: ("crow_indices", "col_indices", "values"),
    torch.sparse_csc: ("ccol_indices", "row_indices", "values"),
    torch.sparse_bsc: ("ccol_indices", "row_indices", "values"),
}


@dataclasses.dataclass(slots=True)
class _Object:
    """The node of a value with an identity, which the state may hold in several places."""

    value: object
    """Keeps its `id` from being used again."""
    node: Node = None
    is_complete: bool = False
    number: int | None = None


class Packer:
    """Packs one state."""

    def __init__(self, state: object) -> None:
        self.memory = _memory.Entries()
        self.meshes: list[Any] = []
        self._objects: dict[int, _Object] = {}
        self._shared = 0
        self._has_new_tags = False
        self._runs_own_code: Callable[[Any], bool] = functools.cache(_pickling.runs_own_code)
        # Within the result of a `__getstate__`, whose next call may fill the same buffer again.
        self._is_fleeting = False
        self.tree = self._pack(state, ())
        self.memory.finish()

    @property
    def version(self) -> int:
        """The oldest version of the format that holds the state."""
        return 2 if self._has_new_tags or self._shared or self.memory.storages else 1

    @staticmethod
    def resolve(found: _Object) -> Node:
        """Give `json.dumps` the nodes that are not JSON yet."""
        return found.node if found.number is None else {"shared": [found.number, found.node]}

    def _pack(self, value: Any, path: Path) -> Node:  # noqa: ANN401, C901, PLR0911
        kind = type(value)
        if value is None or kind is bool:
            return value
        if kind is int:
            return value if abs(value) < _MAX_DECIMAL else self._tag("int", hex(value))
        if kind is float:
            exact = struct.pack("<d", value)
            is_odd = math.isnan(value) and exact != _NAN
            return self._tag("float", exact.hex()) if is_odd else value
        if kind is str:
            # JSON would join two surrogates.
            if value.isascii() or not any("\ud800" <= letter <= "\udfff" for letter in value):
                return value
            return self._tag("str", value.encode(errors="surrogatepass").hex())
        if len(path) > _MAX_DEPTH:
            _refuse(path, f"is nested more than {_MAX_DEPTH} levels deep")
        if kind is tuple:
            return {"t": self._items(value, path)}
        found = self._objects.get(id(value))
        if found is None:
            found = self._objects[id(value)] = _Object(value)
            found.node, found.is_complete = self._pack_object(value, path), True
        elif not found.is_complete:
            _refuse(path, "contains itself")
        elif found.number is None:
            found.number, self._shared = self._shared, self._shared + 1
        return found

    def _pack_object(self, value: Any, path: Path) -> Node:  # noqa: ANN401, PLR0911
        kind = type(value)
        if isinstance(value, torch.Tensor):
            try:
                return self._tensor(value, path)
            except RuntimeError as error:
                _refuse(path, f"is a tensor of a kind that cannot be saved: {error}")
        if kind is dict:
            return {"d": [self._pair(key, item, path) for key, item in value.items()]}
        if kind is list:
            return self._items(value, path)
        if kind is bytes:
            return self._tag("bytes", self._bytes(value, path))
        if known := _values.KINDS.get(kind):
            fields = known.split(value)
            _rehearse(kind, path, known.join, *fields)
            return self._tag(known.tag, *self._items(fields, path))
        if isinstance(value, (np.ndarray, np.generic, np.dtype)):
            return self._numpy(value, path)
        if isinstance(value, type):
            return self._tag("class", _class(value, path))
        if isinstance(value, enum.Enum):
            _rehearse(kind, path, kind, value.value)
            return self._tag("enum", _class(kind, path), self._pack(value.value, path))
        return self._instance(value, path)

    def _tag(self, tag: str, *fields: Node) -> Node:
        self._has_new_tags = True
        return {tag: fields}

    def _items(self, items: Any, path: Path) -> list[Node]:  # noqa: ANN401
        # The state of Python's random numbers alone is 625 integers.
        if set(map(type, items)) == {int} and max(map(abs, items)) < _MAX_DECIMAL:
            return list(items)
        return [self._pack(item, (*path, str(at))) for at, item in enumerate(items)]

    def _pair(self, key: object, item: object, path: Path) -> Node:
        if type(key) is str and key.isascii():
            return [key, self._pack(item, (*path, key))]
        name = "tensor" if isinstance(key, torch.Tensor) else str(key)
        return [self._pack(key, (*path, f"<key {name}>")), self._pack(item, (*path, name))]

    def _bytes(self, data: Any, path: Path) -> Node:  # noqa: ANN401
        if len(data) <= _MAX_INLINE_BYTES:
            return base64.b64encode(data).decode()
        return self.memory.add_bytes(_memory.as_bytes(data), _name(path), torch.uint8, [len(data)])

    def _instance(self, value: object, path: Path) -> Node:
        """Pack an object that is nothing but its items and attributes."""
        kind = type(value)
        base = _values.base_of(kind)
        native = [cls for cls in kind.__mro__ if not _values.is_python(cls)]
        is_plain = all(cls in (*base.__mro__, types.SimpleNamespace) for cls in native)
        if not (is_plain and _values.is_kept(kind)) and kind.__module__ != "torch.return_types":
            _refuse(
                path,
                f"is a {kind.__name__}, which cannot be saved without pickle: save its contents "
                "as tensors, arrays, numbers, texts or bytes, in containers or dataclasses",
            )
        tag, fields = _take_apart(value, path)
        was_fleeting = self._is_fleeting
        self._is_fleeting = was_fleeting or kind.__getstate__ is not object.__getstate__
        nodes = [self._pack(field, path) for field in fields[:-1]]
        self._is_fleeting = was_fleeting
        setting = self._pack(fields[-1], (*path, "default_factory"))
        node = self._tag(tag, _class(kind, path), *nodes, setting)
        build = _values.with_attributes if tag == "object" else _values.with_state
        if self._runs_own_code(kind) and not _pickling.agrees(value, build, kind, *fields):
            _refuse(
                path,
                f"is a {kind.__name__}, which only pickle can rebuild, since a load calls no "
                "`__reduce__`, constructor or `__setitem__`: leave their work to `__getstate__` "
                "and `__setstate__`, or save its contents",
            )
        return node

    def _attributes(self, attributes: dict[str, Any] | None, path: Path) -> Node:
        return self._pack(dict(attributes), path) if attributes else None

    def _numpy(self, value: Any, path: Path) -> Node:  # noqa: ANN401
        if isinstance(value, np.dtype):
            parts = _values.split_dtype(value)
            if parts is None:
                _refuse(path, f"has the dtype {value}, which is not numpy's own")
            metadata = None if value.metadata is None else dict(value.metadata)
            _rehearse(type(value), path, _values.join_dtype, parts, metadata)
            return self._tag("numpy_dtype", *self._items([parts, metadata], path))
        if isinstance(value, np.generic):
            return self._tag("numpy_scalar", self._array(np.asarray(value), path, is_inline=True))
        if type(value) is not np.ndarray:
            _refuse(path, f"is a {type(value).__name__}: save a plain array, from `numpy.asarray`")
        return self._array(value, path, is_inline=False)

    def _array(self, array: Any, path: Path, *, is_inline: bool) -> Node:  # noqa: ANN401
        dtype = self._pack(array.dtype, path)
        if array.dtype.hasobject and array.dtype.names:
            data = [self._pack(array[name], (*path, name)) for name in array.dtype.names]
        elif array.dtype.hasobject:
            data = self._items(array.reshape(-1).tolist(), path)
        else:
            flat = np.ascontiguousarray(array).reshape(-1)
            if self._is_fleeting and not array.flags.owndata:
                flat = flat.copy()
            memory = flat.view(np.uint8) if flat.nbytes else _memory.as_bytes(b"")
            if is_inline or array.dtype not in _ENTRY_DTYPES:
                data = self._bytes(memory, path)
            else:
                entry_dtype = _ENTRY_DTYPES[array.dtype]
                data = self.memory.add_bytes(memory, _name(path), entry_dtype, array.shape)
        return self._tag("array", dtype, array.shape, "F" if array.flags.fnc else "C", data)

    def _tensor(self, tensor: Any, path: Path) -> Node:  # noqa: ANN401
        kind, needs_grad = type(tensor), tensor.requires_grad
        if kind is torch.Tensor and not needs_grad and not tensor.__dict__:
            return self._data(tensor, path)
        if isinstance(tensor, _values.LAZY):
            _rehearse(kind, path, _values.lazy, kind, name_of(tensor.dtype), needs_grad)
            return self._tag("lazy", _class(kind, path), name_of(tensor.dtype), needs_grad)
        if kind.__name__ == "AsyncCollectiveTensor":
            return self._pack(_shards.local(tensor), path)
        if kind.__torch_dispatch__ is not torch.Tensor.__torch_dispatch__:
            is_parameter = isinstance(tensor, torch.nn.Parameter)
            return self._tag("wrapper", self._wrapper(tensor, path), is_parameter, needs_grad)
        if _pickles_itself(tensor):
            _refuse(path, f"is a {kind.__name__}, which pickles itself: save a plain tensor")
        with torch._C.DisableTorchFunctionSubclass():  # noqa: SLF001
            data = self._data(tensor.detach(), path)
        attributes = self._attributes(tensor.__dict__, path)
        return self._tag("tensor", data, _class(kind, path), needs_grad, attributes)

    def _wrapper(self, tensor: Any, path: Path) -> Node:  # noqa: ANN401
        """Pack a tensor that consists of other tensors."""
        if _shards.is_sharded(tensor):
            if not any(mesh is tensor.device_mesh for mesh in self.meshes):
                self.meshes.append(tensor.device_mesh)
            return self._tag(
                "shard", self._pack(_shards.local(tensor), path), _shards.layout(tensor)
            )
        if tensor.is_nested or not hasattr(tensor, "__tensor_flatten__"):
            raise RuntimeError(type(tensor).__name__)
        names, context = tensor.__tensor_flatten__()
        inner = self._pack({name: getattr(tensor, name) for name in names}, path)
        fields = [inner, self._pack(context, path), tensor.shape, tensor.stride()]
        return self._tag("flattened", _class(type(tensor), path), *fields)

    def _data(self, tensor: torch.Tensor, path: Path) -> Node:
        if tensor.layout in _SPARSE_PARTS:
            parts = {name: getattr(tensor, name)() for name in _SPARSE_PARTS[tensor.layout]}
            is_coalesced = tensor.is_sparse and tensor.is_coalesced()
            fields = [name_of(tensor.layout), tensor.shape, is_coalesced]
            _rehearse(type(tensor), path, _values.sparse, parts, *fields)
            return self._tag("sparse", self._pack(parts, path), *fields)
        if tensor.is_nested or tensor.layout != torch.strided:
            kind = "nested" if tensor.is_nested else name_of(tensor.layout)
            raise RuntimeError(kind)
        if tensor.is_meta:
            return self._tag("meta", name_of(tensor.dtype), tensor.shape, tensor.stride())
        if tensor.is_quantized:
            return self._quantized(tensor, path)
        # The tensors of XLA have no storage to look at.
        is_xla = not tensor.is_cpu and tensor.device.type == "xla"
        return self.memory.add_tensor(tensor.cpu() if is_xla else tensor, _name(path))

    def _quantized(self, tensor: torch.Tensor, path: Path) -> Node:
        storage = tensor.untyped_storage()
        parts: dict[str, object] = {
            "storage": torch.empty(0, dtype=torch.uint8, device=storage.device).set_(storage)
        }
        if tensor.qscheme() == torch.per_tensor_affine:
            parts |= {"scale": tensor.q_scale(), "zero_point": tensor.q_zero_point()}
        else:
            parts |= {
                "scales": tensor.q_per_channel_scales(),
                "zero_points": tensor.q_per_channel_zero_points(),
                "axis": tensor.q_per_channel_axis(),
            }
        fields = [name_of(tensor.dtype), tensor.storage_offset(), tensor.shape, tensor.stride()]
        return self._tag("quantized", self._pack(parts, path), *fields)


def _take_apart(value: object, path: Path) -> tuple[str, list[object]]:
    """Return the tag of a container or dataclass, and the fields that follow its class."""
    kind, contents, setting = type(value), _values.contents(value), _values.setting(value)
    attributes, slots = _values.attributes(value)
    # The finalizer of a second object could release what the first one still uses.
    if not hasattr(kind, "__del__"):
        _rehearse(kind, path, _values.instance, kind, contents, setting)
    if _values.overrides(kind, "__reduce__", "__reduce_ex__"):
        _refuse_unless_items(kind, contents, attributes | slots, path)
    elif _values.overrides(kind, "__getstate__", "__setstate__"):
        state = value.__getstate__()
        if state is not None and hasattr(kind, "__setstate__"):
            return "restored", [contents, state, setting]
        attributes, slots = _values.split_state(state)
        if not (isinstance(attributes, dict) and isinstance(slots, dict)):
            _refuse(path, f"is a {kind.__name__}, whose `__getstate__` needs a `__setstate__`")
    return "object", [contents, dict(attributes) or None, dict(slots) or None, setting]


def _pickles_itself(tensor: torch.Tensor) -> bool:
    """Tell whether pickle would keep anything else of a tensor than its values and `__dict__`."""
    kind = type(tensor)
    if kind in (torch.Tensor, torch.nn.Parameter):
        return False
    if _pickling.reduces_itself(kind) or _values.attributes(tensor)[1]:
        return True
    has_methods = _values.overrides(kind, "__getstate__", "__setstate__")
    return has_methods and bool(tensor.__dict__ or tensor.__getstate__() is not None)


def _rehearse(kind: type, path: Path, build: Callable[..., object], *fields: object) -> None:
    """Build a value as a load will: one that fails there would cost the whole state."""
    try:
        build(*fields)
    except Exception as error:  # noqa: BLE001
        _refuse(
            path,
            f"is a {kind.__name__} that a load could not rebuild ({error}): save its contents "
            "as plain values or dense tensors",
        )


def _refuse_unless_items(
    kind: type, contents: object, attributes: dict[str, Any], path: Path
) -> None:
    """Refuse all but a container of mere items: a load cannot call what `__reduce__` names."""
    items = contents if isinstance(contents, dict) else {}
    if contents is None or any(value is not items.get(key) for key, value in attributes.items()):
        _refuse(
            path,
            f"is a {kind.__name__}, whose `__reduce__` needs pickle: give it `__getstate__` and "
            "`__setstate__` instead, or save its contents",
        )


def _class(cls: type, path: Path) -> Node:
    return _values.class_name(cls) or _refuse(
        path,
        f"is a {cls.__name__}, and a load would not find that class: define it under this name at "
        "the top of a module",
    )


def _name(path: Path) -> str:
    return ".".join(path)


def _refuse(path: Path, why: str) -> NoReturn:
    message = f"{_name(path) or 'the state'} {why}"
    raise TypeError(message) from None
