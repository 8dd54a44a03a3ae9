"""Puts a state together from the tree that `_packing` made. Each `_tag_*` method reads one tag."""

from __future__ import annotations

import base64
import enum
import struct
from typing import TYPE_CHECKING, Any

import numpy as np
import torch

from outlive._state import _memory, _shards, _values
from outlive._state._memory import Node, named

if TYPE_CHECKING:
    from collections.abc import Sequence


class Unpacker:
    """Unpacks the nodes of one image."""

    def __init__(self, storages: _memory.Storages, meshes: Sequence[Any] | None) -> None:
        self._storages = storages
        self._meshes = meshes
        self._shared: dict[int, object] = {}

    def unpack(self, node: Node) -> Any:  # noqa: ANN401, PLR0911
        """Return the value of a node."""
        if isinstance(node, list):
            return [self.unpack(item) for item in node]
        if not isinstance(node, dict):
            return node
        ((tag, fields),) = node.items()
        if tag == "#":
            return self._storages.load(fields)
        if tag == "d":
            return {self.unpack(key): self.unpack(item) for key, item in fields}
        if tag == "t":
            return tuple(self.unpack(fields))
        if tag in _values.JOIN:
            return _values.JOIN[tag](*self.unpack(fields))
        if not hasattr(self, f"_tag_{tag}"):
            message = f"the state holds a {tag!r}, which this build does not know: upgrade outlive"
            raise ValueError(message)
        return getattr(self, f"_tag_{tag}")(*fields)

    def members(self, node: Node) -> dict[object, Node]:  # noqa: PLR0911
        """Return the nodes of a container's items and attributes. Needs none of its classes."""
        match node:
            case list() as items:
                return dict(enumerate(items))
            case {"t": items}:
                return dict(enumerate(items))
            case {"d": pairs}:
                return {self.unpack(key): item for key, item in pairs}
            case {"shared": [_, inner]}:
                return self.members(inner)
            case {"object": [_, contents, attributes, slots, _]}:
                return self.members(slots) | self.members(attributes) | self.members(contents)
            case {"restored": [_, contents, state, _]}:
                return self.members(state) | self.members(contents)
        return {}

    def _tag_shared(self, number: int, node: Node) -> object:
        if number not in self._shared:
            self._shared[number] = self.unpack(node)
        return self._shared[number]

    def _tag_int(self, text: str) -> int:
        return int(text, 16)

    def _tag_float(self, text: str) -> object:
        return struct.unpack("<d", bytes.fromhex(text))[0]

    def _tag_str(self, text: str) -> str:
        return bytes.fromhex(text).decode(errors="surrogatepass")

    def _tag_bytes(self, data: Node) -> bytes:
        return bytes(self._buffer(data))

    def _tag_class(self, name: Node) -> object:
        return _values.find_class(name)

    def _tag_enum(self, name: Node, value: Node) -> object:
        return _values.find_class(name, enum.Enum)(self.unpack(value))

    def _tag_object(self, name: Node, *fields: Node) -> object:
        return _values.with_attributes(_kept_class(name), *map(self.unpack, fields))

    def _tag_restored(self, name: Node, *fields: Node) -> object:
        return _values.with_state(_kept_class(name), *map(self.unpack, fields))

    def _tag_numpy_dtype(self, parts: Node, metadata: Node) -> object:
        return _values.join_dtype(self.unpack(parts), self.unpack(metadata))

    def _tag_numpy_scalar(self, array: Node) -> object:
        return self.unpack(array)[()]

    def _tag_array(self, dtype: Node, shape: list[int], order: Any, data: Node) -> object:  # noqa: ANN401
        array = np.ndarray(shape, self.unpack(dtype))
        if array.dtype.hasobject and array.dtype.names:
            for name, field in zip(array.dtype.names, self.unpack(data), strict=True):
                array[name] = field
        elif array.dtype.hasobject:
            flat = array.reshape(-1)
            for at, item in enumerate(self.unpack(data)):
                flat[at] = item
        elif array.nbytes:
            array.reshape(-1).view(np.uint8)[:] = _memory.as_bytes(self._buffer(data))
        return np.asarray(array, order=order)

    def _tag_view(self, *fields: Node) -> torch.Tensor:
        return self._storages.view(fields)

    def _tag_tensor(self, data: Node, name: Node, needs_grad: bool, attributes: Node) -> object:  # noqa: FBT001
        cls = _values.find_class(name, torch.Tensor)
        tensor = torch.Tensor._make_subclass(cls, self.unpack(data), needs_grad)  # noqa: SLF001
        vars(tensor).update(self.unpack(attributes) or {})
        return tensor

    def _tag_lazy(self, name: Node, dtype: str, needs_grad: bool) -> object:  # noqa: FBT001
        return _values.lazy(_values.find_class(name, _values.LAZY), dtype, needs_grad)

    def _tag_meta(self, dtype: str, shape: list[int], strides: list[int]) -> torch.Tensor:
        return torch.empty_strided(shape, strides, dtype=named(torch.dtype, dtype), device="meta")

    def _tag_sparse(self, parts: Node, layout: str, shape: list[int], is_coalesced: bool) -> object:  # noqa: FBT001
        return _values.sparse(self.unpack(parts), layout, shape, is_coalesced)

    def _tag_quantized(self, parts: Node, dtype: str, *layout: Node) -> object:
        options = self.unpack(parts)
        storage = options.pop("storage").untyped_storage()
        offset, shape, strides = layout
        # Torch has no public way to make a quantized tensor of each dtype from its integers.
        empty: Any = torch._empty_affine_quantized  # noqa: SLF001
        if "axis" in options:
            empty = torch._empty_per_channel_affine_quantized  # noqa: SLF001
        tensor = empty(shape, dtype=named(torch.dtype, dtype), device=storage.device, **options)
        return tensor.set_(storage, offset, shape, strides)

    def _tag_wrapper(self, inner: Node, is_parameter: bool, needs_grad: bool) -> object:  # noqa: FBT001
        tensor = self.unpack(inner)
        if isinstance(tensor, _shards.Shard):
            return tensor
        if is_parameter:
            return torch.nn.Parameter(tensor, needs_grad)
        return tensor.requires_grad_() if needs_grad else tensor

    def _tag_shard(self, local: Node, layout: Node) -> object:
        return _shards.rebuild(self.unpack(local), layout, self._meshes)

    def _tag_flattened(self, name: Node, inner: Node, context: Node, *layout: Node) -> object:
        cls = _values.find_class(name, torch.Tensor)
        shape, strides = torch.Size(layout[0]), tuple(layout[1])
        return cls.__tensor_unflatten__(self.unpack(inner), self.unpack(context), shape, strides)

    def _buffer(self, data: Node) -> Any:  # noqa: ANN401
        return base64.b64decode(data) if isinstance(data, str) else _memory.raw(self.unpack(data))


def _kept_class(name: Node) -> Any:  # noqa: ANN401
    cls = _values.find_class(name)
    if not _values.is_kept(cls):
        message = f"the state holds a {cls.__name__}, which is no container or dataclass here"
        raise ValueError(message)
    return cls
