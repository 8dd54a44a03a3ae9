"""The memory of a state's tensors as named entries of an image, and back.

An entry holds a tensor's elements row by row, whatever its strides, so other tools read the right
values. A tensor that is alone in its storage and lies in that order needs nothing more. For the
others, the image lists the storages, where each entry lies in one, and each tensor as a view. A
tensor that lies within another one gets no entry: tied weights are stored once.
"""

from __future__ import annotations

import functools
import math
import mmap
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import torch

from outlive._state import _exposing

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_DTYPE_OF = {
    "F64": "float64",
    "F32": "float32",
    "F16": "float16",
    "BF16": "bfloat16",
    "F8_E4M3": "float8_e4m3fn",
    "F8_E5M2": "float8_e5m2",
    "F8_E4M3FNUZ": "float8_e4m3fnuz",
    "F8_E5M2FNUZ": "float8_e5m2fnuz",
    "F8_E8M0": "float8_e8m0fnu",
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
_INTEGERS = {1: torch.uint8, 2: torch.int16, 4: torch.int32, 8: torch.int64}
# Smaller tensors are copied, not shared. That is as fast, and torch cannot resize a storage that
# was lent or lies in an image.
SMALL_BYTES = 64 << 10
# A tensor whose elements repeat (`expand`) is written out in full up to this size.
_REPEATED_BYTES = 1 << 20
# Linux's value, which Python names from 3.13 on.
_NO_RESERVE = getattr(mmap, "MAP_NORESERVE", 0x4000)

Node = Any
"""A part of the image's tree: anything that JSON holds."""


class Entry(NamedTuple):
    """What an image holds under one name."""

    name: str
    dtype: torch.dtype
    shape: tuple[int, ...]
    nbytes: int
    data: Any
    """A tensor, or an array of bytes."""
    origin: torch.Tensor | None
    """The state's tensor, if `data` is its memory and has its version counter."""


class Stored(NamedTuple):
    """A tensor in a snapshot."""

    offset: int
    dtype: torch.dtype
    shape: tuple[int, ...]


class _View(NamedTuple):
    tensor: torch.Tensor
    name: str
    node: dict[str, Node]


class Entries:
    """Collects tensors and arrays. Which of them share memory is known only after the last one."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self.storages: list[Node] = []
        self._views: dict[object, list[_View]] = {}
        self._names = {"__metadata__"}

    def add_tensor(self, tensor: torch.Tensor, name: str) -> Node:
        """Return the node of a plain, strided tensor. `finish` fills it in."""
        view = _View(tensor, name, {})
        storage = tensor.untyped_storage()
        if tensor.numel():
            begin = storage.data_ptr()
            if not begin or tensor.data_ptr() + _length(tensor) > begin + storage.nbytes():
                message = "its memory was freed"
                raise RuntimeError(message)
            # Not its address: torch does not tie two storages that wrap the same memory.
            key: object = storage
        else:
            key = id(view)
        self._views.setdefault(key, []).append(view)
        return view.node

    def add_bytes(self, data: Any, name: str, dtype: torch.dtype, shape: Sequence[int]) -> Node:  # noqa: ANN401
        """Return the node of an array of bytes, which other tools see as such a tensor."""
        name = self._unique(name)
        self.entries.append(Entry(name, dtype, tuple(shape), len(data), data, None))
        return {"#": name}

    def finish(self) -> None:
        """Decide what is stored of each storage."""
        for views in self._views.values():
            tensor, name, node = views[0]
            if len(views) == 1 and _is_simple(tensor):
                node["#"] = self._store(tensor, name, tensor)
                continue
            places = [self._place(view) for view in _covering(views)]
            for tensor, _, node in views:
                flags = [tensor.is_conj(), tensor.is_neg()]
                node["view"] = [len(self.storages), name_of(tensor.dtype), *_layout(tensor), *flags]
            self.storages.append([max(span(view.tensor)[1] for view in views), places])

    def add_alias(self, tensor: torch.Tensor, name: str) -> None:
        """Store a plain tensor under its name, unless `finish` has. No node refers to it."""
        if name in self._names or type(tensor) not in (torch.Tensor, torch.nn.Parameter):
            return
        has_values = tensor.layout == torch.strided and not tensor.is_meta
        if has_values and _has_own_format(tensor) and not _is_repeated(tensor):
            self._store(tensor.detach(), name, None)

    def _place(self, view: _View) -> Node:
        data = view.tensor
        is_repeated = _is_repeated(data)
        if _has_own_format(data) and not is_repeated:
            return [self._store(data, view.name, data), *_layout(data)]
        offset, shape, strides = _layout(data)
        if is_repeated:
            shape, strides = [_length(data) // data.element_size()], [1]
        data = bits(_view(data.untyped_storage(), data.dtype, offset, shape, strides))
        # Under another name, so that no other tool takes these bits for the tensor's values.
        return [self._store(data, f"{view.name}:raw", None), *_layout(data)]

    def _store(self, data: torch.Tensor, name: str, origin: torch.Tensor | None) -> str:
        name = self._unique(name)
        self.entries.append(Entry(name, data.dtype, tuple(data.shape), data.nbytes, data, origin))
        return name

    def _unique(self, name: str) -> str:
        if not (name and name.isascii()):
            name = name.encode(errors="replace").decode() or "tensor"
        while name in self._names:
            name += "_"
        self._names.add(name)
        return name


class Storages:
    """Rebuilds the tensors of an image from its entries, which `load` returns by name."""

    def __init__(self, storages: list[Node], load: Callable[[str], torch.Tensor]) -> None:
        self.load = load
        self._listed = storages
        self._built: dict[int, torch.UntypedStorage] = {}

    def view(self, node: Node) -> torch.Tensor:
        """Return the tensor that a node `view` describes."""
        number, dtype, offset, shape, strides, is_conj, is_neg = node
        if number not in self._built:
            self._built[number] = self._build(*self._listed[number])
        tensor = _view(self._built[number], named(torch.dtype, dtype), offset, shape, strides)
        if is_conj:
            tensor = tensor.conj()
        return torch._neg_view(tensor) if is_neg else tensor  # noqa: SLF001

    def _build(self, length: int, places: list[Node]) -> torch.UntypedStorage:
        storage = None
        for name, offset, shape, strides in places:
            values = self.load(name)
            if values.nbytes == length and not offset and tuple(strides) == values.stride():
                return values.untyped_storage()
            if storage is None:
                storage = _zeros(length, values.device)
            target, values = (
                bits(_view(storage, values.dtype, offset, shape, strides)),
                bits(values),
            )
            for at, stride in enumerate(strides):
                if not stride and shape[at]:
                    target, values = target.narrow(at, 0, 1), values.narrow(at, 0, 1)
            target.copy_(values)
        return _zeros(length, torch.device("cpu")) if storage is None else storage


def raw(tensor: torch.Tensor) -> Any:  # noqa: ANN401
    """Return the elements' bytes row by row: the tensor's own memory if `is_flat`, or a copy."""
    if not tensor.numel():
        return b""
    if not is_flat(tensor):
        tensor = bits(tensor.detach().resolve_conj().resolve_neg()).cpu().contiguous()
    return as_bytes(_exposing.borrow_bytes(tensor))


def is_flat(tensor: torch.Tensor) -> bool:
    """Tell whether a tensor's memory is on this host, and holds its values row by row."""
    is_plain = type(tensor) is torch.Tensor and tensor.is_cpu and tensor.layout == torch.strided
    return is_plain and tensor.is_contiguous() and not tensor.is_conj() and not tensor.is_neg()


def bits(tensor: torch.Tensor) -> torch.Tensor:
    """View a tensor as integers: torch copies those bit for bit, and cannot copy every dtype."""
    if tensor.dtype == torch.complex128:
        tensor = torch.view_as_real(tensor)
    return tensor.view(_INTEGERS[tensor.element_size()])


def as_bytes(buffer: Any) -> Any:  # noqa: ANN401
    """View a buffer as an array of bytes."""
    return np.frombuffer(buffer, dtype=np.uint8)


def span(tensor: torch.Tensor) -> tuple[int, int]:
    """Return the first byte of a tensor in its storage, and the byte behind its last one."""
    if not tensor.numel():
        return 0, 0
    begin = int(tensor.storage_offset()) * tensor.element_size()
    return begin, begin + _length(tensor)


def identity(tensor: torch.Tensor) -> object:
    """Return a key that is equal for tensors that are the same elements in the same memory."""
    if type(tensor) is not torch.Tensor or tensor.layout != torch.strided or not tensor.data_ptr():
        return id(tensor)
    place = (tensor.device, tensor.data_ptr(), tensor.shape, tensor.stride())
    return (*place, tensor.dtype, tensor.is_conj(), tensor.is_neg())


def name_of(constant: object) -> str:
    """Return the name of a dtype, a layout or the like in the module `torch`."""
    return str(constant).removeprefix("torch.")


def named(kind: type, name: str) -> Any:  # noqa: ANN401
    """Undo `name_of`."""
    constant = vars(torch).get(name)
    if not isinstance(constant, kind):
        message = f"the state needs torch.{name}, which torch {torch.__version__} lacks"
        raise ValueError(message)  # noqa: TRY004
    return constant


def _covering(views: list[_View]) -> list[_View]:
    """Return views of one storage that hold every element of the others. The earlier one wins."""
    chosen, covered_to, seen = [], -1, set()

    def order(view: _View) -> tuple[int, int, bool, bool]:
        begin, end = span(view.tensor)
        return begin, -end, not _is_dense(view.tensor), not _has_own_format(view.tensor)

    for view in sorted(views, key=order):
        tensor = view.tensor
        begin, end = span(tensor)
        place = (begin, end, tensor.shape, tensor.stride())
        if end > covered_to and place not in seen:
            chosen.append(view)
            seen.add(place)
            if _is_dense(tensor):
                covered_to = end
    return chosen


def _is_simple(tensor: torch.Tensor) -> bool:
    is_row_major = not tensor.storage_offset() and tensor.stride() == _row_major(tensor.shape)
    return is_row_major and _has_own_format(tensor)


def _is_repeated(tensor: torch.Tensor) -> bool:
    return bool(tensor.nbytes > max(_REPEATED_BYTES, _length(tensor)))


def _has_own_format(tensor: torch.Tensor) -> bool:
    return tensor.dtype in DTYPE_NAMES and not tensor.is_conj() and not tensor.is_neg()


def _is_dense(tensor: torch.Tensor) -> bool:
    """Tell whether each byte of the tensor's span belongs to exactly one element."""
    expected = 1
    for stride, count in sorted(zip(tensor.stride(), tensor.shape, strict=True)):
        if count > 1 and stride != expected:
            return False
        expected *= count
    return True


@functools.lru_cache(maxsize=1024)
def _row_major(shape: Sequence[int]) -> tuple[int, ...]:
    return tuple(math.prod(max(n, 1) for n in shape[at + 1 :]) for at in range(len(shape)))


def _length(tensor: torch.Tensor) -> int:
    if tensor.is_contiguous():
        return int(tensor.nbytes)
    steps = zip(tensor.shape, tensor.stride(), strict=True)
    return int((1 + sum((count - 1) * stride for count, stride in steps)) * tensor.element_size())


def _layout(tensor: torch.Tensor) -> tuple[int, list[int], list[int]]:
    return int(tensor.storage_offset()), list(tensor.shape), list(tensor.stride())


def _view(
    storage: torch.UntypedStorage,
    dtype: torch.dtype,
    offset: int,
    shape: Sequence[int],
    strides: Sequence[int],
) -> torch.Tensor:
    tensor = torch.empty(0, dtype=dtype, device=storage.device)
    return tensor.set_(storage, offset, tuple(shape), tuple(strides))


def _zeros(length: int, device: torch.device) -> torch.UntypedStorage:
    if length < SMALL_BYTES or device.type != "cpu":
        return torch.zeros(length, dtype=torch.uint8, device=device).untyped_storage()
    # Pages that no tensor touches cost nothing, so a small view of a huge storage stays cheap.
    pages = mmap.mmap(-1, length, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | _NO_RESERVE)
    return torch.frombuffer(pages, dtype=torch.uint8).untyped_storage()
