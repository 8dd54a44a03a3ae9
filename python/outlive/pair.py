"""A pair of processes that keeps a dataclass or a pydantic model.

@dataclass
class Tally:
    votes: int = 0

    @outlive.command
    def vote(self, count: int) -> int:
        self.votes += count
        return self.votes

async with outlive.Pair("tally", Tally, address="10.0.0.1:7000") as tally:
    print(await tally.call(Tally.vote, 3, key="ballot 17"))
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar, TypeVarTuple, cast

from outlive._outlive import connect
from outlive._responses import RESPONSE
from outlive._tasks import PrimaryTask
from outlive.errors import Closed, EventsGone, Invalid
from outlive.service import Service

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from outlive._outlive import Call, Ledger, Member, Session
    from outlive._typed.program import Encodings

    _Page = tuple[int, list[tuple[int, bytes]]]

_State = TypeVar("_State")
_Data_co = TypeVar("_Data_co", covariant=True)
_Reply = TypeVar("_Reply")
_Arguments = TypeVarTuple("_Arguments")
_Task = TypeVar("_Task", bound=Callable[[], Awaitable[object]])
_Handler = TypeVar("_Handler", bound=Callable[[list[Any]], Awaitable[object]])

_IN_CONSUMER = ContextVar("outlive_in_consumer", default=False)


@dataclass(frozen=True)
class Event(Generic[_Data_co]):
    """An event that is committed."""

    id: int
    """Counted from 1, and the same at every primary. Ids skip ahead after a restore."""
    data: _Data_co
    """What the command has emitted. It has the type that the state names as `EVENT`."""


@dataclass(frozen=True)
class Timer:
    """A timer that is set. Its times are seconds since 1970."""

    name: str
    fires_at: float
    """When it fires, or is tried again."""
    due_at: float
    """When it falls due. After a failure, it was due at this time or earlier."""
    failures: int
    error: str | None
    """Its last failure, if this primary has seen one."""


class Pair(Generic[_State]):
    """One process's part in a pair. It joins in `async with` or `with`, and leaves at the end.

    For a web application, `outlive.PairMiddleware` does that instead.
    """

    _is_rehearsed = False

    def __init__(
        self,
        name: str,
        state: type[_State],
        *,
        address: str,
        size: int | str = "64MiB",
        session: Session | None = None,
        **options: Any,  # noqa: ANN401
    ) -> None:
        """Describe the pair, without joining it yet.

        `state` is a dataclass or a pydantic model, whose fields all have defaults. An
        `outlive.Service` works too, but takes its requests from `member.call`. `session` defaults
        to `outlive.connect()`. The rest is as for `Session.join`.
        """
        self._encodings: Encodings | None = None
        if issubclass(state, Service):
            service: Callable[[], Service] = state
        else:
            # Only a typed state needs pydantic.
            from outlive._typed import program  # noqa: PLC0415

            service = typed = program.Program.of(state, is_rehearsed=self._is_rehearsed)
            self._encodings = typed.encodings
        self._join: Callable[[], Member] = lambda: (session or connect()).join(
            name, service, address=address, size=size, **options
        )
        self._member: Member | None = None
        self._tasks: list[PrimaryTask] = []
        self._running: list[asyncio.Task[None]] = []

    @property
    def member(self) -> Member:
        """The member, which knows its `role` and the `primary`, and can wait for a role."""
        if self._member is None:
            message = (
                "the pair is not joined yet: enter it with `async with`, or a `PairMiddleware`"
            )
            raise Closed(message)
        return self._member

    def call(
        self,
        method: Callable[[_State, *_Arguments], _Reply],
        *arguments: *_Arguments,
        key: str | None = None,
        timeout: float | None = None,
    ) -> Call[_Reply]:
        """Call a command or a query of the state. Await the result, or use its method `wait`.

        With a `key`, such as an `Idempotency-Key`, a command is carried out at most once. For the
        state's `KEYS_KEPT_FOR`, every primary repeats its first reply, and raises `KeyReused` for
        other arguments. After `timeout` seconds, the call raises `NoReply`. A command whose call
        has timed out or was cancelled is carried out either whole or not at all. One that raises
        changes nothing, and its call raises `ServiceError`.
        """
        ledger, encodings = self._ledger(), self._typed()
        found = encodings.schema.method(method)
        if found.is_query and key is not None:
            message = f"the query `{found.name}` changes nothing, so it takes no key"
            raise Invalid(message)
        is_exempt = _IN_CONSUMER.get() and not found.is_query
        request = encodings.present.request(found, arguments)
        return ledger.submit(request, key, is_exempt, partial(encodings.read_reply, found), timeout)

    async def events(self, after: int | None = None) -> AsyncIterator[Event[Any]]:
        """Return the committed events behind the id `after`, in order.

        With 0 they begin at the oldest event that is kept, and with None at the next new one. They
        end when this member stops being primary: pass the last id to the next primary. The call or
        the iteration raises `EventsGone` if the next event is no longer kept, or if a restore has
        taken the event `after` back.
        """
        if after is not None and not 0 <= after < 2**64:
            message = f"no event has the id {after}"
            raise EventsGone(message)
        ledger = self._ledger()

        async def following(page: _Page | None) -> AsyncIterator[Event[Any]]:
            while page is not None:
                for event in self._decode(page):
                    yield event
                page = await ledger.next_page(page[0])

        first = await ledger.first_page(after)
        if after is None and (response := RESPONSE.get(None)):
            await response.note_reader(self, first[0])
        return following(first)

    def last_event_id(self) -> Call[int]:
        """Return the id of the last event, or 0 before the first.

        A reader that begins behind it can go on at the next primary even if it has got no event.
        """
        return self._ledger().last_event()

    async def timers(self) -> list[Timer]:
        """Return all timers. Those that have failed come first, and then the next ones to fire."""
        listed = await self._ledger().timers()
        return [
            Timer(name, fires_ms / 1000, due_ms / 1000, failures, error)
            for name, fires_ms, due_ms, failures, error in listed
        ]

    def consumer(self, name: str) -> Callable[[_Handler], _Handler]:
        """Decorate an async function that gets each event at least once, in lists of up to 100.

        It runs in the primary. Its position is part of the state, and advances when it returns or
        calls `acknowledge`. If it raises, or is cancelled because the role ends, it gets the other
        events again. After an exception it gets one event, and twice as many with each success.

        While it is behind by the state's `EVENT_BYTES`, timers wait, and only consumers can call
        commands. On a restored or copied region, it waits for `outlive activate`.
        """

        def register(handle: _Handler) -> _Handler:
            async def deliver() -> None:
                _IN_CONSUMER.set(True)
                page = await self._ledger().unhandled(name)
                try:
                    await handle(self._decode(page))
                except Exception as error:
                    self._ledger().note_failed(name, f"{type(error).__name__}: {error}")
                    raise
                await self._ledger().note_handled(name, page[0])

            self._add_task(PrimaryTask(f"the consumer {name!r}", deliver, repeats=True))
            return handle

        return register

    def acknowledge(self, consumer: str, event_id: int) -> Call[None]:
        """Commit that a consumer has handled the events up to this id.

        It then does not get them again if it raises at a later one.
        """
        return self._ledger().note_handled(consumer, event_id)

    def forget_consumer(self, name: str) -> Call[None]:
        """Keep no more events for a consumer that the program no longer has."""
        return self._ledger().forget_consumer(name)

    def while_primary(self, task: _Task) -> _Task:
        """Decorate an async function that starts each time that this member becomes primary.

        It is cancelled when that role ends, and started again if it raises. A primary learns only
        afterwards that it was replaced, so the tasks of two members can overlap for a while.
        """
        name = getattr(task, "__name__", task)
        self._add_task(PrimaryTask(f"the task {name!r}", task, repeats=False))
        return task

    async def __aenter__(self) -> Self:
        """Join, wait for the role of primary or backup, and start the tasks and consumers."""
        self._check_not_joined()
        self._member = await asyncio.to_thread(self._join)
        try:
            self._check_role(await self._member.settled())
        except BaseException:
            await self._member.leave()
            raise
        self._running = [asyncio.create_task(it.run(self._member)) for it in self._tasks]
        return self

    async def __aexit__(self, *_: object) -> None:
        """Leave, so that the other member takes over. That cancels the tasks and consumers."""
        await self.member.leave()
        await asyncio.gather(*self._running)

    def __enter__(self) -> Self:
        """Join, and wait for the role of primary or backup."""
        self._check_not_joined()
        if self._tasks:
            message = "tasks and consumers need an event loop: enter the pair with `async with`"
            raise Invalid(message)
        self._member = self._join()
        self._check_role(self._member.settled().wait())
        return self

    def __exit__(self, *_: object) -> None:
        """Leave, so that the other member takes over."""
        self.member.leave().wait()

    def _is_joined(self) -> bool:
        return self._member is not None and self._member.role != "stopped"

    def _check_not_joined(self) -> None:
        if self._is_joined():
            message = "the pair is joined already"
            raise Invalid(message)

    def _check_role(self, role: str) -> None:
        if role == "stopped":
            message = f"cannot join the pair: {self.member.stopped or 'it left'}"
            raise Closed(message)

    def _ledger(self) -> Ledger:
        return self.member._ledger()  # noqa: SLF001

    def _typed(self) -> Encodings:
        """Call `_ledger` first, which raises unless the state is typed."""
        return cast("Encodings", self._encodings)

    def _decode(self, page: _Page) -> list[Event[Any]]:
        return [Event(number, self._typed().read_event(data)) for number, data in page[1]]

    def _add_task(self, task: PrimaryTask) -> None:
        if self._is_joined():
            self._running.append(asyncio.get_running_loop().create_task(task.run(self.member)))
        self._tasks.append(task)
