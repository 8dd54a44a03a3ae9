"""A service on a pair behaves as the same classes do in one process that never stops.

Each seed generates classes, values and commands. One state runs on a pair, with kills,
switchovers and commands that fail halfway, and the other in this thread.
"""

import dataclasses
import enum
import math
import random
import sys
import types
from collections import Counter, OrderedDict, defaultdict, deque, namedtuple
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from ipaddress import ip_address
from pathlib import PurePosixPath
from typing import Any
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pydantic
import pytest

import outlive
from outlive.testing import Rehearsal

SLOTS = 5
SCALARS = [
    *(None, True, False, 0, 1, -1, 2**63, -(2**200), 0.0, -0.0, 1.0, math.inf, math.nan, 1j),
    *("", "1", "é", "\ud800", b"", b"\xff", Decimal("1.50"), Fraction(1, 3), UUID(int=7)),
    *(date(2027, 1, 1), timedelta(days=1), datetime(2027, 1, 1, tzinfo=UTC), range(3), int),
    *(ip_address("::1"), PurePosixPath("a/b")),
    datetime(2027, 10, 31, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
]


def doubled(_, value):
    """Show a validator that runs a second time."""
    return 2 * value if type(value) is int else value


class Program:
    """Generated classes, which have only a few shapes, and values of them."""

    def __init__(self, seed, monkeypatch):
        self.random = random.Random(seed)
        self.module = types.ModuleType(f"generated_{seed}")
        monkeypatch.setitem(sys.modules, self.module.__name__, self.module)
        self.colour = self._add(enum.Enum("Colour", {"RED": "1", "BLUE": 1}))
        self.point = self._add(namedtuple("Point", "x y"))  # noqa: PYI024
        self.text = self._add(type("Text", (str,), {}))
        self.classes = {}
        for number in range(8):
            self._add_class(f"Class{number}")

    def _add(self, kind):
        kind.__module__ = self.module.__name__
        setattr(self.module, kind.__name__, kind)
        return kind

    def _add_class(self, name):
        pick = self.random.choice
        base = pick([None, None, *self.classes])
        names = self.random.sample("abc", pick([1, 2]))
        if base is None:
            base = pick([object, pydantic.BaseModel])
        if issubclass(base, pydantic.BaseModel):
            members = {
                "__annotations__": dict.fromkeys(names, Any),
                "__module__": self.module.__name__,
                **dict.fromkeys(names),
                "model_config": {"extra": pick(["allow", "ignore"])},
                **pick([{}, {"_private": pydantic.PrivateAttr(default_factory=list)}]),
                **pick([{}, {"check": pydantic.field_validator(*names)(classmethod(doubled))}]),
            }
            kind = type(name, (base,), members)
        else:
            is_frozen = pick([False, True]) if base is object else base.__dataclass_params__.frozen
            options = {"frozen": is_frozen, "slots": pick([False, True]), "eq": False}
            fields = [(it, Any, None) for it in names]
            kind = dataclasses.make_dataclass(name, fields, bases=(base,), **options)
        self.classes[self._add(kind)] = {*names, *self.classes.get(base, ())}

    def key(self):
        pick = self.random.choice
        plain = [it for it in SCALARS if repr(it) != "nan"]
        return pick([pick(plain), (pick(plain), 1), pick(list(self.colour)), frozenset("abc")])

    def value(self, depth=0):
        pick, count = self.random.choice, self.random.randrange(3)
        if depth > 2 or self.random.random() < 0.2:
            return pick([pick(SCALARS), self.key(), self.text("text"), bytearray(b"a")])
        values = [self.value(depth + 1) for _ in range(count)]
        values += values[:1]
        entries = {self.key(): it for it in values}
        if self.random.random() < 0.5:
            kind, names = pick(list(self.classes.items()))
            names = [*names, "extra"] if issubclass(kind, pydantic.BaseModel) else [*names]
            return kind(**dict(zip(sorted(names), values, strict=False)))
        return pick(
            [
                *(values, tuple(values), deque(values, maxlen=3), self.point(values, 1)),
                *(entries, OrderedDict(entries), defaultdict(list, entries), set(entries)),
                Counter(entries.keys()),
            ]
        )


def described(value, seen):
    """Say all that a program could find out about a value, including which parts are shared."""
    kind = type(value)
    if kind in (set, frozenset):
        return [kind.__name__, *sorted(repr(described(it, {})) for it in value)]
    if isinstance(value, tuple):
        return [kind.__name__, *(described(it, seen) for it in value)]
    if isinstance(value, pydantic.BaseModel):
        parts = [value.__dict__, value.model_extra or {}, value.__pydantic_private__ or {}]
        parts = [sorted(value.model_fields_set), *(item for it in parts for item in it.items())]
    elif dataclasses.is_dataclass(value):
        parts = [(it.name, getattr(value, it.name)) for it in dataclasses.fields(value)]
    elif isinstance(value, dict):
        parts = [getattr(value, "default_factory", None), *value.items()]
    elif isinstance(value, list | deque):
        parts = [getattr(value, "maxlen", None), *value]
    else:
        return [kind.__name__, ascii(value)]
    if id(value) in seen:
        return ["again", seen[id(value)][0]]
    seen[id(value)] = len(seen), value
    return [kind.__name__, *(described(it, seen) for it in parts)]


@dataclasses.dataclass
class Shelf:
    slots: list[Any] = dataclasses.field(default_factory=lambda: [None] * SLOTS)
    identity: UUID = dataclasses.field(default_factory=uuid4)

    @outlive.command
    def put(self, slot: int, value: Any) -> Any:
        replaced, self.slots[slot] = self.slots[slot], value
        return replaced

    @outlive.command
    def link(self, slot: int, other: int) -> Any:
        """Put one value into another, which shares it, and may close a cycle."""
        outer, inner = self.slots[slot], self.slots[other]
        if isinstance(outer, list | deque):
            outer.append(inner)
        elif type(outer) in (dict, OrderedDict, defaultdict):
            outer[other] = inner
        elif hasattr(outer, "_private"):
            outer._private.append(inner)  # noqa: SLF001
        elif dataclasses.is_dataclass(outer):
            object.__setattr__(outer, dataclasses.fields(outer)[0].name, inner)
        else:
            self.slots[slot] = inner
        return outer

    @outlive.command
    def fail(self, slot: int, value: Any) -> None:
        self.link(slot, (slot + 1) % SLOTS)
        self.later(slot, self.put(slot, value))
        raise LookupError

    @outlive.command
    def later(self, slot: int, value: Any) -> None:
        outlive.emit(value)
        outlive.schedule("put", 3600, self.put, slot, value)

    @outlive.query
    def describe(self) -> list[Any]:
        return described(self, {})

    @outlive.query
    def identify(self) -> UUID:
        return self.identity


@pytest.mark.parametrize("seed", range(4))
def test_a_pair_behaves_like_one_process(seed, monkeypatch):
    program = Program(seed, monkeypatch)
    pick, events = program.random.choice, []
    with Rehearsal(Shelf) as pair:
        alone = Shelf(identity=pair.call(Shelf.identify))
        for step in range(120):
            slot, value = pick(range(SLOTS)), program.value()
            if step % 12 == 0:
                pick([pair.kill, lambda: pair.deploy(Shelf)])()
            elif step % 12 == 11:
                pair.call(Shelf.later, slot, value)
                pick([pair.kill, lambda: pair.deploy(Shelf)])()
                pair.advance(3600)
                events.append(described(value, {}))
                alone.put(slot, value)
            elif step % 12 == 5:
                with pytest.raises(outlive.ServiceError, match="LookupError"):
                    pair.call(Shelf.fail, slot, value, key=str(step + 1))
            else:
                method, given = pick([(Shelf.put, value), (Shelf.link, pick(range(SLOTS)))])
                replies = [pair.call(method, slot, given, key=str(step)) for _ in range(2)]
                expected = described(method(alone, slot, given), {})
                assert [described(it, {}) for it in replies] == [expected] * 2, step
            assert pair.call(Shelf.describe) == alone.describe(), step
        assert [described(it.data, {}) for it in pair.events()] == events
