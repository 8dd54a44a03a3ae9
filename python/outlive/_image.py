"""States of torch as images in the safetensors layout, without pickle.

Tensors lie in the image as safetensors wants them, so other tools open it. Everything else is JSON
in its metadata: a tree in which `{"#": name}` stands for a tensor, `{"t": [...]}` for a tuple, and
`{"d": [[key, value], ...]}` for a dictionary, whose keys need not be texts.
"""

from __future__ import annotations

import json
import math
import struct
from typing import TYPE_CHECKING, Any, NamedTuple

import torch

if TYPE_CHECKING:
    from collections.abc import Callable

    import outlive

_DTYPE_OF = {
    "F64": "float64",
    "F32": "float32",
    "F16": "float16",
    "BF16": "bfloat16",
    "F8_E4M3": "float8_e4m3fn",
    "F8_E5M2": "float8_e5m2",
    "C64": "complex64",
    "I64": "int64",
    "I32": "int32",
    "I16": "int16",
    "I8": "int8",
    "U64": "uint64",
    "U32": "uint32",
    "U16": "uint16",
    "U8": "uint8",
    "BOOL": "bool",
}
# Older versions of torch lack some of them.
DTYPES = {name: getattr(torch, dtype) for name, dtype in _DTYPE_OF.items() if hasattr(torch, dtype)}
DTYPE_NAMES = {dtype: name for name, dtype in DTYPES.items()}
_TREE = "outlive.tree"
# Where the tensors begin, and each of the larger ones.
_ALIGNMENT = 64
# Smaller tensors are loaded into memory of their own: a caller that keeps one would keep the whole
# image, and some functions of torch refuse a view into it.
_OWN_MEMORY_BELOW = 64 << 10

Parts = list[Any]
"""Buffers that make up an image, one behind the other."""


class Stored(NamedTuple):
    """A tensor in a snapshot."""

    offset: int
    dtype: torch.dtype
    shape: tuple[int, ...]


def encode(state: object, own: Callable[[torch.Tensor], torch.Tensor] | None = None) -> Parts:
    """Make an image of a state, from the tensors' memory or that of what `own` makes of them."""
    tensors: dict[str, torch.Tensor] = {}
    tree = json.dumps(_take_apart(state, (), tensors))
    # Large elements first, so that each tensor lies at a multiple of its element's size.
    names = sorted(tensors, key=lambda name: -tensors[name].element_size())
    header: dict[str, object] = {"__metadata__": {_TREE: tree}}
    at = 0
    for name in names:
        tensor = tensors[name]
        end = at + tensor.numel() * tensor.element_size()
        dtype = DTYPE_NAMES[tensor.dtype]
        header[name] = {"dtype": dtype, "shape": list(tensor.shape), "data_offsets": [at, end]}
        at = end
    text = json.dumps(header, separators=(",", ":")).encode()
    text += b" " * (-(len(text) + 8) % _ALIGNMENT)
    memory = [raw(own(tensors[name]) if own else tensors[name]) for name in names]
    return [struct.pack("<Q", len(text)) + text, *memory]


def decode(image: outlive.Set) -> Any:  # noqa: ANN401
    """Return the state in an image. Large tensors use the image's memory."""
    view = memoryview(image)
    return outline(lambda end: bytes(view[:end]), len(view), lambda at: _tensor(image, at))


def outline(first: Callable[[int], bytes], length: int, tensor: Callable[[Stored], object]) -> Any:  # noqa: ANN401
    """Return the state in an image of this length, with what `tensor` makes of each tensor.

    `first` returns so many bytes from the image's start.
    """
    begin = 8 + int.from_bytes(first(min(8, length)), "little")
    text = first(begin)[8:] if begin <= length else b""
    if not text.startswith(b"{"):
        message = "the snapshot is no state of torch: read its bytes with `Session.load`"
        raise ValueError(message)
    header = json.loads(text)
    metadata = header.pop("__metadata__", {})
    tensors = {
        name: tensor(Stored(begin + at["data_offsets"][0], DTYPES[at["dtype"]], tuple(at["shape"])))
        for name, at in header.items()
    }
    if _TREE not in metadata:
        return tensors
    return _put_together(json.loads(metadata[_TREE]), tensors)


def size(parts: Parts) -> int:
    """Bytes of an image."""
    return sum(memoryview(part).nbytes for part in parts)


def raw(tensor: torch.Tensor) -> Any:  # noqa: ANN401
    """Return the tensor's own memory, if it lies in one piece on this host, or a copy."""
    if not tensor.numel():
        return b""
    tensor = tensor.detach().cpu().contiguous()
    return tensor.reshape(-1).view(torch.uint8).numpy()


def _tensor(image: outlive.Set, stored: Stored) -> torch.Tensor:
    length = math.prod(stored.shape) * stored.dtype.itemsize
    if not length:
        return torch.empty(stored.shape, dtype=stored.dtype)
    memory = torch.frombuffer(image, dtype=torch.uint8, offset=stored.offset, count=length)
    if length < _OWN_MEMORY_BELOW:
        memory = memory.clone()
    return memory.view(stored.dtype).reshape(stored.shape)


def _take_apart(value: object, path: tuple[str, ...], tensors: dict[str, torch.Tensor]) -> object:
    """Move the tensors to `tensors`, each under a name of its own, and return the rest."""
    match value:
        case torch.Tensor():
            if value.dtype not in DTYPE_NAMES or value.layout != torch.strided:
                message = (
                    f"{_named(path)} is a tensor of a kind that cannot be saved: {value.dtype}"
                )
                raise TypeError(message)
            name = ".".join(path) or "tensor"
            while name in tensors or name == "__metadata__":
                name += "_"
            tensors[name] = value
            return {"#": name}
        case None | bool() | int() | float() | str():
            return value
        case dict():
            items = value.items()
            # A key is no tensor, or it would be found nowhere.
            return {
                "d": [
                    [_key(key, path), _take_apart(item, (*path, str(key)), tensors)]
                    for key, item in items
                ]
            }
        case list() | tuple():
            inner = [_take_apart(item, (*path, str(at)), tensors) for at, item in enumerate(value)]
            return inner if isinstance(value, list) else {"t": inner}
    message = (
        f"{_named(path)} is a {type(value).__name__}: only tensors, dictionaries, lists, tuples, "
        "numbers, texts and None can be saved"
    )
    raise TypeError(message)


def _key(key: object, path: tuple[str, ...]) -> object:
    tensors: dict[str, torch.Tensor] = {}
    plain = _take_apart(key, path, tensors)
    if tensors:
        message = f"{_named(path)} has a tensor as key"
        raise TypeError(message)
    return plain


def _named(path: tuple[str, ...]) -> str:
    return ".".join(path) or "the state"


def _put_together(value: Any, tensors: dict[str, object]) -> Any:  # noqa: ANN401
    match value:
        case {"#": name}:
            return tensors[name]
        case {"d": items}:
            return {
                _put_together(key, tensors): _put_together(item, tensors) for key, item in items
            }
        case {"t": items}:
            return tuple(_put_together(item, tensors) for item in items)
        case list():
            return [_put_together(item, tensors) for item in value]
    return value
