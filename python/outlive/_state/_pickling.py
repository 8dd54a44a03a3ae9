"""Finds the objects that `torch.load` would rebuild differently, so that a save refuses them.

Pickle runs constructors and other code of a class, which a load of an image does not. Only a trial
can tell whether that matters. Its bytes never leave this module.
"""

from __future__ import annotations

import collections
import copyreg
import io
import pickle
import types
from typing import TYPE_CHECKING, Any

import torch

from outlive._state import _values

if TYPE_CHECKING:
    from collections.abc import Callable

_MAKING = ("__new__", "__getnewargs__", "__getnewargs_ex__")
_FILLING = ("__iter__", "items", "__setitem__", "append", "extend")
# Pickle calls the subclasses of these, and so their `__init__`.
_CALLED = (
    collections.OrderedDict,
    collections.defaultdict,
    collections.deque,
    set,
    frozenset,
    types.SimpleNamespace,
)


def reduces_itself(cls: type) -> bool:
    """Tell whether a class replaces the way in which pickle takes its objects apart."""
    return cls in copyreg.dispatch_table or _values.overrides(cls, "__reduce__", "__reduce_ex__")


def runs_own_code(cls: type) -> bool:
    """Tell whether pickle calls more of a class than `__getstate__` and `__setstate__`."""
    if cls is collections.Counter or cls.__module__ == "torch.return_types":
        return False
    methods: list[str] = [*_MAKING]
    if _values.base_of(cls) is not object:
        methods += _FILLING
    if issubclass(cls, _CALLED):
        methods.append("__init__")
    if getattr(cls, "__slots__", None):
        methods.append("__setattr__")
    return reduces_itself(cls) or _values.overrides(cls, *methods)


def agrees(value: object, build: Callable[..., object], *fields: object) -> bool:
    """Tell whether `build` makes of the fields what pickle makes of the value."""
    # The finalizer of a second object could release what the first one still uses.
    if hasattr(type(value), "__del__"):
        return False
    try:
        expected = _copied(value)
    except Exception:  # noqa: BLE001
        # Torch would give nothing, and the object as it is cannot be wrong.
        return not reduces_itself(type(value))
    try:
        return _are_alike(expected, build(*_copied(fields)), {})
    except Exception:  # noqa: BLE001
        return False


def _copied(value: object) -> Any:  # noqa: ANN401
    """Pass containers and dataclasses through pickle. The copy shares all else, such as tensors."""
    file, shared = io.BytesIO(), []

    class Writer(pickle.Pickler):
        def persistent_id(self, item: object) -> int | None:
            if _values.is_kept(type(item)) and not hasattr(type(item), "__del__"):
                return None
            shared.append(item)
            return len(shared) - 1

    class Reader(pickle.Unpickler):
        def persistent_load(self, at: int) -> object:
            return shared[at]

    Writer(file, torch.serialization.DEFAULT_PROTOCOL).dump(value)
    file.seek(0)
    return Reader(file).load()


def _are_alike(one: Any, other: Any, seen: dict[tuple[int, int], object]) -> bool:  # noqa: ANN401
    kind = type(one)
    if one is other or (id(one), id(other)) in seen:
        return True
    if kind is not type(other):
        return False
    if kind in (str, bytes, int, float, bool) or not _values.is_kept(kind):
        return _are_equal(one, other)
    # Holding them keeps their ids from being used again.
    seen[id(one), id(other)] = one, other
    ones, others = _pieces(one), _pieces(other)
    return len(ones) == len(others) and all(
        _are_alike(left, right, seen) for left, right in zip(ones, others, strict=True)
    )


def _pieces(value: Any) -> list[object]:  # noqa: ANN401
    kind = type(value)
    if kind in (list, tuple, dict):
        return list(value.items() if kind is dict else value)
    if kind in (set, frozenset):
        return sorted(value, key=repr)
    attributes, slots = _values.attributes(value)
    named = sorted({**attributes, **slots}.items(), key=lambda pair: repr(pair[0]))
    is_own_dict = getattr(value, "__dict__", None) is value
    return [_values.contents(value), _values.setting(value), named, is_own_dict]


def _are_equal(one: Any, other: Any) -> bool:  # noqa: ANN401
    if isinstance(one, torch.Tensor):
        return bool(one.dtype == other.dtype and torch.equal(one, other))
    try:
        return pickle.dumps(one) == pickle.dumps(other)
    except (TypeError, AttributeError, pickle.PicklingError):
        # Such as the locks that `__setstate__` has made.
        return True
