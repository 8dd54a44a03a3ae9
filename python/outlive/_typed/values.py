"""Writes and reads values exactly. The compiled module walks them, and has the format."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Any, ClassVar

from outlive._outlive import _read_value, _write_value
from outlive._typed.shapes import Parts, Record, Shape, UnknownMemberError, other_kind, shape_of

if TYPE_CHECKING:
    from outlive._typed.names import Names


class Values:
    """The values of one program."""

    def __init__(self, names: Names) -> None:
        self._shape_of = cache(lambda kind: shape_of(kind, names))
        self._shape_named = cache(lambda name: self._shape_of(names.find(name)))

    def write(self, value: object) -> tuple[bytes, bool]:
        """Return the bytes, and whether the value contains itself."""
        return _write_value(value, self._shape_to_write)

    def read(self, written: bytes, start: int = 0) -> Any:  # noqa: ANN401
        """Decode the value that begins at this byte."""
        missing: list[_Missing] = []

        def failed(error: Exception) -> _Missing:
            missing.append(_Missing(error))
            return missing[-1]

        value = _read_value(written, start, self._shape_named, failed)
        if missing:
            # A class may have gone with the only field that had its objects. This raises otherwise.
            self.write(value)
        return value

    def read_as_dicts(self, written: bytes, start: int) -> Any:  # noqa: ANN401
        """As `read`, but dataclasses, models and objects of unknown classes become `Stored`.

        A named tuple whose class is gone, or is no longer one, becomes a tuple.
        """

        def shape_named(name: str) -> Shape:
            try:
                shape = self._shape_named(name)
            except TypeError:
                return _AsDict(None, name)
            return _AsDict(shape.kind, name) if isinstance(shape, Record) else _Either(shape)

        def failed(error: Exception) -> object:
            return error.value if isinstance(error, UnknownMemberError) else _Missing(error)

        return _read_value(written, start, shape_named, failed)

    def _shape_to_write(self, kind: Any) -> Shape:  # noqa: ANN401
        own: Shape | None = getattr(kind, "outlive_shape", None)
        return own or self._shape_of(kind)


class Stored(dict[str, Any]):
    """The fields of an object of an earlier version. It is written as that object again.

    It also passes for an instance of the object's class. Otherwise pydantic would take it for the
    first class of a union that fits.
    """

    __hash__ = object.__hash__  # type: ignore[assignment]
    outlive_shape: ClassVar[Shape]
    outlive_others: tuple[Any, Any] = (None, None)

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401
        try:
            return self[name]
        except KeyError:
            raise AttributeError(name) from None


class _AsDict(Shape):
    def __init__(self, original: type | None, name: str) -> None:
        disguise = {"__class__": property(lambda it: original or type(it)), "outlive_shape": self}
        super().__init__(type("Stored", (Stored,), disguise), name)

    def split(self, value: Stored) -> Parts:
        unset, hidden = value.outlive_others
        unset = unset.intersection(value) if isinstance(unset, frozenset) else None
        return None, dict(value), unset or None, hidden

    def create(self, arguments: object) -> object:
        if isinstance(arguments, list):
            # The member of an enum that is gone becomes its value.
            return arguments[1]
        return arguments[1:] if isinstance(arguments, tuple) and arguments[1:] else self.kind()

    def fill(self, value: object, fields: dict[str, Any], rest: object, hidden: object) -> None:
        state, items, entries = rest if isinstance(rest, tuple) else (None, (), {})
        if items or not isinstance(value, Stored) or not isinstance(state, dict | None):
            raise other_kind(self.name)
        value.update(fields | (state or {}) | entries)
        value.outlive_others = rest, hidden


class _Either(Shape):
    """A class that is no record. It was one if an object has no arguments."""

    def __init__(self, present: Shape) -> None:
        super().__init__(present.kind, present.name)
        self._present, self._former = present, _AsDict(None, present.name)

    def create(self, arguments: object) -> object:
        return (self._former if arguments is None else self._present).create(arguments)

    def fill(self, value: object, fields: dict[str, Any], rest: object, hidden: object) -> None:
        shape = self._former if isinstance(value, Stored) else self._present
        shape.fill(value, fields, rest, hidden)


class _Missing:
    """Takes the place of an object that cannot be created. Writing it raises the reason."""

    outlive_shape: ClassVar[Shape]

    def __init__(self, error: Exception) -> None:
        self.error = error


class _Raising(Shape):
    def split(self, value: _Missing) -> Parts:
        raise value.error


_Missing.outlive_shape = _Raising(_Missing, "")
