"""The response to one HTTP request, on its way through `PairMiddleware`."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, MutableMapping
from contextvars import ContextVar
from http import HTTPStatus
from typing import Any

from outlive import errors

Message = MutableMapping[str, Any]
Send = Callable[[Message], Awaitable[None]]

# Of several errors in a group, the first one in this table counts.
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
_START, _BODY = "http.response.start", "http.response.body"
_EVENT_STREAM = b"text/event-stream"
# Starlette sends status 500 just before it raises, so such a response is held until the application
# ends. These limits release one that the application streams, or follows with background work.
_HOLD_S, _HOLD_MESSAGES = 1.0, 8

RESPONSE: ContextVar[Response] = ContextVar("outlive_response")


class Response:
    """Passes an application's response on, or replaces it if the pair has refused a call."""

    def __init__(self, scope: Message, send: Send, pair: object) -> None:
        self._scope, self._send, self._pair = scope, send, pair
        self._has_begun = False
        self._held: list[Message] = []
        self._releasing = asyncio.Lock()
        self._timer: asyncio.Task[None] | None = None
        self._first_id: int | None = None
        self._is_empty_event_stream = False

    async def run(self, application: Callable[[Send], Awaitable[None]]) -> None:
        """Let the application respond."""
        token = RESPONSE.set(self)
        try:
            await application(self._take)
        except Exception as error:
            if self._has_begun or not (refusal := _refusal(error)):
                await self._release()
                raise
            self._held.clear()
            await self.answer(*refusal)
        else:
            await self._release()
        finally:
            RESPONSE.reset(token)
            if self._timer:
                self._timer.cancel()

    async def answer(self, status: HTTPStatus, detail: str) -> None:
        """Respond in place of the application."""
        kind, body, headers = b"application/json", json.dumps({"detail": detail}).encode(), []
        if status == HTTPStatus.SERVICE_UNAVAILABLE:
            headers.append((b"retry-after", b"1"))
            if self._is_event_source():
                # A browser gives up at any other status, but connects again when a stream ends.
                status, kind, body = HTTPStatus.OK, _EVENT_STREAM, b"retry: 1000\n\n"
                headers.append((b"cache-control", b"no-store"))
        headers += [(b"content-type", kind), (b"content-length", b"%d" % len(body))]
        await self._send({"type": _START, "status": status.value, "headers": headers})
        await self._send({"type": _BODY, "body": body})

    async def note_reader(self, pair: object, after: int) -> None:
        """Tell a browser where its stream begins, in case that ends before its first event."""
        if pair is self._pair and self._is_event_source():
            self._first_id = after
            await self._send_first_id()

    async def _take(self, message: Message) -> None:
        is_start = message["type"] == _START
        if self._held or (is_start and message["status"] == HTTPStatus.INTERNAL_SERVER_ERROR):
            self._held.append(message)
            self._timer = self._timer or asyncio.create_task(self._release_later())
            if len(self._held) > _HOLD_MESSAGES:
                await self._release()
            return
        self._has_begun, self._is_empty_event_stream = True, False
        await self._send(message)
        if is_start and _is_plain_event_stream(message):
            self._is_empty_event_stream = True
            await self._send_first_id()

    async def _send_first_id(self) -> None:
        if self._is_empty_event_stream and self._first_id is not None:
            self._is_empty_event_stream = False
            line = b"id: %d\n\n" % self._first_id
            await self._send({"type": _BODY, "body": line, "more_body": True})

    async def _release_later(self) -> None:
        await asyncio.sleep(_HOLD_S)
        await self._release()

    async def _release(self) -> None:
        async with self._releasing:
            while self._held:
                self._has_begun = True
                await self._send(self._held[0])
                # Until now, later messages have lined up behind this one.
                del self._held[0]

    def _is_event_source(self) -> bool:
        accepted = dict(self._scope["headers"]).get(b"accept")
        return (self._scope["method"], accepted) == ("GET", _EVENT_STREAM)


def _refusal(error: Exception) -> tuple[HTTPStatus, str] | None:
    """Return the status and the text for an error of a pair, or for a group of nothing else."""
    leaves = _leaves(error)
    if not all(isinstance(it, tuple(_STATUSES)) for it in leaves):
        return None
    known = _STATUSES.items()
    return next(
        (status, str(it)) for kind, status in known for it in leaves if isinstance(it, kind)
    )


def _leaves(error: BaseException) -> list[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        return [leaf for it in error.exceptions for leaf in _leaves(it)]
    return [error]


def _is_plain_event_stream(start: Message) -> bool:
    """Tell whether a line can be put before the body of this response."""
    headers = dict(start.get("headers", ()))
    return bool(
        start["status"] == HTTPStatus.OK
        and headers.get(b"content-type", b"").startswith(_EVENT_STREAM)
        and not headers.keys() & {b"content-length", b"content-encoding"}
    )
