"""Notes what a load adds to the stored objects, and what their classes have no place for."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

_Value = TypeVar("_Value")


@dataclass
class Changes:
    """What one load has found."""

    has_added: bool = False
    dropped: set[str] = field(default_factory=set)
    is_converted: bool = False
    """The state is of an earlier `VERSION`, so it may drop fields."""


_CHANGES: ContextVar[Changes | None] = ContextVar("outlive_changes", default=None)


def watch(read: Callable[[bytes], _Value], written: bytes) -> tuple[_Value, Changes]:
    """Read a value, and return it with what that has changed."""
    changes = Changes()
    token = _CHANGES.set(changes)
    try:
        return read(written), changes
    finally:
        _CHANGES.reset(token)


def note_added() -> None:
    """Note that a field has got its default."""
    if changes := _CHANGES.get():
        changes.has_added = True


def note_dropped(kind: type, names: Iterable[str]) -> None:
    """Note that the values of these fields are lost."""
    if changes := _CHANGES.get():
        changes.dropped.update(f'the field "{kind.__name__}.{name}"' for name in names)


def note_version(stored: int, own: int) -> None:
    """Note the `VERSION` that has stored the state, and the present one."""
    if changes := _CHANGES.get():
        changes.is_converted = stored < own
