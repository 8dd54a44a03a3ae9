"""Makes a web application a member of a pair."""

from __future__ import annotations

import asyncio
import json
import signal
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, MutableMapping
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from outlive import errors

if TYPE_CHECKING:
    from types import FrameType

    from outlive.pair import Pair

_Message = MutableMapping[str, Any]
_Receive = Callable[[], Awaitable[_Message]]
_Send = Callable[[_Message], Awaitable[None]]
_App = Callable[[_Message, _Receive, _Send], Awaitable[None]]

_STATUSES = {
    errors.NotPrimary: HTTPStatus.SERVICE_UNAVAILABLE,
    errors.OutcomeUnknown: HTTPStatus.SERVICE_UNAVAILABLE,
    errors.Closed: HTTPStatus.SERVICE_UNAVAILABLE,
    errors.Full: HTTPStatus.SERVICE_UNAVAILABLE,
    errors.Unreachable: HTTPStatus.SERVICE_UNAVAILABLE,
    errors.BadKey: HTTPStatus.UNPROCESSABLE_ENTITY,
    errors.EventsGone: HTTPStatus.GONE,
    errors.TooLarge: HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
}


class PairMiddleware:
    """Joins a pair when an ASGI application has started, and leaves as soon as SIGTERM arrives.

    Use it as `app.add_middleware(outlive.PairMiddleware, pair=pair)`, or wrap the application.

    It answers `check_path` for a load balancer, with status 200 only in the primary. It turns the
    pair's errors into responses, with status 503 where a client should try again. If the member
    stops, as after `outlive stop`, it ends the web server too. In Starlette and FastAPI, the member
    is also `app.state.member`.
    """

    def __init__(self, app: _App, pair: Pair[Any], check_path: str | None = "/primary") -> None:
        """Wrap the application."""
        self._app, self._pair, self._check_path = app, pair, check_path

    async def __call__(self, scope: _Message, receive: _Receive, send: _Send) -> None:
        """Handle a connection, or the application's lifespan."""
        handlers = {"http": self._http, "lifespan": self._lifespan}
        await handlers.get(scope["type"], self._app)(scope, receive, send)

    async def _http(self, scope: _Message, receive: _Receive, send: _Send) -> None:
        has_begun = False

        async def sending(message: _Message) -> None:
            nonlocal has_begun
            has_begun = True
            await send(message)

        try:
            if scope["path"].removeprefix(scope.get("root_path", "")) != self._check_path:
                await self._app(scope, receive, sending)
            elif (role := self._pair.member.role) == "primary":
                await _respond(send, HTTPStatus.OK, role)
            else:
                await _respond(send, HTTPStatus.SERVICE_UNAVAILABLE, role)
        except tuple(_STATUSES) as error:
            if has_begun:
                raise
            status = next(it for kind, it in _STATUSES.items() if isinstance(error, kind))
            await _respond(send, status, str(error))

    async def _lifespan(self, scope: _Message, receive: _Receive, send: _Send) -> None:
        """Be a member between the application's own startup and shutdown."""
        seen: set[str] = set()

        async def receiving() -> _Message:
            message = await receive()
            seen.add(message["type"])
            if message["type"] == "lifespan.shutdown":
                await stack.aclose()
            return message

        async def sending(message: _Message) -> None:
            if "lifespan.startup.failed" in seen:
                return
            if message["type"] == "lifespan.startup.complete":
                try:
                    await stack.enter_async_context(self._joined(scope))
                except Exception as error:
                    await sending({"type": "lifespan.startup.failed", "message": str(error)})
                    raise
            seen.add(message["type"])
            await send(message)

        async with AsyncExitStack() as stack:
            try:
                await self._app(scope, receiving, sending)
            except Exception:
                # By the specification, an application without a lifespan raises at its beginning.
                if seen:
                    raise
            if not seen:
                await receiving()
                await sending({"type": "lifespan.startup.complete"})
                await receiving()
                await sending({"type": "lifespan.shutdown.complete"})

    @asynccontextmanager
    async def _joined(self, scope: _Message) -> AsyncIterator[None]:
        """Leave at a signal, since a server ends the lifespan only after its last connection."""
        async with self._pair:
            member, loop = self._pair.member, asyncio.get_running_loop()
            if (state := getattr(scope.get("app"), "state", None)) is not None:
                state.member = member
            tasks: list[asyncio.Task[None]] = []

            def leave() -> None:
                tasks.append(loop.create_task(member.leave()))

            async def end_server() -> None:
                await member.ended()
                if not tasks and signal.SIGTERM in handled:
                    signal.raise_signal(signal.SIGTERM)

            with _before_handlers(lambda: loop.call_soon_threadsafe(leave)) as handled:
                watcher = loop.create_task(end_server())
                try:
                    yield
                finally:
                    watcher.cancel()


@contextmanager
def _before_handlers(work: Callable[[], object]) -> Iterator[set[int]]:
    """Add work to the server's handlers of SIGTERM and SIGINT. Yield the signals that have one."""
    is_main = threading.current_thread() is threading.main_thread()
    handlers: dict[int, Callable[[int, FrameType | None], object]] = {
        number: handler
        for number in (signal.SIGTERM, signal.SIGINT)
        if is_main and callable(handler := signal.getsignal(number))
    }

    def handle(number: int, frame: FrameType | None) -> None:
        work()
        handlers[number](number, frame)

    for number in handlers:
        signal.signal(number, handle)
    try:
        yield set(handlers)
    finally:
        for number, handler in handlers.items():
            if signal.getsignal(number) is handle:
                signal.signal(number, handler)


async def _respond(send: _Send, status: HTTPStatus, detail: str) -> None:
    body = json.dumps({"detail": detail}).encode()
    headers = [(b"content-type", b"application/json"), (b"content-length", b"%d" % len(body))]
    if status == HTTPStatus.SERVICE_UNAVAILABLE:
        headers.append((b"retry-after", b"1"))
    await send({"type": "http.response.start", "status": status.value, "headers": headers})
    await send({"type": "http.response.body", "body": body})
