"""Regions that are large enough for what is saved in them."""

from __future__ import annotations

import contextlib
import re
import time
from typing import TYPE_CHECKING, TypeVar

import outlive

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

_T = TypeVar("_T")

# Room for a state that grows a little.
_SPARE = 1.25
# Room for a header whose numbers get longer.
_SLACK_BYTES = 1 << 20
# The same for a state that is saved by itself, and whose region is simply copied when it grows.
_SMALL_SLACK_BYTES = 64 << 10
# Room for the marks that owners leave between two saves.
MARKS_BYTES = 256 << 10
# Room for the notes of a run.
NOTES_BYTES = 16 << 20
# How long an owner that has ended may still count as alive. A restarted server expects its former
# owners for two seconds, and one that was killed before it could connect is expected for five.
_OWNER_SECONDS = 8
_POLL_SECONDS = 0.05
# An owner without heartbeats for so long hangs.
_SILENT_SECONDS = 2
_UNNAMED = re.compile(r"process \d+")
# A run is reshaped for each pin, and has fewer pins than this.
_READ_ATTEMPTS = 64
COPY = r"\+resized(?:-\d+)?"
"""Matches the end of the name of a region that a reshape fills."""


def open_region(  # noqa: PLR0913
    session: outlive.Session,
    name: str,
    size: int,
    *,
    slots: int,
    updates: int,
    copies: int,
    take_over: bool = False,
) -> outlive.Region:
    """Open a region, or make one for states of this size and for so many bytes of updates."""
    room = _room(size)
    return session.open(
        name,
        size=slots * room + updates,
        slots=slots,
        max_snapshot=room,
        copies=copies,
        take_over=take_over,
    )


def make_room(session: outlive.Session, region: outlive.Region, size: int) -> None:
    """Let the region's snapshots grow, if a state of this size needs that."""
    if size > region.max_snapshot:
        reshape(session, region, max_snapshot=_room(size))


def reshape(session: outlive.Session, region: outlive.Region, **wanted: int | None) -> None:
    """Reshape a region, also if its former owner hangs or has died in the middle of that."""
    with as_owner(session, region):
        region.reshape(**wanted)


@contextlib.contextmanager
def as_owner(session: outlive.Session, region: outlive.Region) -> Iterator[None]:
    """Raise `Fenced` if something is missing because a successor has reshaped the region."""
    try:
        yield
    except outlive.NotFound as missing:
        generation = session.describe(region.name).generation
        if generation <= region.generation:
            raise
        error = outlive.Fenced(f"another job has taken region {region.name} over")
        error.generation = generation
        raise error from missing


def read(session: outlive.Session, name: str, action: Callable[[outlive.Reader], _T]) -> _T:
    """Call `action` with a reader, and again if a reshape has replaced the region meanwhile.

    Programs take `NotFound` for a new run, so it counts only in an unchanged generation.
    """
    generation = None
    for _ in range(_READ_ATTEMPTS):
        try:
            return action(session.read(name))
        except outlive.NotFound:
            before = generation
            with contextlib.suppress(outlive.NotFound):
                generation = session.describe(name).generation
            if generation == before:
                raise
    message = f"region {name} changed during each of {_READ_ATTEMPTS} reads: try again"
    raise outlive.TimedOut(message)


def await_unowned(session: outlive.Session, region: outlive.RegionInfo) -> bool:
    """Tell whether a region has no living owner, once the server can know of a recent end."""
    deadline = time.monotonic() + _OWNER_SECONDS
    while region.owner_alive and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
        region = session.describe(region.name)
    return not region.owner_alive


def in_turn(session: outlive.Session, name: str, action: Callable[[], _T]) -> _T:
    """Call `action`, and for some seconds again while others own or replace the region.

    After that, it stops a saver that hangs.
    """
    deadline = None
    while True:
        try:
            return action()
        except (outlive.Owned, outlive.NotFound):
            deadline = deadline or time.monotonic() + _OWNER_SECONDS
            time.sleep(_POLL_SECONDS)
            with contextlib.suppress(outlive.NotFound):
                await_unowned(session, session.describe(name))
            if time.monotonic() > deadline:
                if not _stop_if_silent(session, name):
                    raise
                return action()


def is_copy(name: str) -> bool:
    """Tell whether this is the name of a region that a reshape fills."""
    return re.search(f"{COPY}$", name) is not None


def original_of(name: str) -> str:
    """Return the name of the region whose copy this is, or else the same name."""
    return re.sub(f"{COPY}$", "", name)


def delete(session: outlive.Session, name: str) -> None:
    """Delete a region, and the copies that unfinished reshapes have left of it."""
    copies = [at for at in session.regions() if re.fullmatch(re.escape(name) + COPY, at.name)]
    try:
        await_unowned(session, session.describe(name))
        session.delete(name)
    except outlive.NotFound:
        # A delete that was killed may have left only them.
        if not copies:
            raise
    for copy in copies:
        with contextlib.suppress(outlive.NotFound):
            if copy.owner_alive:
                _stop_owner(session, copy)
            session.delete(copy.name)


def grown(room: int, size: int) -> int:
    """Return the room for each of many snapshots, if a state of this size is to fit.

    Most states keep their size, so only one that has grown a little gets room to spare.
    """
    return room if size <= room else max(size + _SLACK_BYTES, int(room * _SPARE))


def set_copies(session: outlive.Session, region: outlive.RegionInfo, copies: int) -> None:
    """Give a region so many copies, or raise. 0 leaves it as it is."""
    if copies not in (0, region.copies):
        session.mirror(region.name, copies)


def _stop_if_silent(session: outlive.Session, name: str) -> bool:
    """Stop an owner that sends no heartbeats, unless it has named itself as a service does."""
    with contextlib.suppress(outlive.Error):
        found = session.describe(name)
        watcher = session.stand_by(name, suspect_after=_SILENT_SECONDS)
        if _UNNAMED.fullmatch(found.owner) and watcher.await_failure(2 * _SILENT_SECONDS):
            _stop_owner(session, found)
            return True
    return False


def _stop_owner(session: outlive.Session, region: outlive.RegionInfo) -> None:
    # If that fails, the next call on the region says why.
    with contextlib.suppress(outlive.Error):
        session.open(region.name, take_over=True, since=region, content="any").close()


def _room(size: int) -> int:
    return int(size * _SPARE) + _SMALL_SLACK_BYTES
