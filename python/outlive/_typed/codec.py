"""Writes values as JSON, and reads them again by their type annotations. Pydantic does the work."""

from __future__ import annotations

import json
from typing import Any

from outlive import _attributes

try:
    from pydantic import ConfigDict, TypeAdapter, ValidationError
    from typing_extensions import TypedDict
except ImportError as missing:
    missing.add_note("A typed state needs pydantic 2: install `outlive[pair]`.")
    raise

# By default, pydantic would take bytes for text, and write an infinite number as null.
_CONFIG = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64", ser_json_inf_nan="constants")


class Codec:
    """The encoding of one type."""

    def __init__(self, kind: Any, what: str) -> None:  # noqa: ANN401
        self._what = what
        # The keys of another map are data, which no message may show.
        self._has_fields = hasattr(kind, "__annotations__")
        # Pydantic takes no settings for a dataclass itself, but passes on those of a tuple.
        self._adapter: TypeAdapter[tuple[Any]] = TypeAdapter(tuple[kind], config=_CONFIG)

    @classmethod
    def of_fields(cls, kinds: dict[str, Any], what: str) -> Codec:
        """Return the codec for a dict with some of these keys."""
        fields = TypedDict("Fields", kinds, total=False)  # type: ignore[misc]
        # Otherwise code that lacks a parameter would drop its value.
        fields.__pydantic_config__ = {**_CONFIG, "extra": "forbid"}  # type: ignore[attr-defined]
        return cls(fields, what)

    def write(self, value: object) -> bytes:
        """Encode a value, which must have the type."""
        (plain,) = self._adapter.dump_python(
            (value,), mode="json", by_alias=True, round_trip=True, warnings="error"
        )
        return json.dumps(plain, separators=(",", ":")).encode()

    def write_checked(self, value: object) -> bytes:
        """Convert a value to the type, encode it, and make sure that it is read again as it is."""
        try:
            (converted,) = self._adapter.validate_python((value,))
        except ValidationError as error:
            raise self._misfit(error) from None
        written = self.write(converted)
        self.check_kept(converted, self.read(written))
        return written

    def check_kept(self, value: object, read: object) -> None:
        """Raise if a field of `value` has come back changed. Private attributes are no fields."""
        before, after = (
            self._adapter.dump_python((it,), round_trip=True, warnings=False)[0]
            for it in (value, read)
        )
        if _attributes.differs(before, after, value):
            fields = before if isinstance(before, dict) and isinstance(after, dict) else {}
            names = [it for it in fields if _attributes.differs(before[it], after.get(it), value)]
            place = f" in `{names[0]}`" if names and self._has_fields else ""
            message = (
                f"JSON changes {self._what}{place}: annotate exact types, and use no secret "
                "type, or validator that changes a value again"
            )
            raise TypeError(message)

    def read(self, written: bytes) -> Any:  # noqa: ANN401
        """Decode a value."""
        try:
            return self._adapter.validate_json(b"[%b]" % written)[0]
        except ValidationError as error:
            raise self._misfit(error) from None

    def _misfit(self, error: ValidationError) -> TypeError:
        """Leave out values and the keys of maps, since `outlive status` may show the text."""
        first = error.errors()[0]
        place = "".join(f" in `{name}`" for name in first["loc"][1:2])
        return TypeError(f"the annotations do not fit {self._what}{place}: {first['msg']}")
