"""The encoding of release 0.4.0: JSON, which pydantic reads by the annotations.

A pair still writes it below format level 5, so that 0.4.0 can take over. It does not keep all
values, and refuses those of which it can tell.

A request is one byte for its kind, and then `{"METHOD":{"PARAMETER":VALUE}}`. A snapshot is
`{"version":1,"state":VALUE}`.
"""

from __future__ import annotations

import json
import re
from functools import cached_property
from typing import Any

from pydantic import ConfigDict, TypeAdapter, ValidationError
from typing_extensions import TypedDict

from outlive import _attributes
from outlive._typed.schema import Encoding, Method, Schema, misfit

# By default, pydantic would take bytes for text, and write an infinite number as null.
_CONFIG = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64", ser_json_inf_nan="constants")
_SNAPSHOT = re.compile(rb'\{"version":(\d+),"state":')


class Json(Encoding):
    """It describes a type to pydantic only when it meets such data, since that fails for some."""

    def __init__(self, schema: Schema) -> None:
        super().__init__(schema)
        methods = schema.methods.items()
        self._state, self._event = _Type(schema.state, "the state"), _Type(schema.event, "an event")
        self._arguments = {
            name: _Type(_fields(it), f"the arguments of `{name}`") for name, it in methods
        }
        self._replies = {name: _Type(it.reply, f"the reply of `{name}`") for name, it in methods}

    def write_call(self, method: Method, arguments: dict[str, Any]) -> bytes:
        return b'{"%b":%b}' % (
            method.name.encode(),
            self._arguments[method.name].write_checked(arguments),
        )

    def read_call(self, written: bytes) -> tuple[str, dict[str, Any]]:
        name, _, arguments = written[2:-1].partition(b'":')
        kind = self._arguments.get(name.decode())
        return name.decode(), kind.read(arguments) if kind else {}

    def write_reply(self, method: Method, reply: object) -> bytes:
        written = self._replies[method.name].write(reply)
        if not method.is_query:
            # Raised only in the caller, a misfit would look like a command that was refused.
            self.read_reply(method, written)
        return written

    def read_reply(self, method: Method, written: bytes) -> Any:  # noqa: ANN401
        return self._replies[method.name].read(written)

    def write_event(self, event: object) -> bytes:
        return self._event.write_checked(event)

    def read_event(self, written: bytes) -> Any:  # noqa: ANN401
        return self._event.read(written)

    def write_state(self, state: object) -> bytes:
        return b'{"version":%d,"state":%b}' % (self.schema.version, self._state.write_kept(state))

    def read_state(self, snapshot: bytes) -> Any:  # noqa: ANN401
        state, name = self.schema.state, self.schema.state.__name__
        if not (head := _SNAPSHOT.match(snapshot)):
            message = f"the data is not a typed state's in Python, and this program keeps `{name}`"
            raise ValueError(message)
        version, written = int(head[1]), snapshot[head.end() : -1]
        if self.schema.converts(version):
            converted = state.from_previous(version, json.loads(written))
            is_plain = isinstance(converted, dict)
            written = json.dumps(converted).encode() if is_plain else self._state.write(converted)
        return self._state.read(written)


def _fields(method: Method) -> Any:  # noqa: ANN401
    fields = TypedDict("Fields", method.parameters, total=False)  # type: ignore[misc]
    # Otherwise code that lacks a parameter would drop its value.
    fields.__pydantic_config__ = {**_CONFIG, "extra": "forbid"}  # type: ignore[attr-defined]
    return fields


class _Type:
    def __init__(self, kind: Any, what: str) -> None:  # noqa: ANN401
        self._kind, self._what = kind, what

    @cached_property
    def _adapter(self) -> TypeAdapter[tuple[Any]]:
        # Pydantic takes no settings for a dataclass itself, but passes on those of a tuple.
        return TypeAdapter(tuple[self._kind], config=_CONFIG)  # type: ignore[name-defined]

    def write(self, value: object) -> bytes:
        (plain,) = self._adapter.dump_python(
            (value,), mode="json", by_alias=True, round_trip=True, warnings="error"
        )
        return json.dumps(plain, separators=(",", ":")).encode()

    def write_checked(self, value: object) -> bytes:
        """Convert a value to the type first."""
        try:
            (converted,) = self._adapter.validate_python((value,))
        except ValidationError as error:
            raise self._misfit(error) from None
        return self.write_kept(converted)

    def write_kept(self, value: object) -> bytes:
        """Raise if a field of the value would come back changed."""
        written = self.write(value)
        if (read := self.read(written)) != value:
            before, after = (
                self._adapter.dump_python((it,), round_trip=True, warnings=False)[0]
                for it in (value, read)
            )
            if _attributes.differs(before, after, value):
                message = (
                    f"JSON changes {self._what}: run `outlive upgrade finish`, and switch over"
                )
                raise TypeError(message)
        return written

    def read(self, written: bytes) -> Any:  # noqa: ANN401
        try:
            return self._adapter.validate_json(b"[%b]" % written)[0]
        except ValidationError as error:
            raise self._misfit(error) from None

    def _misfit(self, error: ValidationError) -> TypeError:
        place = "".join(f" in `{name}`" for name in error.errors()[0]["loc"][1:2])
        return misfit(self._what + place, error)
