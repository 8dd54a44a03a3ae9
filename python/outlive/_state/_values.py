"""Values that a state may hold beside tensors and containers: how each is split and joined.

Loading calls only the functions that are named here, never one that an image names. The one
exception is `__setstate__` of a container or dataclass that the program has imported.
"""

from __future__ import annotations

import argparse
import collections
import dataclasses
import datetime as dt
import decimal
import fractions
import pathlib
import random
import sys
import types
import uuid
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import torch

from outlive._state._memory import name_of, named

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence


class Kind(NamedTuple):
    """A type whose values are stored as a few simpler values."""

    tag: str
    split: Callable[[Any], Sequence[object]]
    join: Callable[..., object]


def class_name(cls: type) -> list[str] | None:
    """Return the names by which another process finds a class, if it can."""
    name = [cls.__module__, cls.__qualname__]
    return name if _look_up(*name) is cls else None


def find_class(name: Sequence[str], base: type | tuple[type, ...] = object) -> Any:  # noqa: ANN401
    """Return a class that the program has imported. An import would run code."""
    module, inner = name
    cls = _look_up(module, inner)
    if not isinstance(cls, type) or not issubclass(cls, base):
        message = f"the state holds a {module}.{inner}: import or define that class before the load"
        raise ValueError(message)  # noqa: TRY004
    return cls


def split_dtype(dtype: Any) -> object:  # noqa: ANN401
    """Return what `numpy.dtype` makes an equal dtype of, or None."""
    if dtype.names is not None:
        fields = [dtype.fields[name] for name in dtype.names]
        return {
            "names": list(dtype.names),
            "formats": [field[0] for field in fields],
            "offsets": [field[1] for field in fields],
            "titles": [field[2] if field[2:] else None for field in fields],
            "itemsize": dtype.itemsize,
            "aligned": dtype.isalignedstruct,
        }
    if dtype.subdtype is not None:
        return dtype.subdtype
    if dtype.kind == "T":
        missing = {"na_object": dtype.na_object} if hasattr(dtype, "na_object") else {}
        return [{"coerce": dtype.coerce, **missing}]
    # The dtypes of other packages, such as a bfloat16, have no text that names them.
    return dtype.str if dtype.type.__module__ == "numpy" else None


def join_dtype(parts: Any, metadata: dict[str, Any] | None) -> Any:  # noqa: ANN401
    """Undo `split_dtype`."""
    if isinstance(parts, list):
        return np.dtypes.StringDType(**parts[0])
    return np.dtype(parts) if metadata is None else np.dtype(parts, metadata=metadata)


def lazy(cls: Callable[..., object], dtype: str, needs_grad: bool) -> object:  # noqa: FBT001
    """Make a parameter or buffer that has no shape yet."""
    return cls(requires_grad=needs_grad, dtype=named(torch.dtype, dtype), device="cpu")


def sparse(parts: dict[str, Any], layout: str, shape: list[int], is_coalesced: bool) -> object:  # noqa: FBT001
    """Make a sparse tensor of its indices and values."""
    tensors = list(parts.values())
    device = tensors[0].device
    # Checked, since torch trusts the indices with its memory.
    options = {"size": shape, "device": device, "check_invariants": device.type != "meta"}
    if layout == "sparse_coo":
        return torch.sparse_coo_tensor(*tensors, is_coalesced=is_coalesced, **options)
    return torch.sparse_compressed_tensor(*tensors, layout=named(torch.layout, layout), **options)


def _look_up(module: str, inner: str) -> object:
    found: object = sys.modules.get(module)
    for name in inner.split("."):
        # Not `getattr`: some modules import what they are asked for.
        found = getattr(found, "__dict__", {}).get(name)
    return found


def _attributes(*names: str) -> Callable[[Any], Sequence[object]]:
    return lambda value: [getattr(value, name) for name in names]


def _constant(kind: type) -> Kind:
    return Kind(kind.__name__, lambda value: [name_of(value)], lambda name: named(kind, name))


def _text(tag: str, kind: Callable[[str], object]) -> Kind:
    return Kind(tag, lambda value: [str(value)], kind)


def _python_random(state: Any) -> random.Random:  # noqa: ANN401
    generator = random.Random()  # noqa: S311
    generator.setstate(state)
    return generator


def _torch_random(device: torch.device, state: torch.Tensor) -> torch.Generator:
    generator = torch.Generator(device)
    generator.set_state(state)
    return generator


def _bit_generator(state: dict[str, Any], seeds: Any) -> Any:  # noqa: ANN401
    generator = _BIT_GENERATORS[state["bit_generator"]](seeds)
    generator.state = state
    return generator


def _random_state(state: dict[str, Any]) -> Any:  # noqa: ANN401
    generator = np.random.RandomState(_BIT_GENERATORS[state["bit_generator"]]())
    generator.set_state(state)
    return generator


def _with_fold(kind: Callable[..., object]) -> Callable[..., object]:
    return lambda fold, *fields: kind(*fields, fold=fold)


_BIT_GENERATORS = {
    name: getattr(np.random, name) for name in ("MT19937", "PCG64", "PCG64DXSM", "Philox", "SFC64")
}
LAZY = (torch.nn.UninitializedParameter, torch.nn.UninitializedBuffer)
_DATE = ("year", "month", "day")
_TIME = ("hour", "minute", "second", "microsecond", "tzinfo")

KINDS: dict[type, Kind] = {
    complex: Kind("complex", _attributes("real", "imag"), complex),
    range: Kind("range", _attributes("start", "stop", "step"), range),
    slice: Kind("slice", _attributes("start", "stop", "step"), slice),
    type(...): Kind("ellipsis", lambda _: [], lambda: ...),
    set: Kind("set", list, lambda *items: set(items)),
    frozenset: Kind("frozenset", list, lambda *items: frozenset(items)),
    bytearray: Kind("bytearray", lambda value: [bytes(value)], bytearray),
    decimal.Decimal: _text("decimal", decimal.Decimal),
    fractions.Fraction: Kind("fraction", fractions.Fraction.as_integer_ratio, fractions.Fraction),
    uuid.UUID: _text("uuid", uuid.UUID),
    pathlib.PosixPath: _text("path", pathlib.PosixPath),
    pathlib.PurePosixPath: _text("pure_path", pathlib.PurePosixPath),
    dt.date: Kind("date", _attributes(*_DATE), dt.date),
    dt.time: Kind("time", _attributes("fold", *_TIME), _with_fold(dt.time)),
    dt.datetime: Kind("datetime", _attributes("fold", *_DATE, *_TIME), _with_fold(dt.datetime)),
    dt.timedelta: Kind("timedelta", _attributes("days", "seconds", "microseconds"), dt.timedelta),
    dt.timezone: Kind("timezone", lambda zone: zone.__getinitargs__(), dt.timezone),
    random.Random: Kind("random", lambda value: [value.getstate()], _python_random),
    torch.Size: Kind("size", list, lambda *counts: torch.Size(counts)),
    torch.device: _text("device", torch.device),
    torch.Generator: Kind("generator", lambda it: [it.device, it.get_state()], _torch_random),
    **{
        kind: _constant(kind)
        for kind in (torch.dtype, torch.layout, torch.memory_format, torch.qscheme)
    },
    np.str_: Kind("numpy_str", lambda value: [str.__str__(value)], np.str_),
    np.bytes_: Kind("numpy_bytes", lambda value: [bytes(memoryview(value))], np.bytes_),
    np.random.SeedSequence: Kind(
        "numpy_seeds", lambda it: [it.state], lambda state: np.random.SeedSequence(**state)
    ),
    np.random.RandomState: Kind(
        "numpy_random_state", lambda it: [it.get_state(legacy=False)], _random_state
    ),
    np.random.Generator: Kind("numpy_generator", _attributes("bit_generator"), np.random.Generator),
    **dict.fromkeys(
        _BIT_GENERATORS.values(),
        Kind("numpy_bits", lambda it: [it.state, getattr(it, "seed_seq", None)], _bit_generator),
    ),
}
JOIN = {kind.tag: kind.join for kind in KINDS.values()}

BASES: dict[type, Callable[[Any], object]] = {
    collections.OrderedDict: lambda value: dict(collections.OrderedDict.items(value)),
    collections.defaultdict: lambda value: dict(dict.items(value)),
    collections.deque: lambda value: list(collections.deque.__iter__(value)),
    dict: lambda value: dict(dict.items(value)),
    list: list.copy,
    tuple: lambda value: tuple(tuple.__iter__(value)),
    set: lambda value: set(set.__iter__(value)),
    frozenset: lambda value: frozenset(frozenset.__iter__(value)),
    str: str.__str__,
    bytes: lambda value: bytes(memoryview(value)),
    int: int.__int__,
    float: float.__float__,
}
"""Types whose subclasses are kept, and how to get at the contents past any overridden method."""


def is_kept(cls: type) -> bool:
    """Tell whether objects of a class are stored as their items and attributes."""
    is_record = issubclass(cls, (argparse.Namespace, types.SimpleNamespace))
    return is_record or dataclasses.is_dataclass(cls) or base_of(cls) is not object


def contents(value: object) -> object:
    """Return the items of a container in a plain one, and None for a dataclass."""
    base = base_of(type(value))
    return None if base is object else BASES[base](value)


def setting(value: object) -> object:
    """Return what a container has beside its items and attributes."""
    if isinstance(value, collections.defaultdict):
        return value.default_factory
    return value.maxlen if isinstance(value, collections.deque) else None


def base_of(cls: type) -> Any:  # noqa: ANN401
    """Return the one of `BASES` that a class derives from, or `object`."""
    return next((base for base in cls.__mro__ if base in BASES), object)


def attributes(value: object) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return what an object has in its `__dict__`, and in its slots."""
    return split_state(object.__getstate__(value))


def overrides(cls: type, *methods: str) -> bool:
    """Tell whether a class has its own version of one of these methods of pickling."""
    known = (torch.Tensor, torch.nn.Parameter)
    own = [vars(kind) for kind in cls.__mro__ if is_python(kind) and kind not in known]
    return any(
        name in names and not _is_generated(names[name]) for names in own for name in methods
    )


def _is_generated(method: object) -> bool:
    """Tell whether `dataclass` or `namedtuple` has added a method. Those only copy the fields."""
    module = getattr(getattr(method, "__func__", method), "__module__", None) or ""
    if module == "collections":
        return getattr(method, "__name__", None) == "__getnewargs__"
    return module == "dataclasses" or module.startswith("namedtuple_")


def split_state(state: Any) -> tuple[Any, Any]:  # noqa: ANN401
    """Return the attributes and the slots in what `__getstate__` has returned."""
    match state:
        case tuple((in_dict, in_slots)):
            return in_dict or {}, in_slots or {}
    return state or {}, {}


def with_attributes(cls: Any, contents: Any, attributes: Any, slots: Any, setting: Any) -> object:  # noqa: ANN401
    """Make an object that was saved as its attributes and slots."""
    converts = (attributes or slots) and overrides(cls, "__setstate__")
    if converts and not overrides(cls, "__reduce__", "__reduce_ex__"):
        # A class gains this method to convert what its earlier versions have saved.
        return with_state(cls, contents, (attributes, slots) if slots else attributes, setting)
    made = instance(cls, contents, setting)
    if attributes:
        vars(made).update(attributes)
    for slot, value in (slots or {}).items():
        object.__setattr__(made, slot, value)
    return made


def with_state(cls: Any, contents: Any, state: object, setting: Any) -> object:  # noqa: ANN401
    """Make an object that was saved as the result of its `__getstate__`."""
    if not hasattr(cls, "__setstate__"):
        message = f"the state holds a {cls.__name__} for a `__setstate__`, which it lacks here"
        raise ValueError(message)
    made = instance(cls, contents, setting)
    cls.__setstate__(made, state)
    return made


def instance(cls: Any, contents: Any, setting: Any) -> object:  # noqa: ANN401
    """Make an object from its contents without running code of its class."""
    base = base_of(cls)
    empty = None if base is object else BASES[base](base())
    if not issubclass(type(contents), type(empty)):
        message = (
            f"the state holds a {cls.__name__} that had another base class: load it with the "
            "class as it was"
        )
        raise ValueError(message)  # noqa: TRY004
    if base is object:
        return next(kind for kind in cls.__mro__ if not is_python(kind)).__new__(cls)
    if cls.__module__ == "torch.return_types":
        return cls(contents)
    if base is tuple and hasattr(cls, "_field_defaults"):
        contents = _all_fields(cls, contents)
    if base in (tuple, frozenset, str, bytes, int, float):
        return base.__new__(cls, contents)
    made = base.__new__(cls)
    if base is collections.OrderedDict:
        for key, item in contents.items():
            base.__setitem__(made, key, item)
    elif base is collections.defaultdict:
        base.__init__(made, setting, contents)
    elif base is collections.deque:
        base.__init__(made, contents, setting)
    else:
        base.__init__(made, contents)
    return made


def _all_fields(cls: Any, saved: tuple[object, ...]) -> tuple[object, ...]:  # noqa: ANN401
    """Add the defaults of the fields that a named tuple has gained since the save."""
    gained = len(cls._fields) - len(saved)
    if not gained:
        return saved
    defaults = () if overrides(cls, "__new__") else cls.__new__.__defaults__ or ()
    if not 0 < gained <= len(defaults):
        message = (
            f"the state holds a {cls.__name__} of {len(saved)} fields, which has "
            f"{len(cls._fields)} here: load it with the class as it was"
        )
        raise ValueError(message)
    return (*saved, *defaults[-gained:])


def is_python(cls: type) -> bool:
    """Tell whether a class was defined in Python, so that its attributes are all its state."""
    is_heap_type, is_immutable = cls.__flags__ & (1 << 9), cls.__flags__ & (1 << 8)
    return bool(is_heap_type and not is_immutable)
