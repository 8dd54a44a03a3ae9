"""Regions that are large enough for what is saved in them."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import outlive

# Room for a state that grows a little.
_SPARE = 1.25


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


def _room(size: int) -> int:
    return int(size * _SPARE) + (1 << 20)
