"""The objects in which a pair tries a service's snapshots, and what only Python can see in them."""

from __future__ import annotations

import copy
import threading
from collections import deque
from functools import partial
from numbers import Number
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

_LOCKS = (type(threading.Lock()), type(threading.RLock()))
_PLAIN = (str, int, float, bytes, bytearray, type(None), Number)
_MISSING = object()


def factory(initial: object) -> Callable[[], object] | None:
    """Return what makes copies of this state. The service's own factory may have side effects."""
    try:
        return partial(_copy, _copy(initial)) if getattr(initial, "try_snapshots", True) else None
    except Exception:  # noqa: BLE001
        # It holds a file, a connection or the like.
        return None


def omission(original: object, restored: object) -> str | None:
    """Name the attributes that have not come back. Raise if that cannot be intended."""
    names = [
        f"`{name}`"
        for name, value in _attributes(original).items()
        if name not in getattr(original, "transient", ())
        and _differs(value, getattr(restored, name, _MISSING), original)
    ]
    if not names:
        return None
    return (
        f"`snapshot` and `restore` change the value or type of {', '.join(names)}. Correct "
        "them, or list what need not survive in the service's `transient`"
    )


def _copy(service: object) -> object:
    locks = {id(it): it for it in _attributes(service).values() if isinstance(it, _LOCKS)}
    spare = copy.deepcopy(service, locks)
    # Otherwise a trial could change the containers that the serving object has in its class.
    for base in type(spare).__mro__:
        for name, value in vars(base).items():
            is_state = isinstance(value, list | dict | set | deque) and not name.startswith("__")
            if is_state and getattr(spare, name) is value:
                vars(spare)[name] = copy.deepcopy(value)
    return spare


def _attributes(value: object) -> dict[str, Any]:
    return dict(getattr(value, "__dict__", {}))


def _differs(before: object, after: object, service: object) -> bool:
    due, seen, differs = [(before, after)], {id(service)}, False
    while due:
        old, new = due.pop()
        if isinstance(old, _PLAIN):
            # NaN is not equal to itself.
            differs |= not isinstance(new, _PLAIN) or (old != new and repr(old) != repr(new))
        elif old is not new and id(old) not in seen:
            seen.add(id(old))
            parts = _parts(old, new)
            differs |= parts is None
            due.extend(parts or ())
    return differs


def _parts(old: object, new: Any) -> Iterable[tuple[object, object]] | None:  # noqa: ANN401
    """Pair the parts of two objects. Return None if they differ in their kind or length."""
    if isinstance(old, dict) and isinstance(new, dict):
        lost = old.keys() - new.keys()
        if any(isinstance(key, int | float) and str(key) in new for key in lost):
            message = "the keys of a dict must be converted back to numbers"
            raise ValueError(message)
    # JSON turns a tuple into a list, which can do as much.
    if not issubclass(type(new), (tuple, list) if type(old) is tuple else type(old)):
        return None
    if isinstance(old, list | tuple | deque):
        return zip(old, new, strict=True) if len(old) == len(new) else None
    if isinstance(old, set | frozenset):
        return [(len(old), len(new))]
    if not isinstance(old, dict):
        old, new = _attributes(old), _attributes(new)
    return [(value, new.get(key, _MISSING)) for key, value in old.items()]
