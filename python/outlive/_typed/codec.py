"""The requests, replies, events and snapshots of a typed state, as exact values.

A reply or an event is the byte 0xc1, its hash as an integer of MessagePack, and its value. A
request is one byte for its kind, and then the same for a tuple of the method's name and its
arguments by name. It leaves out the parameters that have got their defaults, so that a key outlasts
a version that adds one. A snapshot is a map of `version` and `state`.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from pydantic import ConfigDict, TypeAdapter, ValidationError

from outlive._outlive import _hash_value
from outlive._typed.changes import note_version
from outlive._typed.names import Names, field_types
from outlive._typed.schema import Encoding, Method, Schema, misfit
from outlive._typed.values import Values

if TYPE_CHECKING:
    from collections.abc import Callable

HASHED = b"\xc1\xcf"
_HASHED_BYTES = len(HASHED) + 8
SNAPSHOT, _STATE = b"\x82\xa7version\xce", b"\xa5state"
_HEAD_BYTES = len(SNAPSHOT) + 4 + len(_STATE)
# A snapshot of up to this size is read back before it replaces the journal.
_TRIED_BYTES = 256 << 10


class Exact(Encoding):
    """The encoding from format level 5 on."""

    def __init__(self, schema: Schema) -> None:
        super().__init__(schema)
        methods = schema.methods.values()
        annotations = [kind for it in methods for kind in (it.reply, *it.parameters.values())]
        self.names = Names(schema.state, [schema.event, *annotations])
        self._values = Values(self.names)
        self._event = _conversion(schema.event, "an event")
        self._arguments = {
            (it.name, name): _conversion(kind, f"the arguments of `{it.name}` in `{name}`")
            for it in methods
            for name, kind in it.parameters.items()
        }

    def write_call(self, method: Method, arguments: dict[str, Any]) -> bytes:
        converted = {name: self._arguments[method.name, name](it) for name, it in arguments.items()}
        return self.rewrite_call(method.name, converted)

    def read_call(self, written: bytes) -> tuple[str, dict[str, Any]]:
        name, arguments = self._values.read(written, _HASHED_BYTES)
        return name, arguments

    def rewrite_call(self, name: str, arguments: dict[str, Any]) -> bytes:
        """Encode what `read_call` has returned. No validator runs again."""
        return self._write((name, arguments))

    def write_reply(self, method: Method, reply: object) -> bytes:  # noqa: ARG002
        return self._write(reply)

    def read_reply(self, method: Method, written: bytes) -> Any:  # noqa: ANN401, ARG002
        return self._values.read(written, _HASHED_BYTES)

    def write_event(self, event: object) -> bytes:
        return self._write(self._event(event))

    def read_event(self, written: bytes) -> Any:  # noqa: ANN401
        return self._values.read(written, _HASHED_BYTES)

    def write_state(self, state: object) -> bytes:
        written, is_cyclic = self._values.write(state)
        if is_cyclic or len(written) <= _TRIED_BYTES:
            self._try(written, is_cyclic=is_cyclic)
        return b"".join((SNAPSHOT, self.schema.version.to_bytes(4), _STATE, written))

    def read_state(self, snapshot: bytes) -> Any:  # noqa: ANN401
        version = int.from_bytes(snapshot[len(SNAPSHOT) : _HEAD_BYTES - len(_STATE)])
        note_version(version, self.schema.version)
        with _without_collector():
            if not self.schema.converts(version):
                return self._values.read(snapshot, _HEAD_BYTES)
            old = self._values.read_as_dicts(snapshot, _HEAD_BYTES)
            new = self.schema.state.from_previous(version, old)
            if isinstance(new, dict):
                kinds = field_types(self.schema.state)
                fields = {
                    name: _conversion(kinds.get(name, Any), f"the state in `{name}`")(it)
                    for name, it in new.items()
                }
                # Other objects may refer to the state itself.
                old.clear()
                old.update(fields)
                new = old
            return self._values.read(self._values.write(new)[0])

    def dump_state(self, state: object) -> bytes:
        """Return bytes that differ after any change of this very object."""
        return self._values.write(state)[0]

    def hash_state(self, state: object) -> tuple[int, int, int]:
        """Return the two hashes that members compare, and the size of the state."""
        written, _ = self._values.write(state)
        return *_hash_value(written), len(written)

    def _write(self, value: object) -> bytes:
        written, is_cyclic = self._values.write(value)
        if is_cyclic:
            self._try(written, is_cyclic=True)
        return b"".join((HASHED, _hash_value(written)[0].to_bytes(8), written))

    def _try(self, written: bytes, *, is_cyclic: bool) -> None:
        """Raise if it cannot be read. In a cycle, a constructor may get an incomplete value."""
        with _without_collector():
            read = self._values.read(written)
        if is_cyclic and _hash_value(self._values.write(read)[0])[1] != _hash_value(written)[1]:
            message = "a cycle of objects would come back changed: refer to them by their keys"
            raise TypeError(message)


def _conversion(kind: Any, what: str) -> Callable[[object], object]:  # noqa: ANN401
    """Return a function that leaves a value of this type as it is, and converts any other."""
    # Pydantic takes no settings for a dataclass itself, but passes on those of a tuple.
    adapter: TypeAdapter[tuple[Any]] = TypeAdapter(
        tuple[kind], config=ConfigDict(arbitrary_types_allowed=True)
    )

    def convert(value: object) -> object:
        with suppress(ValidationError):
            (checked,) = adapter.validate_python((value,), strict=True)
            # The result is a copy, which may lack a subclass or the sharing of its parts.
            return (
                value
                if checked is value or isinstance(checked, Iterator) or checked == value
                else checked
            )
        try:
            return adapter.validate_python((value,))[0]
        except ValidationError as error:
            raise misfit(what, error) from None

    return convert


@contextmanager
def _without_collector() -> Iterator[None]:
    """Pause the garbage collector, which would take most of the time of a load."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
