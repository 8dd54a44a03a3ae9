import asyncio
import logging
import subprocess
import threading
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, ClassVar

import pytest
from pydantic import BaseModel

import outlive
from outlive import _command
from outlive.testing import Rehearsal

HOUR = 3600


@dataclass
class Added:
    amount: int


@dataclass
class Till:
    EVENT = Added

    total: int = 0

    @outlive.command
    def add(self, amount: int) -> int:
        self.total += amount
        outlive.emit(Added(amount))
        return self.total

    @outlive.command
    def later(self, name: str, seconds: float, amount: int) -> None:
        outlive.schedule(name, seconds, self.add, amount)

    @outlive.command
    def never(self, name: str) -> None:
        outlive.cancel(name)

    @outlive.command
    def hourly(self) -> None:
        self.total += 1
        outlive.schedule("hourly", timedelta(hours=1), self.hourly)

    @outlive.query
    def read(self) -> int:
        return self.total


@pytest.fixture
def member(server, name):
    def member(address, state=Till):
        options = {"size": "4MiB", "session": server.connect(), "suspect_after": 20}
        return outlive.Pair(name, state, address=address, **options)

    return member


def run(test):
    return asyncio.run(asyncio.wait_for(test, 120))


def test_keys_timers_and_events_survive_kills_and_deploys():
    with Rehearsal(Till) as till:
        assert till.call(Till.add, 5, key="k") == 5
        till.call(Till.later, "fires", HOUR / 2, 7)
        till.call(Till.later, "cancelled", HOUR / 2, 100)
        till.kill()
        till.call(Till.never, "cancelled")
        till.advance(HOUR / 4)
        till.deploy(Till)
        assert till.call(Till.read) == 5
        till.advance(timedelta(minutes=15))
        till.kill()
        assert (till.call(Till.add, 5, key="k"), till.call(Till.read)) == (5, 12)
        with pytest.raises(outlive.KeyReused):
            till.call(Till.add, 6, key="k")
        with pytest.raises(outlive.BadKey):
            till.call(Till.add, 6, key="")
        assert till.events() == [outlive.Event(1, Added(5)), outlive.Event(2, Added(7))]
        till.advance(HOUR / 2)
        assert till.call(Till.add, 6, key="k") == 18

        till.call(Till.hourly)
        for _ in range(11):
            till.kill()
        till.advance(24.5 * HOUR)
        assert till.call(Till.read) == 18 + 25


def test_a_copy_and_a_restored_backup_have_the_keys_timers_and_events(server, tmp_path):
    def command(*words):
        line = [_command.find(), *words, "--context", server.context]
        subprocess.run(line, check=True, capture_output=True)

    def member(name):
        return outlive.Pair(name, Till, address="a", size="4MiB", session=server.connect())

    async def check(name):
        async with member(name) as till:
            assert await till.call(Till.add, 5, key="k") == 5
            await till._ledger().advance(HOUR)  # noqa: SLF001
            events = await till.events(0)
            assert [(await anext(events)).data for _ in "12"] == [Added(5), Added(7)]

    # The key and the event are in a snapshot, and the timer is in the journal.
    with member("till") as till:
        till.call(Till.add, 5, key="k").wait()
    with member("till") as till:
        till.call(Till.later, "t", HOUR, 7).wait()
        command("copy", "till", "till-copy")
        command("backup", "till", "--to", tmp_path / "backup")
    command("restore", tmp_path / "backup", "--as", "till-restored")
    for name in "till-copy", "till-restored":
        run(check(name))
    for name in "till", "till-copy", "till-restored":
        server.connect().delete(name)


def test_concurrent_and_cancelled_calls_get_their_own_replies(member):
    async def keyed(till, key):
        given_up = asyncio.create_task(till.call(Till.add, 1, key=key))
        await asyncio.sleep(0)
        given_up.cancel()
        one, other = await asyncio.gather(*(till.call(Till.add, 1, key=key) for _ in "12"))
        assert one == other
        return one

    async def test():
        async with member("a") as till:
            never_begun = asyncio.create_task(till.call(Till.add, 9999))
            never_begun.cancel()
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(till.call(Till.add, 1)) for _ in range(1000)]
                tasks += [group.create_task(keyed(till, str(key))) for key in range(1000)]
            assert never_begun.cancelled()
            return sorted(task.result() for task in tasks)

    assert run(test()) == list(range(1, 2001))


def test_a_call_times_out_and_its_key_still_counts(member):
    may_end = threading.Event()

    @dataclass
    class Slow(Till):
        @outlive.command
        def block(self) -> int:
            may_end.wait(60)
            return self.add(1)

    with member("a", Slow) as till:
        with pytest.raises(outlive.NoReply):
            till.call(Slow.block, key="k", timeout=0.05).wait()
        with pytest.raises(TimeoutError, match="may still be carried out"):
            run(till.call(Slow.block, key="k", timeout=0.05))
        may_end.set()
        assert till.call(Slow.block, key="k", timeout=60).wait() == 1


def test_a_call_from_inside_the_service_raises(session, name):
    class Recursive(outlive.Service):
        def apply(self, request, at):
            call = member.call(b"", timeout=5)
            return call.wait() if request == b"wait" else asyncio.run(call)

        def snapshot(self):
            return b""

        def restore(self, snapshot):
            pass

    member = session.join(name, Recursive, address="a", size="1MiB")
    member.settled().wait()
    for request in b"wait", b"await":
        with pytest.raises(outlive.ServiceError, match="cannot wait for its own member"):
            member.call(request, timeout=3).wait()
    member.leave().wait()


def test_a_reader_ends_with_the_role_and_goes_on_at_the_next_primary(member):
    async def test():
        async with member("a") as first, member("b") as second:
            with pytest.raises(outlive.NotPrimary):
                await second.events()
            await first.call(Till.add, 1)
            old, new = await first.events(0), await first.events()
            await first.call(Till.later, "t", 0.01, 2)
            assert [(await anext(it)).id for it in (old, old, new)] == [1, 2, 2]
            await first.member.leave()
            assert [it async for it in old] == []
            await second.member.serving()
            assert await anext(await second.events(1)) == outlive.Event(2, Added(2))
            for unknown in -1, 3:
                with pytest.raises(outlive.EventsGone):
                    await second.events(unknown)

    run(test())


def test_tasks_and_consumers_move_with_the_role(member, caplog):
    async def test():
        log = asyncio.Queue()
        first, second = member("a"), member("b")
        for address, pair in ("a", first), ("b", second):

            @pair.while_primary
            async def task(address=address):
                try:
                    log.put_nowait(f"{address} runs")
                    await asyncio.Future()
                finally:
                    log.put_nowait(f"{address} ends")

            @pair.consumer("outbox")
            async def handle(events, address=address):
                log.put_nowait(f"{address} gets {[it.id for it in events]}")
                if not caplog.records:
                    raise ConnectionError
                if (address, events[0].id) == ("a", 2):
                    await asyncio.Future()

        async def logged(count):
            return sorted([await log.get() for _ in range(count)])

        async with first, second:
            await first.call(Till.add, 1)
            assert await logged(3) == ["a gets [1]", "a gets [1]", "a runs"]
            assert "the consumer 'outbox' has failed" in caplog.text
            await first.call(Till.add, 2)
            assert await logged(1) == ["a gets [2]"]
            await first.member.leave()
            assert await logged(3) == ["a ends", "b gets [2]", "b runs"]
        assert await logged(1) == ["b ends"]

    run(test())


def test_a_task_that_meets_a_cancellation_of_its_own_starts_again(member):
    async def test():
        attempts = asyncio.Queue()
        async with member("a") as till:

            @till.while_primary
            async def task():
                attempts.put_nowait(None)
                raise asyncio.CancelledError

            for _ in range(2):
                await asyncio.wait_for(attempts.get(), 20)

    run(test())


def test_only_a_consumer_can_call_commands_while_it_is_too_far_behind(member):
    @dataclass
    class Small(Till):
        EVENT_BYTES = 1

    async def test():
        has_begun, may_go_on, has_called = (asyncio.Event() for _ in range(3))
        async with member("a", Small) as till:

            @till.consumer("mail")
            async def handle(events):
                has_begun.set()
                await may_go_on.wait()
                await till.call(Till.hourly, key="once")
                has_called.set()
                await asyncio.Future()

            await till.call(Till.add, 1)
            await has_begun.wait()
            with pytest.raises(outlive.Full, match='"mail"'):
                await till.call(Till.add, 1)
            may_go_on.set()
            await has_called.wait()
            await till.forget_consumer("mail")
            assert await till.call(Till.add, 1) == 3

    run(test())


@dataclass
class Careless(Till):
    @outlive.command
    def fail(self, later: bool = False) -> None:
        if later:
            return outlive.schedule("t", 1, self.fail)
        self.add(1)
        raise KeyError

    @outlive.query
    def noisy(self) -> None:
        outlive.emit(Added(1))


def test_mistakes_are_named(caplog):
    with Rehearsal(Careless) as pair:
        for call, error, text in [
            (lambda: pair.call(Till.add, "many"), TypeError, "arguments of `add` in `amount`"),
            (lambda: pair.call(Till.add), TypeError, "missing a required argument"),
            (lambda: pair.call(Till.__init__), TypeError, "is no @outlive.command"),
            (lambda: pair.call(Till.read, key="k"), outlive.Invalid, "takes no key"),
            (lambda: pair.call(Careless.noisy), outlive.ServiceError, "make it a command"),
            (lambda: Till().add(1), outlive.Invalid, "use a `Rehearsal`"),
            (lambda: outlive.Pair("p", dict, address="a"), TypeError, "must be a dataclass"),
            (lambda: outlive.Pair("p", Till, address="a").member, outlive.Closed, "not joined"),
            (lambda: outlive.command(asyncio.sleep), TypeError, "must not be async"),
            (lambda: pair.call(Careless.fail, key="k"), outlive.ServiceError, "KeyError"),
            (lambda: pair.call(Careless.fail, key="k"), outlive.ServiceError, "KeyError"),
        ]:
            with pytest.raises(error, match=text):
                call()
        pair.call(Careless.fail, True)
        pair.advance(HOUR)
        assert "the command of a timer has raised" in caplog.text
        pair.kill()
        assert (pair.call(Till.read), len(pair.events())) == (0, 0), "all of them are undone"


def test_a_conversion_that_fails_is_logged_with_its_line(caplog):
    @dataclass
    class Later(Till):
        VERSION = 2

        @staticmethod
        def from_previous(_version, old):
            return old["mistyped"]

    with Rehearsal(Till) as till:
        till.call(Till.add, 1)
        with pytest.raises(outlive.Closed):
            till.deploy(Later)
    assert 'return old["mistyped"]' in caplog.text


def test_an_exception_undoes_its_command_with_its_events_unless_the_state_declines():
    @dataclass
    class Keeping(Careless):
        UNDO_EXCEPTIONS = False

    with Rehearsal(Careless) as pair:
        with pytest.raises(outlive.ServiceError, match=r"^KeyError"):
            pair.call(Careless.fail, key="k")
        assert pair.call(Till.add, 5, key="k") == 5
        assert pair.events() == [outlive.Event(1, Added(5))]
        pair.deploy(Keeping)
        with pytest.raises(outlive.ServiceError, match=r"^KeyError"):
            pair.call(Careless.fail)
        pair.kill()
        assert (pair.call(Till.read), len(pair.events())) == (6, 2)


class Overdrawn(outlive.Refused):
    pass


@dataclass
class Strict(Till):
    loads: ClassVar = []

    def __post_init__(self):
        self.loads.append(None)

    @outlive.command
    def take(self, amount: int, too_early: str = "") -> None:
        if too_early == "event":
            outlive.emit(Added(0))
        self.total += too_early == "change"
        if amount > self.total:
            message = f"there are only {self.total}"
            raise Overdrawn(message)
        self.total -= amount


def test_a_refusal_loads_nothing_and_is_the_reply_to_its_key(member):
    with member("a", Strict) as first, member("b", Strict) as second:
        first.call(Till.add, 5).wait()
        loads = len(Strict.loads)
        with pytest.raises(outlive.Refused, match=r"^there are only 5$"):
            first.call(Strict.take, 7, key="k").wait()
        assert (first.call(Till.add, 5).wait(), len(Strict.loads)) == (10, loads)
        first.member._crash().wait()  # noqa: SLF001
        second.member.serving().wait()
        with pytest.raises(outlive.Refused, match=r"^there are only 5$"):
            second.call(Strict.take, 7, key="k").wait()


def test_a_refusal_that_follows_a_change_is_named_and_undone():
    with Rehearsal(Strict) as pair:
        for too_early in "event", "change":
            with pytest.raises(outlive.ServiceError, match="refuse earlier"):
                pair.call(Strict.take, 7, too_early)
        assert (pair.call(Till.read), pair.events()) == (0, [])


class Cents(BaseModel):
    VERSION: ClassVar = 2

    cents: int = 0

    @classmethod
    def from_previous(cls, version: int, old: dict[str, Any]) -> "Cents":
        return cls(cents=100 * old["total"] * version)

    @outlive.command
    def add(self, amount: int, cents: int = 0) -> int:
        self.cents += 100 * amount + cents
        return self.cents


def test_a_new_version_converts_the_state_and_keeps_keys_and_timers(caplog):
    caplog.set_level(logging.WARNING)
    with Rehearsal(Till) as pair:
        pair.call(Till.add, 5, key="k")
        pair.call(Till.later, "known", 2 * HOUR, 1)
        pair.call(Till.hourly)
        pair.deploy(Cents)
        assert pair.call(Cents.add, 5, key="k") == 5
        pair.advance(2 * HOUR)
        assert 'the timer "hourly" is tried again later' in caplog.text
        pair.kill()
        assert pair.call(Cents.add, 0, 1) == 701
        refusal = "ValueError: the data is version 2 of `Till`, and this program knows 1"
        with pytest.raises(outlive.Closed, match=refusal):
            pair.deploy(Till)
