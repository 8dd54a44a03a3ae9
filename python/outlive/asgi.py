"""Makes a web application a member of a pair."""

from __future__ import annotations

import asyncio
import os
import signal
import threading
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from outlive._responses import Message, Response, Send

if TYPE_CHECKING:
    from types import FrameType

    from outlive.pair import Pair

_Receive = Callable[[], Awaitable[Message]]
_App = Callable[[Message, _Receive, Send], Awaitable[None]]

# These modules run a worker whose parent would start it again.
_WORKER_MODULES = {"gunicorn.arbiter", "uvicorn._subprocess"}


class PairMiddleware:
    """Joins a pair when an ASGI application has started, and leaves as soon as SIGTERM arrives.

    Use it as `app.add_middleware(outlive.PairMiddleware, pair=pair)`, or wrap the application.

    It answers `check_path` for a load balancer, with status 200 only in the primary. It turns the
    pair's errors into responses, with status 503 where a client should try again. If the member
    stops, as after `outlive stop`, it ends the web server too, with all its workers. In Starlette
    and FastAPI, the member is also `app.state.member`.
    """

    def __init__(self, app: _App, pair: Pair[Any], check_path: str | None = "/primary") -> None:
        """Wrap the application."""
        self._app, self._pair, self._check_path = app, pair, check_path

    async def __call__(self, scope: Message, receive: _Receive, send: Send) -> None:
        """Handle a connection, or the application's lifespan."""
        handlers = {"http": self._http, "lifespan": self._lifespan}
        await handlers.get(scope["type"], self._app)(scope, receive, send)

    async def _http(self, scope: Message, receive: _Receive, send: Send) -> None:
        async def respond(sending: Send) -> None:
            if scope["path"].removeprefix(scope.get("root_path", "")) != self._check_path:
                await self._app(scope, receive, sending)
            elif (role := self._pair.member.role) == "primary":
                await response.answer(HTTPStatus.OK, role)
            else:
                await response.answer(HTTPStatus.SERVICE_UNAVAILABLE, role)

        response = Response(scope, send, self._pair)
        await response.run(respond)

    async def _lifespan(self, scope: Message, receive: _Receive, send: Send) -> None:
        """Be a member between the application's own startup and shutdown."""
        seen: set[str] = set()

        async def receiving() -> Message:
            message = await receive()
            seen.add(message["type"])
            if message["type"] == "lifespan.shutdown":
                await stack.aclose()
            return message

        async def sending(message: Message) -> None:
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
    async def _joined(self, scope: Message) -> AsyncIterator[None]:
        """Leave at a signal, since a server ends the lifespan only after its last connection."""
        async with self._pair:
            member, loop = self._pair.member, asyncio.get_running_loop()
            if (state := getattr(scope.get("app"), "state", None)) is not None:
                state.member = member
            tasks: list[asyncio.Task[None]] = []
            supervisor = _supervisor()

            def leave() -> None:
                tasks.append(loop.create_task(member.leave()))

            async def end_server() -> None:
                await member.ended()
                if tasks or signal.SIGTERM not in handled:
                    return
                # After a failure, the parent may start another worker.
                if member.stopped is None and supervisor == os.getppid():
                    os.kill(supervisor, signal.SIGTERM)
                else:
                    signal.raise_signal(signal.SIGTERM)

            with _before_handlers(lambda: loop.call_soon_threadsafe(leave)) as handled:
                watcher = loop.create_task(end_server())
                try:
                    yield
                finally:
                    watcher.cancel()


def _supervisor() -> int | None:
    """Return the process of the web server, if this one is only its worker."""
    callers = {frame.f_globals.get("__name__") for frame, _ in traceback.walk_stack(None)}
    return os.getppid() if callers & _WORKER_MODULES else None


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
