"""Compares the attributes of a service with those of a restored one.

Objects are compared by the state that `copy` would take. What has none, such as a lock or a
connection, counts as equal.
"""

from __future__ import annotations

import sys
from collections import deque
from contextlib import suppress
from functools import cached_property
from numbers import Number
from pathlib import Path
from typing import TYPE_CHECKING, Any

from outlive._edition import INSTALLED

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    _Parts = Iterable[tuple[object, object]] | None

_PLAIN = (str, int, float, bytes, bytearray, type(None), Number)
_COPYING = ("__reduce_ex__", "__reduce__", "__getstate__")
# Here pydantic notes which fields its constructor was given.
_BOOKKEEPING = ("__pydantic_fields_set__", "__fields_set__")
_MISSING = object()


def of(value: object) -> dict[str, Any]:
    """Return an object's own attributes, with its slots and without its cached properties."""
    state: Any = object.__getstate__(value)
    parts = state if isinstance(state, tuple) else (state,)
    return {
        name: it
        for part in parts
        for name, it in (part or {}).items()
        if name not in (*_BOOKKEEPING, "__dict__")
        and not isinstance(getattr(type(value), name, None), cached_property)
    }


def is_constant(value: object) -> bool:
    """Tell whether an object is hashed by its value, which therefore must not change."""
    return type(value).__hash__ not in (None, object.__hash__) and not isinstance(value, tuple)


def differing(service: object, other: object, ignored: Container[str] = ()) -> list[str]:
    """Name the attributes that `other` lacks or has changed, except for transient ones."""
    return [
        name
        for name, value in of(service).items()
        if name not in ignored
        and name not in getattr(service, "transient", ())
        and differs(value, getattr(other, name, _MISSING), service)
    ]


def differs(before: object, after: object, service: object) -> bool:
    """Compare two values, but do not follow their references to `service`."""
    # It holds the objects, so that no later one gets the same id.
    due, seen = [(before, after)], {id(service): service}
    while due:
        old, new = due.pop()
        if isinstance(old, _PLAIN):
            # NaN is not equal to itself.
            if not isinstance(new, _PLAIN) or (old != new and repr(old) != repr(new)):
                return True
        elif old is not new and id(old) not in seen:
            seen[id(old)] = old
            is_collection = isinstance(old, dict | list | tuple | deque | set | frozenset)
            parts = _elements(old, new) if is_collection else _state(old, new, service)
            if parts is None:
                return True
            due.extend(parts)
    return False


def _elements(old: Any, new: Any) -> _Parts:  # noqa: ANN401
    """Pair the elements of two collections. Return None if they cannot be equal."""
    # JSON turns a tuple into a list, which can do as much.
    kind = (tuple, list) if type(old) is tuple else type(old)
    if not isinstance(new, kind) or len(old) != len(new):
        return None
    if isinstance(old, list | tuple | deque):
        return zip(old, new, strict=True)
    # An object that equals only itself cannot be looked up.
    keys = [key for key in old if key in new or _defines(key, "__eq__")]
    if any(key not in new for key in keys):
        return None
    return [(old[key], new[key]) for key in keys] if isinstance(old, dict) else ()


def _state(old: object, new: object, service: object) -> _Parts:
    """Pair the parts of two other objects. Return None if they cannot be equal."""
    kind = type(old)
    is_ordinary = not any(_defines(old, method) for method in _COPYING)
    if is_ordinary and not _defines(old, "__eq__") and _is_of_library(kind, service):
        # A handle, such as a thread or a client. Its parts differ between any two.
        return ()
    if not is_ordinary and _are_equal(old, new):
        return ()
    try:
        if is_ordinary or any(hasattr(old, name) for name in _BOOKKEEPING):
            parts = [(value, getattr(new, name, _MISSING)) for name, value in of(old).items()]
        else:
            parts = [(old.__reduce_ex__(4)[1:3], new.__reduce_ex__(4)[1:3])]
    except Exception:  # noqa: BLE001
        # It cannot be copied, which classes say with any exception.
        return ()
    return parts if type(new).__name__ == kind.__name__ or isinstance(new, kind) else None


def _defines(value: object, method: str) -> bool:
    return getattr(type(value), method) is not getattr(object, method)


def _are_equal(old: Any, new: Any) -> bool:  # noqa: ANN401
    with suppress(Exception):
        equal = old == new
        # Arrays and tables answer for each element.
        return equal is True or (old.shape == new.shape and bool(equal.all().all()))
    return False


def _is_of_library(kind: type, service: object) -> bool:
    package = kind.__module__.partition(".")[0]
    if package == type(service).__module__.partition(".")[0]:
        return False
    file = getattr(sys.modules.get(package), "__file__", None) or ""
    return package in sys.stdlib_module_names or not INSTALLED.isdisjoint(Path(file).parts)
