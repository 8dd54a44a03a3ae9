"""The `Service` that keeps a typed state. The compiled module adds keys, timers and events."""

from __future__ import annotations

import decimal
import logging
from datetime import timedelta
from typing import TYPE_CHECKING, Any, ClassVar

from outlive._typed.changes import Changes, watch
from outlive._typed.effects import TURN, Effect, Turn
from outlive._typed.schema import QUERY, TIMER, Encoding, Method, Schema
from outlive.errors import Refused
from outlive.service import Service

try:
    from outlive._typed.codec import HASHED, SNAPSHOT, Exact
    from outlive._typed.json_codec import Json
except ImportError as missing:
    missing.add_note("A typed state needs pydantic 2: install `outlive[pair]`.")
    raise

if TYPE_CHECKING:
    from contextlib import AbstractContextManager

_LOG = logging.getLogger("outlive")
# The settings of a `Service`, and their names in a typed state.
_SETTINGS = {
    "compare_replies": "COMPARES_REPLIES",
    "queries_use_time": "QUERIES_USE_TIME",
    "replays_alike": "REPLAYS_ALIKE",
    "stable_snapshots": "STABLE_SNAPSHOTS",
    "undo_exceptions": "UNDO_EXCEPTIONS",
}
# The format level from which values are stored exactly.
_EXACT_LEVEL = 5
_UNDONE = (
    "a command has raised an exception, and all calls wait while it is undone: to refuse a "
    "request, raise `outlive.Refused` before any change"
)


class Encodings:
    """Those of one member. Each piece of data begins with the mark of its own."""

    def __init__(self, schema: Schema) -> None:
        self.schema, self.exact, self.json = schema, Exact(schema), Json(schema)
        self.present: Encoding = self.exact
        """That of the member's state, and so of the calls that it gets."""

    def of(self, written: bytes, start: int = 0) -> Encoding:
        return self.exact if written.startswith((HASHED, SNAPSHOT), start) else self.json

    def read_reply(self, method: Method, written: bytes) -> Any:  # noqa: ANN401
        return self.of(written).read_reply(method, written)

    def read_event(self, written: bytes) -> Any:  # noqa: ANN401
        return self.of(written).read_event(written)


class Program(Service):
    """Use `Program.of` to get the class for one state."""

    undo_exceptions = True
    encodings: ClassVar[Encodings]
    decimals: ClassVar[decimal.Context]
    """That of the code which has created the pair. A member's threads would have the default."""
    outlive_is_rehearsed: ClassVar[bool]
    """A command fails if the state cannot be stored afterwards, or if its refusal comes late."""
    outlive_retention: ClassVar[tuple[float | None, int | None, int | None]]
    """Seconds for keys, bytes for keys and bytes for events. None stands for the default."""

    @classmethod
    def of(cls, state: type[Any], *, is_rehearsed: bool) -> type[Program]:
        """Return a subclass in the state's module, so that it has the edition of that code."""
        encodings = Encodings(Schema(state))
        # A member could only stop at this, with less to say.
        encodings.exact.write_state(state())
        kept, *sizes = (
            getattr(state, name, None) for name in ("KEYS_KEPT_FOR", "KEY_BYTES", "EVENT_BYTES")
        )
        seconds = kept.total_seconds() if isinstance(kept, timedelta) else kept
        attributes = {
            **{name: getattr(state, its, getattr(cls, name)) for name, its in _SETTINGS.items()},
            "__module__": state.__module__,
            "encodings": encodings,
            "decimals": decimal.getcontext().copy(),
            "outlive_is_rehearsed": is_rehearsed,
            "outlive_retention": (seconds, *sizes),
        }
        return type(f"{state.__qualname__}{encodings.schema.version}", (cls,), attributes)

    def __init__(self) -> None:
        with decimal.localcontext(self.decimals):
            self._state = self.encodings.schema.state()
        self._effects: list[Effect] = []
        # It is replicated with the state. The first snapshot, command or primary decides it.
        self._encoding: Encoding | None = None
        self.changes = Changes()
        """Those of `restore`."""

    def adopt_level(self, level: int) -> bool:
        """Choose the encoding of a new primary. Return whether it must begin with a snapshot.

        Members that have read a state from JSON may differ in what JSON does not keep. So the
        encoding changes only with a snapshot that all of them load. It raises, and keeps JSON, if
        the state has a value that cannot be stored.
        """
        exact, before = self.encodings.exact, self._encoding
        if level < _EXACT_LEVEL:
            self._adopt(before or self.encodings.json)
        elif before is not exact:
            exact.write_state(self._state)
            self._adopt(exact)
            return True
        return False

    def is_read_only(self, request: bytes) -> bool:
        return request.startswith(QUERY)

    def apply(self, request: bytes, at: float) -> bytes:
        if self._encoding is not self.encodings.exact:
            self._adopt(self.encodings.of(request, 1))
        try:
            reply = self._command(request, at)
        except Exception as error:
            if request.startswith(TIMER):
                _LOG.exception("the command of a timer has raised an exception")
            elif self.undo_exceptions and not isinstance(error, Refused):
                _LOG.exception(_UNDONE)
            raise
        if self.outlive_is_rehearsed:
            self.snapshot()
        return reply

    def query(self, request: bytes, at: float) -> bytes:
        return self._call(request, at, None)

    def take_effects(self) -> list[Effect]:
        """Return those of the last command, also if that has raised."""
        effects, self._effects = self._effects, []
        return effects

    def can_read(self, request: bytes) -> bool:
        """Tell whether this code knows the method and its arguments."""
        try:
            self.encodings.of(request, 1).read_request(request)
        except (TypeError, ValueError):
            return False
        return True

    def refit(self, request: bytes) -> tuple[bytes, Changes] | None:
        """Encode a timer's command again, if reading it adds or drops fields of its arguments."""
        exact = self.encodings.exact
        if self.encodings.of(request, 1) is not exact:
            return None
        with self._decimals_of(exact):
            call, changes = watch(exact.read_call, request[1:])
        is_changed = changes.has_added or changes.dropped
        return (request[:1] + exact.rewrite_call(*call), changes) if is_changed else None

    def shape(self) -> int:
        """Return what tells this code from that with other fields."""
        return self.encodings.exact.names.checksum_of_fields()

    def as_json(self, request: bytes) -> bytes:
        """Encode a request as release 0.4.0 did, to compare it with a key from that time."""
        return request[:1] + self.encodings.json.write_call(
            *self.encodings.exact.read_request(request)
        )

    def snapshot(self) -> bytes:
        return (self._encoding or self.encodings.exact).write_state(self._state)

    def state_hashes(self) -> tuple[int, int, int] | None:
        """Return what members compare in place of their snapshots."""
        exact = self.encodings.exact
        return exact.hash_state(self._state) if self._encoding is exact else None

    def restore(self, snapshot: bytes) -> None:
        encoding = self.encodings.of(snapshot)
        try:
            with self._decimals_of(encoding):
                self._state, self.changes = watch(encoding.read_state, snapshot)
        except Exception:
            # The member's own message names no line of `from_previous`.
            _LOG.exception("the state cannot be restored")
            raise
        self._adopt(encoding)

    def _adopt(self, encoding: Encoding) -> None:
        self._encoding = self.encodings.present = encoding

    def _command(self, request: bytes, at: float) -> bytes:
        """Only a test can afford to check all of the state after a refusal."""
        dump = self.encodings.exact.dump_state if self.outlive_is_rehearsed else lambda _: b""
        before = dump(self._state)
        try:
            return self._call(request, at, self._effects)
        except Refused as refusal:
            if self._effects or dump(self._state) != before:
                message = (
                    "the command has changed something before it has raised `Refused`: refuse "
                    "earlier, or raise another exception"
                )
                raise RuntimeError(message) from refusal
            raise

    def _call(self, request: bytes, at: float, effects: list[Effect] | None) -> bytes:
        method, arguments = self.encodings.of(request, 1).read_request(request)
        encoding = self._encoding or self.encodings.exact
        token = TURN.set(Turn(encoding, at, effects))
        try:
            with self._decimals_of(encoding):
                return encoding.write_reply(method, getattr(self._state, method.name)(**arguments))
        finally:
            TURN.reset(token)

    def _decimals_of(self, encoding: Encoding) -> AbstractContextManager[object]:
        """Keep the default for a journal in JSON, which must give the results of release 0.4.0."""
        return decimal.localcontext(self.decimals if encoding is self.encodings.exact else None)
