"""A typed state gets back exactly what it has stored, also in other code and other processes."""

import contextlib
import decimal
import enum
import os
import re
import subprocess
import sys
import threading
from collections import OrderedDict, defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from functools import cached_property, partial
from pathlib import PurePosixPath
from random import Random
from typing import Annotated, Any, ClassVar, Generic, NamedTuple, TypeVar
from weakref import WeakKeyDictionary

import pydantic_core
import pytest
from pydantic import (
    AfterValidator,
    AnyUrl,
    BaseModel,
    Field,
    PrivateAttr,
    RootModel,
    SecretStr,
    create_model,
)

import outlive
from outlive import _command
from outlive._outlive import _hash_value
from outlive._typed.changes import Changes, watch
from outlive._typed.names import Names
from outlive._typed.values import Values
from outlive.testing import Rehearsal

T = TypeVar("T")


class Credit(BaseModel):
    cents: int


class Debit(BaseModel):
    cents: int


class Books(BaseModel):
    entries: list[Credit | Debit] = []
    last: Credit | Debit | None = None

    @outlive.command
    def book(self, entry: Credit | Debit) -> None:
        self.entries.append(entry)
        self.last = entry

    @outlive.query
    def read(self) -> Any:
        return self


def again(value):
    values = Values(Names(Books, []))
    return values.read(values.write(value)[0])


def hashes(value):
    return _hash_value(Values(Names(Books, [])).write(value)[0])


class Page(BaseModel, Generic[T]):
    items: list[T]


class Refused(Exception):
    def __init__(self, seat, why):
        super().__init__(f"seat {seat} is {why}")
        self.seat = seat


class Recent(OrderedDict):
    def __init__(self, size):
        self.size = size


class Rights(enum.Flag):
    READ = 1
    WRITE = 2


class Numbers(RootModel[list[int]]):
    pass


def zero():
    return 0


def test_the_classes_of_libraries_and_their_subclasses_come_back():
    for value in [
        *(SecretStr("key"), AnyUrl("https://example.com/a"), re.compile("a+", re.IGNORECASE)),
        *(Page[int](items=[1]), Numbers([1]), Rights.READ | Rights.WRITE),
    ]:
        assert (type(again(value)), again(value)) == (type(value), value)
    recent = Recent(3)
    recent.update(b=1, a=2)
    refused, recent, counts, dice = again(
        [Refused(7, "taken"), recent, defaultdict(zero), Random(1)]
    )
    assert (str(refused), refused.seat) == ("seat 7 is taken", 7)
    assert (recent.size, list(recent), counts["new"]) == (3, ["b", "a"], 0)
    assert dice.random() == Random(1).random()


def test_an_object_stays_one_if_only_its_tuple_is_shared():
    one, other = again([([],)] * 2)
    assert one[0] is other[0]


@dataclass(unsafe_hash=True)
class User:
    name: str = ""
    friends: set["User"] = field(default_factory=set, compare=False)


def circle(names):
    users = {name: User(name) for name in names}
    for user in users.values():
        user.friends.update(it for it in users.values() if it is not user)
    return users


def test_a_set_in_a_cycle_finds_its_elements():
    users = again(circle("abc"))
    assert all(users[one] in users[other].friends for one, other in ("ab", "ba", "ca", "ac"))


def test_members_compare_what_must_be_equal_and_nothing_else():
    shared = Credit(cents=1)
    for one, other in [
        ([shared, shared], [shared, Credit(cents=1)]),
        ({"a": shared, "b": shared}, {"b": shared, "a": shared}),
        ({0, 8}, {8, 0}),
        (circle("abc"), circle("cba")),
    ]:
        assert hashes(one) == hashes(other)
    for one, other in [
        (shared, Debit(cents=1)),
        (Books(), Books(last=None)),
        ([1], (1,)),
        ("ad", "bc"),
        ({"a": 1, "b": 2}, {"a": 2, "b": 1}),
        (circle("abc"), circle("abd")),
    ]:
        assert set(hashes(one)).isdisjoint(hashes(other))
    for one, other in ([1, 2], [2, 1]), ("a,b", "b,a"):
        assert hashes(one)[0] != hashes(other)[0]
        assert hashes(one)[1] == hashes(other)[1]


def test_the_encoding_and_its_hashes_stay():
    value = [Debit(cents=1), (None, True, -2, 0.5, "é", b"a"), {1: {2}}, Decimal("1.0")]
    value.append(value[0])
    written = Values(Names(Books, [])).write(value)[0]
    assert written.hex() == (
        "960093a63a4465626974c081a563656e7473019701c0c3fecb3fe0000000000000a2c3a9c4016181019202"
        "0292af646563696d616c3a446563696d616c930101a3312e30920401"
    )
    assert _hash_value(written) == (11165940039099815926, 10605753223918413337)


def packed(name, *arguments):
    """Write an object with these arguments, as no program would."""
    return bytes([0x92, 0xA0 + len(name)]) + name.encode() + written_as(arguments)


def written_as(value):
    return Values(Names(Books, [])).write(value)[0]


def test_a_load_calls_nothing_that_the_data_names(tmp_path):
    file, values = str(tmp_path / "made"), Values(Names(Books, []))
    for written in [
        packed("os:mkdir", 1, file),
        packed("io:FileIO", 1, file, "w"),
        packed("logging:FileHandler", 1, file),
        packed("logging:FileHandler", 0, file),
        packed("decimal:Decimal", "os:mkdir", file),
        packed("functools:partial", 1, int),
        b"\x92\xadbuiltins:type\xabos:makedirs",
        packed("this:Zen", 0),
    ]:
        with pytest.raises(TypeError, match=r"cannot be stored|this program lacks"):
            values.read(written)
    assert not list(tmp_path.iterdir())
    assert "this" not in sys.modules


def test_damaged_data_raises():
    values, random = Values(Names(Books, [])), Random(0)
    whole = written_as([Books(entries=[Debit(cents=1)]), circle("ab"), (1.5, b"a"), deque([1])])
    for end in range(len(whole)):
        for read in values.read, _hash_value:
            with pytest.raises(ValueError, match="not a value of a typed state"):
                read(whole[:end])
    with pytest.raises(ValueError, match="not a value of a typed state"):
        values.read(b"\x92\x00" * 100_000)
    for _ in range(300):
        damaged = bytearray(whole)
        damaged[random.randrange(len(whole))] = random.randrange(256)
        # A panic would be no `Exception`.
        with contextlib.suppress(Exception):
            values.read(bytes(damaged))


@dataclass
class Bag:
    item: Any = None

    @outlive.command
    def put(self, item: Any) -> None:
        self.item = item

    @outlive.command
    def lock(self) -> None:
        self.item = threading.Lock()

    @outlive.command
    def pay(self, amount: Decimal, name: Annotated[str, AfterValidator(str.lower)]) -> Any:
        return amount.quantize(Decimal("0.01")), name

    @outlive.query
    def show(self) -> str:
        return type(self.item).__name__


def test_what_cannot_be_stored_is_refused_and_loses_nothing(server, name):
    def member():
        return outlive.Pair(name, Bag, address="a", size="4MiB", session=server.connect())

    deep = []
    for _ in range(2000):
        deep = [deep]
    with member() as bag:
        for item in threading.Lock(), lambda: 0, object(), iter([1]), partial(int), os.getcwd:
            with pytest.raises(TypeError, match="cannot be stored"):
                bag.call(Bag.put, item)
        with pytest.raises(ValueError, match="nested over 1000 deep"):
            bag.call(Bag.put, deep)
        bag.call(Bag.lock).wait()
    with member() as bag:
        assert bag.call(Bag.show).wait() == "lock", "the journal is kept"
    with Rehearsal(Bag) as bag, pytest.raises(outlive.ServiceError, match="`lock` cannot be"):
        bag.call(Bag.lock)


def test_arguments_are_converted_and_commands_have_the_programs_decimal_context():
    with decimal.localcontext(rounding=decimal.ROUND_HALF_UP), Rehearsal(Bag) as bag:
        assert bag.call(Bag.pay, "0.125", "Ann") == (Decimal("0.13"), "ann")


class Cached(BaseModel):
    TRANSIENT: ClassVar = ("_lock",)

    issued: int = Field(0, exclude=True)
    _lock: Any = PrivateAttr(default_factory=threading.Lock)
    _next: int = 1

    @cached_property
    def connection(self) -> Any:
        return threading.Lock()

    @outlive.command
    def issue(self) -> tuple[int, int]:
        with self._lock, self.connection:
            self._next, self.issued = self._next + 1, self.issued + 1
        return self._next, self.issued


def test_private_attributes_are_stored_unless_they_are_transient():
    with Rehearsal(Cached) as pair:
        pair.call(Cached.issue)
        pair.deploy(Cached)
        assert pair.call(Cached.issue) == (3, 2)

    class Forgetful(Cached):
        TRANSIENT: ClassVar = ()

    with pytest.raises(TypeError, match="TRANSIENT"):
        outlive.Pair("p", Forgetful, address="a")


def test_a_deploy_may_renumber_an_enum_and_add_a_default_that_is_converted():
    def program(states, **more):
        state, rights = enum.Enum("State", states), enum.Flag("Grants", states)
        customer = create_model("Customer", state=(state, ...), rights=(rights, ...), **more)
        return state, rights, customer, Values(Names(Books, [customer]))

    state, rights, customer, values = program("ACTIVE CANCELLED")
    old = customer(state=state.CANCELLED, rights=rights.ACTIVE | rights.CANCELLED)
    written = values.write([old, rights(0)])[0]
    fee = Decimal, Field("9.90", validate_default=True)
    state, rights, _, values = program("TRIAL ACTIVE CANCELLED", fee=fee)
    new, none = values.read(written)
    assert (new.state, new.rights) == (state.CANCELLED, rights.ACTIVE | rights.CANCELLED)
    assert (none, new.fee) == (rights(0), Decimal("9.90"))

    *_, values = program("TRIAL ACTIVE")
    with pytest.raises(TypeError, match="`CANCELLED = ITS_NEW_NAME`"):
        values.read(written)
    assert values.read_as_dicts(written, 0)[0]["state"] == 2


def values_with(kind):
    """Return the values of a program with this class, which may be one of several of its name."""
    kind.__module__, kind.__qualname__ = __name__, kind.__name__
    return Values(Names(Books, [kind]))


def deployed(value, kind):
    return watch(values_with(kind).read, values_with(type(value)).write(value)[0])


class Whole:
    def __set_name__(self, owner, name):
        self.name = f"_{name}"

    def __get__(self, item, owner=None):
        return getattr(item, self.name, 100)

    def __set__(self, item, value):
        setattr(item, self.name, int(value))


def item_with(*names):
    members = {"__annotations__": dict.fromkeys(names, int), **{it: Whole() for it in names}}
    return dataclass(type("Item", (), members))


def test_a_field_with_a_descriptor_keeps_its_value_or_is_refused():
    item = item_with("price")
    assert deployed(item(7), item) == (item(7), Changes())
    of_0_5_0 = b"\x93\xa5:Item\xc0\x81\xa6_price\x07"
    assert watch(values_with(item).read, of_0_5_0) == (item(7), Changes())
    added, changes = deployed(item(7), item_with("price", "fee"))
    assert (vars(added), changes) == ({"_price": 7, "_fee": 100}, Changes(has_added=True))
    assert deployed(item(7), item_with("cost"))[1].dropped == {'the field "Item.price"'}

    prices = WeakKeyDictionary()
    outside = make_dataclass("Item", ["price"], eq=False)
    outside.price = property(prices.get, prices.__setitem__)
    with pytest.raises(TypeError, match="let its descriptor keep the value"):
        values_with(outside).write(outside(7))


def test_a_class_of_another_kind_is_refused_and_its_conversion_gets_the_values():
    as_tuple = NamedTuple("Seat", [("row", int), ("number", int)])  # noqa: UP014
    as_record = make_dataclass("Seat", [("row", int, 0), ("number", int, 0)])
    as_dict = type("Seat", (dict,), {})
    fields = {"row": 3, "number": 4}
    for old, new, given in [
        (as_tuple(3, 4), as_record, (3, 4)),
        (as_record(3, 4), as_tuple, fields),
        (as_dict(fields), as_record, fields),
    ]:
        with pytest.raises(TypeError, match="`Seat` was another kind of class"):
            deployed(old, new)
        written = values_with(type(old)).write(old)[0]
        assert values_with(new).read_as_dicts(written, 0) == given
    gone = values_with(as_tuple).write(as_tuple(3, 4))[0].replace(b"Seat", b"Gone")
    assert values_with(as_record).read_as_dicts(gone, 0) == (3, 4)


def test_a_load_tells_a_private_attribute_with_a_new_name_from_a_transient_one():
    def counter(name):
        members = {"__module__": __name__, "__annotations__": {name: int}, name: 1}
        return type("Counter", (BaseModel,), members)

    _, changes = deployed(counter("_next")(), counter("_following"))
    assert changes.dropped == {'the field "Counter._next"'}
    assert deployed(Cached(), Cached)[1] == Changes()


def test_a_librarys_class_has_its_public_name_and_is_found_by_a_private_one():
    names = Names(Books, [])
    assert names.of(pydantic_core.Url) == "pydantic_core:Url"
    assert names.find("pathlib._local:PurePosixPath") is PurePosixPath


def test_a_conversion_keeps_classes_and_shared_objects():
    class Later(Books):
        VERSION: ClassVar = 2

        total: Decimal = Decimal(0)

        @classmethod
        def from_previous(cls, version, old):
            for entry in old["entries"]:
                entry["cents"] *= 100
            return cls(**old, total=len(old["entries"]))

    class Latest(Later):
        VERSION: ClassVar = 3

        @classmethod
        def from_previous(cls, version, old):
            return {**old, "entries": [*old["entries"], {"cents": 0}], "total": "7"}

    with Rehearsal(Books) as pair:
        pair.call(Books.book, Debit(cents=3))
        for version, entries, total in (Later, [], 1), (Latest, [Credit(cents=0)], 7):
            pair.deploy(version)
            books = pair.call(Books.read)
            assert (books.entries, books.total) == ([Debit(cents=300), *entries], total)
            assert books.last is books.entries[0]


PROGRAM = """
import enum, sys
from dataclasses import dataclass, field
from typing import Any
import outlive

@dataclass
class Plan:
    cents: int
    #NEW fee: "Fee | None" = None

#NEW class Fee(enum.Enum):
#NEW     LATE = 424242

GOLD = Plan(900)

@dataclass
class Shop:
    plans: dict[str, Any] = field(default_factory=dict)
    #NEW fees: list[Fee] = field(default_factory=lambda: [Fee.LATE])

    @outlive.command
    def sell(self, names: set[str]) -> Any:
        self.plans |= dict.fromkeys(names, GOLD)
        return set(self.plans), self.plans

def main():
    with outlive.Pair(sys.argv[1], Shop, address="a", size="4MiB", suspect_after=20) as shop:
        shop.member.serving().wait()
        names, plans = shop.call(Shop.sell, set(sys.argv[2])).wait()
        print("".join(sorted(names)), {repr(it) for it in plans.values()}, flush=True)
        if sys.argv[3:]:
            shop.member._crash().wait()

if __name__ == "__main__":
    main()
"""


@pytest.fixture
def shop(tmp_path):
    def shop(context, *arguments, is_new=False, is_imported=False, **variables):
        (tmp_path / "app.py").write_text(PROGRAM.replace("#NEW ", "") if is_new else PROGRAM)
        start = ["-c", "import app; app.main()"] if is_imported else ["app.py"]
        variables = {**os.environ, "OUTLIVE_CONTEXT": str(context), **variables}
        line = [sys.executable, "-B", *start, "shop", *arguments]
        done = subprocess.run(line, cwd=tmp_path, env=variables, capture_output=True, check=False)
        return (done.stderr if done.returncode else done.stdout).decode().strip()

    return shop


def test_members_may_differ_in_their_main_module_and_the_order_of_sets(shop):
    with outlive.testing.server() as server:
        for seed, (names, *crash) in enumerate(
            [["abcd"], ["efgh", "crash"], ["i", "crash"], ["j"]]
        ):
            said = shop(
                server.context, names, *crash, is_imported=seed % 2, PYTHONHASHSEED=str(seed)
            )
        assert said == "abcdefghij {'Plan(cents=900)'}"


def test_a_rollback_keeps_a_dropped_field_or_is_refused(shop, tmp_path):
    def command(*words):
        line = [_command.find(), *words, "--context", server.context]
        return subprocess.run(line, cwd=tmp_path, check=True, capture_output=True).stdout

    with outlive.testing.server() as server:
        command("access", "issue", "shop", "--output", "shop.json")
        command("region", "create", "shop", "--size", "4MiB", "--owner", "shop")
        command("region", "grant", "shop", "--owner", "administrator")
        own, old = tmp_path / "shop.json", "ab {'Plan(cents=900)'}"
        assert shop(own, "a") == "a {'Plan(cents=900)'}"
        assert shop(own, "b", is_new=True) == "ab {'Plan(cents=900, fee=None)'}"
        refusal = shop(own, "c")
        assert 'would drop a part of the field "plans" and the field "fees"' in refusal
        assert b":Fee" in command("load", "shop")
        accepted = re.search(r"OUTLIVE_ACCEPT_REPLAY=(\d+)", refusal)[1]
        assert shop(own, "", OUTLIVE_ACCEPT_REPLAY=accepted) == old

        shop(own, "", is_new=True)
        assert shop(server.context, "") == old
        (aside,) = (it.name for it in server.connect().regions() if it.name != "shop")
        assert b":Fee" in command("load", aside)
