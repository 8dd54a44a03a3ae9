"""Regions that are large enough for what is saved in them."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import outlive

# Room for a state that grows a little.
_SPARE = 1.25
# Room for a header whose numbers get longer.
_SLACK_BYTES = 1 << 20
# Room for the notes of a run.
NOTES_BYTES = 16 << 20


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


def make_room(region: outlive.Region, size: int) -> None:
    """Let the region's snapshots grow, if a state of this size needs that."""
    if size > region.max_snapshot:
        region.reshape(max_snapshot=_room(size))


def grown(room: int, size: int) -> int:
    """Return the room for each of many snapshots, if a state of this size is to fit.

    Most states keep their size, so only one that has grown a little gets room to spare.
    """
    return room if size <= room else max(size + _SLACK_BYTES, int(room * _SPARE))


def set_copies(session: outlive.Session, region: outlive.RegionInfo, copies: int) -> None:
    """Give a region so many copies, or raise. 0 leaves it as it is."""
    if copies not in (0, region.copies):
        session.mirror(region.name, copies)


def _room(size: int) -> int:
    return int(size * _SPARE) + _SLACK_BYTES
