"""Takes objects apart, and puts them together again, without running validators.

An object has four parts, each of which may be None:

- the *arguments* that create it,
- its *fields* by name,
- the *rest*, such as the names of a model's unset fields, or the items of a `deque`,
- a *hidden* part, which is stored but not compared, such as a model's private attributes.
"""

from __future__ import annotations

import copy
import copyreg
import dataclasses
import logging
import operator
import re
import sys
from contextlib import suppress
from enum import Enum
from functools import cache, cached_property, reduce
from pathlib import PurePath
from types import FunctionType, MemberDescriptorType
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

from pydantic import BaseModel, TypeAdapter
from pydantic_core import PydanticUndefined

from outlive._typed.changes import note_added, note_dropped

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from outlive._typed.names import Names

Parts = tuple[Any, dict[str, Any] | None, Any, dict[str, Any] | None]
_NEW, _CALL = 0, 1
_REDUCING = ("__reduce__", "__reduce_ex__")
# The only functions that a load calls, by package and name. Their classes have no other way. Each
# is found through public names, because the private ones differ between versions.
_FUNCTIONS: dict[tuple[str, str], Callable[[], Any]] = {
    ("re", "_compile"): lambda: re.compile,
    ("logging", "getLogger"): lambda: logging.getLogger,
    ("numpy", "scalar"): lambda: sys.modules["numpy"].float64().__reduce__()[0],
    ("numpy", "_reconstruct"): lambda: sys.modules["numpy"].empty(0).__reduce__()[0],
}
_set = object.__setattr__


class Shape:
    """The way in which the objects of one class are stored."""

    usual_names: frozenset[str] | None = None
    """An object with exactly these in its `__dict__` has only fields, and needs no `split`."""
    is_model = False

    def __init__(self, kind: Any, name: str) -> None:  # noqa: ANN401
        self.kind, self.name = kind, name

    def split(self, value: Any) -> Parts:  # noqa: ANN401
        raise NotImplementedError

    def create(self, arguments: Any) -> object:  # noqa: ANN401
        raise NotImplementedError

    def fill(self, value: Any, fields: dict[str, Any], rest: Any, hidden: Any) -> None:  # noqa: ANN401
        """Complete what `create` has returned, unless the object has only arguments."""
        raise NotImplementedError


def shape_of(kind: Any, names: Names) -> Shape:  # noqa: ANN401
    """Raise `TypeError` for a class whose objects cannot be stored."""
    if not isinstance(kind, type):
        raise _refusal(type(kind))
    if issubclass(kind, type) or kind is FunctionType:
        return _by_name(kind, names)
    name = names.of(kind)
    if issubclass(kind, Enum):
        return _Member(kind, name)
    if kind in _SIMPLE:
        return _Simple(kind, name, *_SIMPLE[kind])
    is_ordinary = all(_definer(kind, it) is object for it in _REDUCING)
    if is_ordinary and issubclass(kind, BaseModel) and _definer(kind, "__getstate__") is BaseModel:
        return _Model(kind, name)
    # A frozen dataclass with slots gets a `__getstate__` that omits the names of its fields.
    has_state = getattr(kind.__getstate__, "__module__", "dataclasses") != "dataclasses"
    is_record = dataclasses.is_dataclass(kind) and _definer(kind, "__new__") is object
    return (
        Record(kind, name)
        if is_ordinary and is_record and not has_state
        else _Reduced(kind, name, names)
    )


class _Simple(Shape):
    """One value stands for the object."""

    def __init__(
        self, kind: type, name: str, write: Callable[[Any], object], read: Callable[[Any], object]
    ) -> None:
        super().__init__(kind, name)
        self._write, self._read = write, read

    def split(self, value: object) -> Parts:
        return self._write(value), None, None, None

    def create(self, arguments: object) -> object:
        return self._read(arguments)


class UnknownMemberError(TypeError):
    """The data has a member that its enum lacks."""

    def __init__(self, kind: type, name: str, value: object) -> None:
        super().__init__(
            f"the data has the member `{name}`, which the enum `{kind.__name__}` lacks: write "
            f"`{name} = ITS_NEW_NAME` there, or raise VERSION and convert the state"
        )
        self.value = value


class _Member(Shape):
    """A member of an enum is found by its name, because `auto()` renumbers them in a deploy."""

    def split(self, value: Enum) -> Parts:
        # Combined flags join their names. A member that was made on demand has only its value.
        names = (value.name or "").split("|")
        is_named = all(it in self.kind.__members__ for it in names)
        return [value.name if is_named else None, value.value], None, None, None

    def create(self, arguments: list[Any]) -> object:
        name, value = arguments
        if name is None:
            return self.kind(value)
        try:
            return reduce(operator.or_, (self.kind[it] for it in name.split("|")))
        except KeyError:
            raise UnknownMemberError(self.kind, name, value) from None


def _zone(zone: ZoneInfo) -> str:
    if zone.key is None:
        raise _refusal(ZoneInfo)
    return zone.key


# MessagePack has neither integers of over 64 bits nor lone surrogates.
_SIMPLE: dict[type, tuple[Callable[[Any], object], Callable[[Any], object]]] = {
    int: (hex, lambda it: int(it, 16)),
    str: (
        lambda it: it.encode(errors="surrogatepass"),
        lambda it: it.decode(errors="surrogatepass"),
    ),
    ZoneInfo: (_zone, ZoneInfo),
}


def _by_name(kind: type, names: Names) -> Shape:
    """Store a class or one of the program's functions, as in a `defaultdict`."""

    def checked(value: object) -> object:
        is_own = isinstance(value, FunctionType) and not names.is_library(value)
        if not (is_own or isinstance(value, type)):
            raise _refusal(type(value))
        return value

    write, read = cache(lambda it: names.of(checked(it))), cache(lambda it: checked(names.find(it)))
    return _Simple(kind, "builtins:type", write, read)


class Record(Shape):
    """A dataclass. A load drops the fields that the class has lost, and adds its new ones."""

    def __init__(self, kind: Any, name: str) -> None:  # noqa: ANN401
        super().__init__(kind, name)
        self._declared = self._declarations()
        self._omitted = _omitted(kind)
        self._fields = self._compared() - self._omitted
        self._is_plain = self._fields == self._declared.keys()
        self._descriptors = {name for name in self._fields if _has_descriptor(kind, name)}
        if self._is_plain and self._has_usual_names():
            self.usual_names = frozenset(self._fields)

    def _declarations(self) -> dict[str, Any]:
        return {it.name: it for it in dataclasses.fields(self.kind)}

    def _compared(self) -> set[str]:
        return set(self._declared)

    def _has_usual_names(self) -> bool:
        has_slots = any(getattr(it, "__slots__", None) for it in self.kind.__mro__)
        return not has_slots and all(it.init for it in self._declared.values())

    def split(self, value: object) -> Parts:
        own = _attributes(object.__getstate__(value))
        if own.keys() == self._fields:
            return None, own, None, None
        fields, hidden = self._parted(own)
        if self._descriptors and not hidden:
            self._check_descriptors(value, own)
        return None, fields, frozenset(self._fields - fields.keys()) or None, hidden

    def create(self, arguments: Any) -> object:  # noqa: ANN401
        if arguments is not None and arguments != (_NEW,):
            raise other_kind(self.name)
        return object.__new__(self.kind)

    def fill(self, value: object, fields: dict[str, Any], rest: Any, hidden: Any) -> None:  # noqa: ANN401
        if rest or hidden or not self._is_plain or fields.keys() != self._fields:
            self._fill_unusual(value, fields, self._absent(rest), hidden or {})
        elif self.usual_names is None:
            _assign(value, fields)
        else:
            value.__dict__.update(fields)

    def _fill_unusual(
        self, value: object, fields: dict[str, Any], absent: frozenset[str], hidden: dict[str, Any]
    ) -> None:
        new = self._descriptors.difference(fields, absent)
        if new and (undeclared := fields.keys() - self._declared.keys()):
            # Release 0.5.0 has stored the attributes of descriptors in place of their fields.
            hidden |= {name: fields.pop(name) for name in undeclared}
            absent, new = absent | new, set()
        whole = self._completed(fields, absent, hidden)
        _assign(value, {name: it for name, it in whole.items() if name not in new})
        for name in new:
            _set(value, name, whole[name])

    def _check_descriptors(self, value: object, own: dict[str, Any]) -> None:
        """Refuse an object whose descriptor keeps its value somewhere else."""
        twin = self.create(None)
        _assign(twin, own)
        for name in self._descriptors - own.keys():
            had, has = getattr(value, name, None), getattr(twin, name, None)
            with suppress(ValueError):
                if had is not has and had != has and had == getattr(value, name, None):
                    message = (
                        f"the field `{name}` of `{self.kind.__name__}` cannot be stored: let its "
                        "descriptor keep the value in an attribute of the object"
                    )
                    raise TypeError(message)

    def _absent(self, rest: Any) -> frozenset[str]:  # noqa: ANN401
        """Name the fields that the object may have lacked. Its class may have been no record."""
        if isinstance(rest, frozenset):
            return rest
        if rest not in (None, (None, (), {})):
            raise other_kind(self.name)
        return frozenset()

    def _parted(self, own: dict[str, Any]) -> tuple[dict[str, Any], dict[str, Any] | None]:
        fields = {name: it for name, it in own.items() if name in self._fields}
        others = {
            name: it for name, it in own.items() if name not in fields and name not in self._omitted
        }
        return fields, others or None

    def _completed(
        self, fields: dict[str, Any], absent: Collection[str], hidden: dict[str, Any]
    ) -> dict[str, Any]:
        """Return all attributes, and note how they differ from the stored ones."""
        stored, whole = hidden | fields, {}
        # A descriptor's field is absent, and has its value among the hidden attributes.
        known = {*fields, *absent} if hidden else set(fields)
        note_dropped(self.kind, known.difference(self._declared, self._omitted))
        for name, declared in self._declared.items():
            if name in stored:
                whole[name] = stored[name]
            elif name in absent:
                continue
            elif (default := _default(declared, whole)) is not dataclasses.MISSING:
                whole[name] = self._validated(declared, default)
                self._note_default(name, hidden)
            elif name in self._fields:
                message = (
                    f"the data lacks the field `{name}` of `{self.kind.__name__}`: give that a "
                    "default, or raise VERSION and convert the state"
                )
                raise TypeError(message)
        return whole | hidden

    def _note_default(self, name: str, hidden: dict[str, Any]) -> None:
        if name in self._omitted:
            return
        note_added()
        if name not in self._fields:
            # A private attribute may have a new name. No code would read the old one again.
            note_dropped(self.kind, hidden.keys() - self._declared.keys())

    def _validated(self, declared: Any, default: object) -> object:  # noqa: ANN401, ARG002
        return default


def _default(declared: Any, earlier: dict[str, Any]) -> object:  # noqa: ANN401
    """Return the default of a field of a dataclass or a model, or `MISSING`."""
    if getattr(declared, "default_factory_takes_validated_data", False):
        return declared.default_factory(earlier)
    if declared.default_factory not in (None, dataclasses.MISSING):
        return declared.default_factory()
    if declared.default is dataclasses.MISSING or declared.default is PydanticUndefined:
        return dataclasses.MISSING
    return copy.deepcopy(declared.default)


class _Model(Record):
    """A pydantic model. Its fields include the extra ones, and its rest names the unset ones."""

    is_model = True

    def __init__(self, kind: Any, name: str) -> None:  # noqa: ANN401
        self._has_extra = kind.model_config.get("extra") == "allow"
        self._public = set(kind.model_fields)
        self._adapter = cache(lambda field: TypeAdapter(field.rebuild_annotation()))
        super().__init__(kind, name)

    def _declarations(self) -> dict[str, Any]:
        return {**self.kind.model_fields, **self.kind.__private_attributes__}

    def _compared(self) -> set[str]:
        return {name for name, it in self.kind.model_fields.items() if not it.exclude}

    def _has_usual_names(self) -> bool:
        return not self._has_extra

    def _validated(self, declared: Any, default: object) -> object:  # noqa: ANN401
        """Convert a new field's default, if a new object would."""
        is_wanted = getattr(declared, "validate_default", False)
        if is_wanted is None:
            is_wanted = self.kind.model_config.get("validate_default")
        return self._adapter(declared).validate_python(default) if is_wanted else default

    def split(self, value: Any) -> Parts:  # noqa: ANN401
        fields, hidden = self._parted(value.__dict__ | (value.__pydantic_private__ or {}))
        given = value.__pydantic_fields_set__ & value.__dict__.keys()
        unset = frozenset(self._public - given - self._omitted)
        return None, fields | (value.__pydantic_extra__ or {}), unset or None, hidden

    def fill(self, value: Any, fields: dict[str, Any], rest: Any, hidden: Any) -> None:  # noqa: ANN401
        given, extra, private = set(fields), None, None
        rest = rest and self._absent(rest)
        if hidden or self.usual_names is None or given != self._fields:
            if self._has_extra:
                extra = {name: fields.pop(name) for name in [*fields] if name not in self._declared}
            fields = self._completed(fields, rest or (), hidden or {})
            given = given.union(hidden or ()).intersection(self._public).union(extra or ())
            if names := self.kind.__private_attributes__:
                private = {name: fields.pop(name) for name in names if name in fields}
        _set(value, "__dict__", fields)
        _set(value, "__pydantic_fields_set__", given - rest if rest else given)
        if not self.kind.__pydantic_root_model__:
            _set(value, "__pydantic_extra__", extra)
        if private is not None or not self.kind.__pydantic_root_model__:
            _set(value, "__pydantic_private__", private)


class _Reduced(Shape):
    """Any other class, by the protocol of `copy` and `pickle`.

    The data cannot choose what is called. It names only the class, and a load calls its constructor
    only if the class itself asks for that, by its `__reduce__`.
    """

    def __init__(self, kind: Any, name: str, names: Names) -> None:  # noqa: ANN401
        super().__init__(kind, name)
        # Such an object would run code of the data's choice, or stands for a resource.
        acts = any(_definer(kind, it) for it in ("__call__", "__next__", "__del__"))
        if kind is object or (acts and names.is_library(kind)):
            raise _refusal(kind)
        self._omitted = _omitted(kind)
        definers = {_definer(kind, it) for it in _REDUCING} - {object}
        self._is_called = bool(definers) or kind in copyreg.dispatch_table
        # A subclass's own methods may expect other arguments than its base class has stored.
        bases, maker = kind.__mro__, _definer(kind, "__getnewargs__") or object
        if all(map(names.is_library, {maker, *definers})):
            bases = [it for it in bases if names.is_library(it)]
        self._methods: dict[str, Any] = {
            name: next((getattr(it, name) for it in bases if name in vars(it)), None)
            for name in ("__new__", "__init__", "append", "__setitem__")
        }
        self._is_reduced_by_library = all(map(names.is_library, definers))
        self._is_tried = False

    def split(self, value: Any) -> Parts:  # noqa: ANN401
        reducer = copyreg.dispatch_table.get(self.kind)
        try:
            reduced: Any = reducer(value) if reducer else value.__reduce_ex__(4)
        except TypeError as error:
            raise _refusal(self.kind) from error
        parts: tuple[Any, ...] = (*reduced, None, None, None)
        make, given, state, items, entries = parts[:5]
        arguments: tuple[Any, ...]
        if make is copyreg.__newobj__:  # type: ignore[attr-defined]
            arguments = _NEW, *given[1:]
        elif make is not self.kind:
            function = ":".join(getattr(make, it, None) or "" for it in ("__module__", "__name__"))
            arguments = function, *given
        elif isinstance(value, PurePath) and self._is_reduced_by_library:
            # Its own arguments differ between versions of Python.
            arguments = _CALL, *value.parts
        elif isinstance(value, set | frozenset):
            # Its own arguments are a list, whose order would differ between members.
            arguments = _CALL, frozenset(value)
        else:
            arguments = _CALL, *given
        if not self._is_tried or isinstance(arguments[0], str):
            # Otherwise a snapshot could be saved that no member can load.
            self.create(arguments)
            self._is_tried = True
        if state is None and items is None and entries is None:
            return arguments, None, None, None
        fields = None
        if not hasattr(self.kind, "__setstate__"):
            own, state = _attributes(state).items(), None
            fields = {name: it for name, it in own if name not in self._omitted}
        return arguments, fields, (state, tuple(items or ()), dict(entries or ())), None

    def create(self, arguments: object) -> object:
        if not isinstance(arguments, tuple):
            raise other_kind(self.name)
        way, *given = arguments
        if isinstance(way, str):
            module, _, name = way.partition(":")
            if not (find := _FUNCTIONS.get((module.partition(".")[0], name))):
                raise _refusal(self.kind)
            return find()(*given)
        may_be_new = not given or hasattr(self.kind, "__getnewargs__")
        if not (self._is_called if way == _CALL else may_be_new):
            raise _refusal(self.kind)
        new, init = self._methods["__new__"], self._methods["__init__"]
        value = new(self.kind) if new is object.__new__ else new(self.kind, *given)
        if way == _CALL and init is not object.__init__:
            init(value, *given)
        return value

    def fill(self, value: Any, fields: dict[str, Any], rest: Any, hidden: None) -> None:  # noqa: ANN401, ARG002
        state, items, entries = rest
        if state is not None:
            value.__setstate__(state)
        _assign(value, fields)
        for item in items:
            self._methods["append"](value, item)
        for key, item in entries.items():
            self._methods["__setitem__"](value, key, item)


def _definer(kind: type, method: str) -> type | None:
    return next((it for it in kind.__mro__ if method in vars(it)), None)


def _has_descriptor(kind: type, name: str) -> bool:
    """Tell whether code, and not a slot or the `__dict__`, takes what is assigned to a field."""
    member = vars(_definer(kind, name) or object).get(name)
    return hasattr(type(member), "__set__") and type(member) is not MemberDescriptorType


def _omitted(kind: type) -> set[str]:
    """Name the attributes that are not stored. Queries fill caches in the primary alone."""
    members = (member for it in kind.__mro__ for member in vars(it).items())
    caches = (name for name, it in members if isinstance(it, cached_property))
    return {*caches, *getattr(kind, "TRANSIENT", ()), "__orig_class__"}


def _attributes(state: Any) -> dict[str, Any]:  # noqa: ANN401
    """Join the `__dict__` and the slots that `__getstate__` has returned."""
    return {**(state[0] or {}), **state[1]} if isinstance(state, tuple) else state or {}


def _assign(value: object, attributes: dict[str, Any]) -> None:
    if not attributes:
        return
    kind, own = type(value), getattr(value, "__dict__", None)
    for name, it in attributes.items():
        if type(getattr(kind, name, None)) is MemberDescriptorType:
            _set(value, name, it)
        elif own is not None:
            own[name] = it
        else:
            note_dropped(kind, [name])


def other_kind(name: str) -> TypeError:
    """Return the error for an object whose class has no place for what was stored."""
    return TypeError(
        f"`{name.partition(':')[2]}` was another kind of class when its objects were stored: keep "
        "it as it was, or raise VERSION and convert them"
    )


def _refusal(kind: type) -> TypeError:
    return TypeError(
        f"a `{kind.__qualname__}` cannot be stored: use plain data, or name the attribute that "
        "holds it in its class's TRANSIENT"
    )
