"""What the methods of a typed state use: their marks, the time, timers and events."""

from __future__ import annotations

import inspect
import math
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Literal, TypeVar, TypeVarTuple

from outlive.errors import Invalid

if TYPE_CHECKING:
    from outlive._typed.schema import Encoding

_Method = TypeVar("_Method", bound=Callable[..., Any])
_Arguments = TypeVarTuple("_Arguments")
# A timer's name, its delay in milliseconds, and its command. An event has only the last of these,
# and a cancellation only the first.
Effect = tuple[str | None, int, bytes | None]
_LONGEST_MS = 2**64 - 1


@dataclass
class Turn:
    """The request that is being carried out."""

    encoding: Encoding
    at: float
    effects: list[Effect] | None
    """None in a query."""


TURN: ContextVar[Turn] = ContextVar("outlive_turn")


def command(method: _Method) -> _Method:
    """Mark a method that changes the state.

    Both members run it, so it may depend on the state, its arguments and `outlive.now()`, and on
    nothing else. An exception reaches the caller as `ServiceError`, and the primary undoes the
    command by loading its state again. To refuse a request without that pause, raise
    `outlive.Refused` before any change.
    """
    return _mark(method, "command")


def query(method: _Method) -> _Method:
    """Mark a method that only reads the state."""
    return _mark(method, "query")


def now() -> float:
    """Return the time of the present command or query, in seconds since 1970."""
    return _turn().at


def emit(event: object) -> None:
    """Emit an event, which is committed together with the present command."""
    _effects().append((None, 0, _turn().encoding.write_event(event)))


def schedule(
    name: str | int,
    after: float | timedelta,
    method: Callable[[*_Arguments], object],
    *arguments: *_Arguments,
) -> None:
    """Set a timer, which calls a command of the state once, `after` so many seconds.

    It replaces any timer with this name. If it falls due while no member serves, the next primary
    fires it. If the command raises, it is undone, and tried again later.
    """
    effects = _effects()
    seconds = after.total_seconds() if isinstance(after, timedelta) else after
    # The rounding keeps 0.7 s from becoming 701 ms.
    after_ms = min(max(math.ceil(round(seconds * 1000, 3)), 0), _LONGEST_MS)
    effects.append((_name(name), after_ms, _turn().encoding.timer(method, arguments)))


def cancel(name: str | int) -> None:
    """Remove the timer with this name, if there is one."""
    _effects().append((_name(name), 0, None))


def _mark(method: _Method, kind: Literal["command", "query"]) -> _Method:
    if inspect.iscoroutinefunction(method):
        message = f"the {kind} `{method.__name__}` must not be async: emit an event for slow work"
        raise TypeError(message)
    method.outlive_kind = kind  # type: ignore[attr-defined]
    return method


def _name(name: str | int) -> str:
    # A lone surrogate raises here, where it fails only this command.
    return str(name).encode().decode()


def _turn() -> Turn:
    if (turn := TURN.get(None)) is None:
        message = "only a method that a pair calls can do this; in tests, use a `Rehearsal`"
        raise Invalid(message)
    return turn


def _effects() -> list[Effect]:
    if (effects := _turn().effects) is None:
        message = "a query can neither emit events nor change timers: make it a command"
        raise Invalid(message)
    return effects
