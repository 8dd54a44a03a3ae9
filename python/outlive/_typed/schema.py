"""The requests and snapshots of a typed state.

A request is one byte for its kind, and then `{"METHOD":{"PARAMETER":VALUE}}`. It leaves out the
parameters that have got their defaults, so that a key outlasts a version that adds one. A snapshot
is `{"version":1,"state":VALUE}`.
"""

from __future__ import annotations

import dataclasses
import inspect
import json
import re
from typing import TYPE_CHECKING, Any, get_type_hints

from outlive._typed.codec import Codec

if TYPE_CHECKING:
    from collections.abc import Callable

COMMAND, QUERY, TIMER = b"c", b"q", b"t"
_SNAPSHOT = re.compile(rb'\{"version":(\d+),"state":')


class Method:
    """A command or a query."""

    def __init__(self, name: str, function: Any) -> None:  # noqa: ANN401
        self.name = name
        self.is_query: bool = function.outlive_kind == "query"
        _self, *parameters = inspect.signature(function).parameters.values()
        if any(it.kind != it.POSITIONAL_OR_KEYWORD for it in parameters):
            message = f"the parameters of `{name}` must be ordinary ones, without `*` or `/`"
            raise TypeError(message)
        self.signature = inspect.Signature(parameters)
        hints = get_type_hints(function, include_extras=True)
        kinds = {it.name: hints.get(it.name, Any) for it in parameters}
        self.arguments = Codec.of_fields(kinds, f"the arguments of `{name}`")
        self.reply = Codec(hints.get("return", Any), f"the reply of `{name}`")

    def request(self, arguments: tuple[object, ...]) -> bytes:
        """Encode a call. It raises `TypeError` for arguments that do not fit."""
        written = self.arguments.write_checked(self.signature.bind(*arguments).arguments)
        return b'%b{"%b":%b}' % (QUERY if self.is_query else COMMAND, self.name.encode(), written)


class Schema:
    """What the annotations of a state's class say."""

    def __init__(self, state: type[Any]) -> None:
        if not (dataclasses.is_dataclass(state) or hasattr(state, "model_validate")):
            message = f"`{state.__name__}` must be a dataclass or a pydantic model"
            raise TypeError(message)
        self.state: type[Any] = state
        self.version: int = getattr(state, "VERSION", 1)
        self.event = Codec(getattr(state, "EVENT", Any), "an event")
        self._codec = Codec(state, "the state")
        self._methods = {
            name: Method(name, function)
            for name, function in inspect.getmembers_static(state, inspect.isfunction)
            if hasattr(function, "outlive_kind")
        }

    def method(self, function: Callable[..., object]) -> Method:
        """Find a method, which may be bound or be that of another version of the class."""
        name = getattr(function, "__name__", None)
        if name not in self._methods:
            owner = self.state.__name__
            message = f"{name or function!r} is no @outlive.command or @outlive.query of `{owner}`"
            raise TypeError(message)
        return self._methods[name]

    def timer(self, function: Callable[..., object], arguments: tuple[object, ...]) -> bytes:
        """Encode the command of a timer."""
        method = self.method(function)
        if method.is_query:
            message = f"a timer needs a command, and `{method.name}` is a query"
            raise TypeError(message)
        return TIMER + method.request(arguments)[1:]

    def read_request(self, request: bytes) -> tuple[Method, dict[str, Any]]:
        """Decode a call, which other code may have made. It raises if that does not fit."""
        name, _, written = request[3:-1].partition(b'":')
        method = self._methods.get(name.decode())
        if method is None or method.is_query != request.startswith(QUERY):
            message = f"`{self.state.__name__}` has no such method: {name.decode()!r}"
            raise TypeError(message)
        arguments = method.arguments.read(written)
        method.signature.bind(**arguments)
        return method, arguments

    def write_state(self, state: object) -> bytes:
        """Encode a snapshot."""
        return b'{"version":%d,"state":%b}' % (self.version, self._codec.write(state))

    def check_kept(self, state: object, restored: object) -> None:
        """Raise if a snapshot has changed one of the state's fields."""
        self._codec.check_kept(state, restored)

    def read_state(self, snapshot: bytes) -> Any:  # noqa: ANN401
        """Decode a snapshot, and convert that of an earlier version."""
        name = self.state.__name__
        if not (head := _SNAPSHOT.match(snapshot)):
            message = f"the data is not a typed state's in Python, and this program keeps `{name}`"
            raise ValueError(message)
        version, written = int(head[1]), snapshot[head.end() : -1]
        if version > self.version:
            message = (
                f"the data is version {version} of `{name}`, and this program knows "
                f"{self.version}: upgrade it"
            )
            raise ValueError(message)
        if version < self.version and hasattr(self.state, "from_previous"):
            converted = self.state.from_previous(version, json.loads(written))
            is_plain = isinstance(converted, dict)
            written = json.dumps(converted).encode() if is_plain else self._codec.write(converted)
        return self._codec.read(written)
