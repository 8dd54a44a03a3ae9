"""What a typed state's class declares, and what an encoding of its data has to offer."""

from __future__ import annotations

import dataclasses
import inspect
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, get_type_hints

if TYPE_CHECKING:
    from collections.abc import Callable

    from pydantic import ValidationError

# The first byte of a request.
COMMAND, QUERY, TIMER = b"c", b"q", b"t"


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
        self.parameters = {it.name: hints.get(it.name, Any) for it in parameters}
        self.reply = hints.get("return", Any)


class Schema:
    """What the annotations of a state's class say."""

    def __init__(self, state: type[Any]) -> None:
        if not (dataclasses.is_dataclass(state) or hasattr(state, "model_validate")):
            message = f"`{state.__name__}` must be a dataclass or a pydantic model"
            raise TypeError(message)
        self.state: type[Any] = state
        self.version: int = getattr(state, "VERSION", 1)
        self.event = getattr(state, "EVENT", Any)
        self.methods = {
            name: Method(name, function)
            for name, function in inspect.getmembers_static(state, inspect.isfunction)
            if hasattr(function, "outlive_kind")
        }

    def method(self, function: Callable[..., object]) -> Method:
        """Find a method, which may be bound or be that of another version of the class."""
        name = getattr(function, "__name__", None)
        if name not in self.methods:
            owner = self.state.__name__
            message = f"{name or function!r} is no @outlive.command or @outlive.query of `{owner}`"
            raise TypeError(message)
        return self.methods[name]

    def converts(self, version: int) -> bool:
        """Tell whether a state of this version goes through `from_previous`. A later one raises."""
        if version > self.version:
            message = (
                f"the data is version {version} of `{self.state.__name__}`, and this program knows "
                f"{self.version}: upgrade it"
            )
            raise ValueError(message)
        return version < self.version and hasattr(self.state, "from_previous")


class Encoding(ABC):
    """Its methods raise `TypeError` for a value that does not fit, or that cannot be stored."""

    def __init__(self, schema: Schema) -> None:
        self.schema = schema

    def request(self, method: Method, arguments: tuple[object, ...]) -> bytes:
        """Encode a call."""
        written = self.write_call(method, method.signature.bind(*arguments).arguments)
        return (QUERY if method.is_query else COMMAND) + written

    def timer(self, function: Callable[..., object], arguments: tuple[object, ...]) -> bytes:
        """Encode the command of a timer."""
        method = self.schema.method(function)
        if method.is_query:
            message = f"a timer needs a command, and `{method.name}` is a query"
            raise TypeError(message)
        return TIMER + self.request(method, arguments)[1:]

    def read_request(self, request: bytes) -> tuple[Method, dict[str, Any]]:
        """Decode a call, which other code may have made."""
        name, arguments = self.read_call(request[1:])
        method = self.schema.methods.get(name)
        if method is None or method.is_query != request.startswith(QUERY):
            message = f"`{self.schema.state.__name__}` has no such method: {name!r}"
            raise TypeError(message)
        method.signature.bind(**arguments)
        return method, arguments

    @abstractmethod
    def write_call(self, method: Method, arguments: dict[str, Any]) -> bytes: ...

    @abstractmethod
    def read_call(self, written: bytes) -> tuple[str, dict[str, Any]]: ...

    @abstractmethod
    def write_reply(self, method: Method, reply: object) -> bytes: ...

    @abstractmethod
    def read_reply(self, method: Method, written: bytes) -> Any: ...  # noqa: ANN401

    @abstractmethod
    def write_event(self, event: object) -> bytes: ...

    @abstractmethod
    def read_event(self, written: bytes) -> Any: ...  # noqa: ANN401

    @abstractmethod
    def write_state(self, state: object) -> bytes: ...

    @abstractmethod
    def read_state(self, snapshot: bytes) -> Any:  # noqa: ANN401
        """Decode a snapshot, and convert that of an earlier version."""


def misfit(what: str, error: ValidationError) -> TypeError:
    """Leave out values and the keys of maps, since `outlive status` may show the text."""
    return TypeError(f"the annotations do not fit {what}: {error.errors()[0]['msg']}")
