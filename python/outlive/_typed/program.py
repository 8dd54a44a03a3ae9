"""The `Service` that keeps a typed state. The compiled module adds keys, timers and events."""

from __future__ import annotations

import logging
from datetime import timedelta
from typing import TYPE_CHECKING, ClassVar

from outlive import _attributes
from outlive._typed.effects import TURN, Effect, Turn
from outlive._typed.schema import QUERY, TIMER
from outlive.service import Service

if TYPE_CHECKING:
    from outlive._typed.schema import Schema

_LOG = logging.getLogger("outlive")
# The settings of a `Service`, and their names in a typed state.
_SETTINGS = {
    "compare_replies": "COMPARES_REPLIES",
    "queries_use_time": "QUERIES_USE_TIME",
    "replays_alike": "REPLAYS_ALIKE",
    "stable_snapshots": "STABLE_SNAPSHOTS",
    "undo_exceptions": "UNDO_EXCEPTIONS",
}


class Program(Service):
    """Use `Program.of` to get the class for one state."""

    schema: ClassVar[Schema]
    outlive_is_rehearsed: ClassVar[bool]
    """Each command fails if a snapshot would not bring its changes back."""
    outlive_retention: ClassVar[tuple[float | None, int | None, int | None]]
    """Seconds for keys, bytes for keys and bytes for events. None stands for the default."""

    @classmethod
    def of(cls, schema: Schema, *, is_rehearsed: bool) -> type[Program]:
        """Return a subclass in the state's module, so that it has the edition of that code."""
        state = schema.state
        kept, *sizes = (
            getattr(state, name, None) for name in ("KEYS_KEPT_FOR", "KEY_BYTES", "EVENT_BYTES")
        )
        seconds = kept.total_seconds() if isinstance(kept, timedelta) else kept
        attributes = {
            **{name: getattr(state, its, getattr(cls, name)) for name, its in _SETTINGS.items()},
            "__module__": state.__module__,
            "schema": schema,
            "outlive_is_rehearsed": is_rehearsed,
            "outlive_retention": (seconds, *sizes),
        }
        return type(f"{state.__qualname__}{schema.version}", (cls,), attributes)

    def __init__(self) -> None:
        self._state = self.schema.state()
        self._effects: list[Effect] = []

    def is_read_only(self, request: bytes) -> bool:
        return request.startswith(QUERY)

    def apply(self, request: bytes, at: float) -> bytes:
        try:
            reply = self._call(request, Turn(self.schema, at, self._effects))
        except Exception:
            if request.startswith(TIMER):
                _LOG.exception("the command of a timer has raised an exception")
            raise
        if self.outlive_is_rehearsed:
            self._check_attributes()
        return reply

    def query(self, request: bytes, at: float) -> bytes:
        return self._call(request, Turn(self.schema, at, None))

    def take_effects(self) -> list[Effect]:
        """Return those of the last command, also if that has raised."""
        effects, self._effects = self._effects, []
        return effects

    def can_read(self, request: bytes) -> bool:
        """Tell whether this code knows the method and its arguments."""
        try:
            self.schema.read_request(request)
        except TypeError:
            return False
        return True

    def snapshot(self) -> bytes:
        return self._write()[0]

    def restore(self, snapshot: bytes) -> None:
        try:
            self._state = self.schema.read_state(snapshot)
        except Exception:
            # The member's own message names no line of `from_previous`.
            _LOG.exception("the state cannot be restored")
            raise

    def _call(self, request: bytes, turn: Turn) -> bytes:
        method, arguments = self.schema.read_request(request)
        token = TURN.set(turn)
        try:
            reply = method.reply.write(getattr(self._state, method.name)(**arguments))
        finally:
            TURN.reset(token)
        if not method.is_query:
            # Raised only in the caller, a misfit would look like a command that was refused.
            method.reply.read(reply)
        return reply

    def _write(self) -> tuple[bytes, object]:
        """Return a snapshot, and the state that it restores.

        Python does not enforce annotations. So this raises for a snapshot that no member could
        load, or that changes a field, before that replaces the journal.
        """
        snapshot = self.schema.write_state(self._state)
        restored = self.schema.read_state(snapshot)
        if restored != self._state:
            self.schema.check_kept(self._state, restored)
        return snapshot, restored

    def _check_attributes(self) -> None:
        if lost := _attributes.differing(self._state, self._write()[1]):
            names = ", ".join(f"`{name}`" for name in lost)
            message = f"a snapshot loses {names}, or a part of that: keep the state in fields"
            raise AssertionError(message)
