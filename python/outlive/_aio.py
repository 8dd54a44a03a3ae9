"""What the compiled module cannot do on an event loop."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, TypeVar

from outlive.errors import NoReply

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from outlive import Call, Set, Updates


_T = TypeVar("_T")


async def awaiting(compiled: Awaitable[_T]) -> _T:
    """Await a compiled coroutine, which asyncio does not take as one."""
    return await compiled


async def answering(call: Call[_T], seconds: float | None) -> _T:
    """Await a member's answer for at most this time."""
    answer = call._answer()  # noqa: SLF001
    if seconds is None:
        return await answer
    try:
        async with asyncio.timeout(seconds):
            return await answer
    except TimeoutError:
        raise no_reply(seconds) from None


def no_reply(seconds: float) -> NoReply:
    """Return the error of a call that has timed out."""
    return NoReply(f"no reply within {seconds:g} s; the request may still be carried out")


async def following(updates: Updates, every: float) -> Set:
    """Wait for the next set. A thread reads, since the unit may be slow."""
    fetch, take = updates._fetch, updates._take  # noqa: SLF001
    while True:
        await asyncio.to_thread(fetch)
        # Taken on the loop: a set that the thread took would be lost with a cancelled task.
        if (found := take()) is not None:
            return found
        # Nothing tells when there is a set.
        await asyncio.sleep(every)
