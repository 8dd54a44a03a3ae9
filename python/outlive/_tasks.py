"""Runs a task whenever a member of a pair is primary."""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass
from typing import TYPE_CHECKING

from outlive.errors import NotPrimary, OutcomeUnknown

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from outlive._outlive import Member

# First and longest wait before a task that has raised is started again; it doubles in between.
_RETRY_S = (0.1, 10.0)


@dataclass
class PrimaryTask:
    """Work that only the primary does."""

    name: str
    work: Callable[[], Awaitable[object]]
    repeats: bool
    """It also starts again when it has succeeded."""

    async def run(self, member: Member) -> None:
        """Return when the member has stopped."""
        while (generation := await member._tenure()) is not None:  # noqa: SLF001
            end = asyncio.create_task(member._end_of_tenure(generation))  # noqa: SLF001
            try:
                await self._run_until(end)
                await end
            finally:
                end.cancel()

    async def _run_until(self, end: asyncio.Task[None]) -> None:
        wait = _RETRY_S[0]
        while not end.done():
            # As a task of its own, it cannot end this loop with a cancellation that it has caused.
            attempt = asyncio.create_task(self._attempt())
            try:
                await asyncio.wait([attempt, end], return_when=asyncio.FIRST_COMPLETED)
            finally:
                attempt.cancel()
                await asyncio.wait([attempt])
            try:
                attempt.result()
            except (Exception, asyncio.CancelledError) as error:
                # A call can learn of the role's end before this task does.
                is_ending = isinstance(error, NotPrimary | OutcomeUnknown) and wait == _RETRY_S[0]
                if not (end.done() or is_ending):
                    log = logging.getLogger("outlive")
                    log.exception("%s has failed, and is tried again", self.name)
                await asyncio.wait([end], timeout=wait)
                wait = min(2 * wait, _RETRY_S[1])
            else:
                if not self.repeats:
                    return
                wait = _RETRY_S[0]

    async def _attempt(self) -> None:
        await self.work()
