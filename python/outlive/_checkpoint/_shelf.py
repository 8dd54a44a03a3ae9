"""Regions whose snapshots are found by label, since a region that grows gives new sequences.

A checkpoint has one region with its name, and annexes: regions whose names begin with that name and
a plus sign. The labels of an annex's snapshots show that it is one.
"""

from __future__ import annotations

import contextlib
import re
import warnings
from typing import TYPE_CHECKING, Any, TypeVar

import outlive
from outlive import _room

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

_T = TypeVar("_T")

OWNER = "checkpoints of "
"""How the names of these regions' owners begin."""

# Room beside the snapshots: the head, and a journal for takeovers.
_BESIDE_SLOTS_BYTES = 1 << 20
# Room for a snapshot that grows a little, in addition to a share of its size.
_SPARE_BYTES = 64 << 10
_READ_ATTEMPTS = 3


def describe(session: outlive.Session, name: str) -> outlive.RegionInfo | None:
    """Describe a region, if there is one."""
    try:
        return session.describe(name)
    except outlive.NotFound:
        return None


def last_payload(session: outlive.Session, name: str, magic: bytes, module: str) -> bytes | None:
    """Return the newest snapshot, if there is one. Refuse one that does not begin with `magic`."""

    def attempt() -> bytes | None:
        if describe(session, name) is None:
            return None
        return _room.read(session, name, lambda reader: _last_payload(reader, name, magic, module))

    # A living job may replace the snapshot, or delete the region, between two calls.
    for _ in range(_READ_ATTEMPTS - 1):
        with contextlib.suppress(outlive.NotFound):
            return attempt()
    return attempt()


def last_sequence(session: outlive.Session, name: str) -> int:
    """Return the sequence of the newest snapshot; 0 without one."""
    with contextlib.suppress(outlive.NotFound):
        if describe(session, name) and (
            last := _room.read(session, name, lambda at: at.snapshot())
        ):
            return last.sequence
    return 0


def _last_payload(reader: outlive.Reader, name: str, magic: bytes, module: str) -> bytes | None:
    # The head first, so that a mistyped name does not load a whole model.
    if (snapshot := reader.snapshot()) is not None:
        head = bytearray(min(snapshot.bytes, len(magic)))
        reader.load_into(snapshot.sequence, (0, head))
        if head != magic:
            raise foreign(name, module)
    state = reader.load()
    if state.updates:
        raise foreign(name, module)
    return None if state.snapshot is None else bytes(state.snapshot)


def foreign(name: str, module: str) -> outlive.Invalid:
    """Return the error for a region that holds something else."""
    return outlive.Invalid(f"region {name} holds no checkpoint of {module}: choose another name")


def go_on(region: outlive.Region, found: outlive.RegionInfo | None, owner: str) -> bool:
    """Make the region ready for a save, also after an outage. False if somebody has taken it."""
    if found is None or (found.generation, found.owner) != (region.generation, owner):
        return False
    try:
        region.reopen()
    except (outlive.Fenced, outlive.NotFound, outlive.Corrupt):
        return False
    return True


def open_region(  # noqa: PLR0913
    session: outlive.Session,
    name: str,
    found: outlive.RegionInfo | None,
    *,
    owner: str,
    copies: int,
    parent: str = "",
    take_over: bool = True,
    slots: int = 2,
    size: int = 0,
) -> outlive.Region:
    """Open the region if it is still as it was `found`, or make one for snapshots of this size."""
    declared: dict[str, Any] = {"owner": owner, "content": "group", "parent": parent}
    if found is not None:
        return session.open(name, take_over=take_over, since=found, **declared)
    room, total = _sizes(slots, size)
    return session.open(name, size=total, slots=slots, max_snapshot=room, copies=copies, **declared)


def create_all(session: outlive.Session, sizes: Mapping[str, int], slots: int, copies: int) -> None:
    """Make regions of these names for snapshots of these sizes: all, or none."""
    with contextlib.ExitStack() as undo:
        for name, size in sizes.items():
            room, total = _sizes(slots, size)
            session.create(name, total, slots=slots, max_snapshot=room, copies=copies)
            undo.callback(session.delete, name)
        undo.pop_all()


def with_most_slots(most: int, least: int, attempt: Callable[[int], _T]) -> _T:
    """Call `attempt` with fewer and fewer slots, until the unit has room for them."""
    for slots in range(most, least, -1):
        with contextlib.suppress(outlive.Full):
            return attempt(slots)
    return attempt(least)


@contextlib.contextmanager
def sparing(session: outlive.Session, name: str, size: int, copies: int) -> Iterator[None]:
    """Keep the regions that the block makes from taking the unit's last `size` bytes.

    The placeholder is named like a copy of region `name`, so one that a kill leaves is cleaned up.
    """
    placeholder = f"{name}+resized"
    with contextlib.suppress(outlive.Exists):
        session.create(placeholder, size, copies=copies)
    try:
        yield
    finally:
        with contextlib.suppress(outlive.Error):
            session.delete(placeholder)


def _sizes(slots: int, size: int) -> tuple[int, int]:
    """Return the bytes of one slot, and of the whole region."""
    room = size + size // 16 + _SPARE_BYTES
    return room, slots * room + _BESIDE_SLOTS_BYTES


def open_annex(  # noqa: PLR0913
    session: outlive.Session,
    name: str,
    found: outlive.RegionInfo | None,
    *,
    parent: str,
    owner: str,
    copies: int,
    slots: int,
    size: int,
) -> outlive.Region:
    """As `open_region`. A damaged snapshot does not prevent the saves that replace it."""
    try:
        return open_region(
            session, name, found, parent=parent, owner=owner, copies=copies, slots=slots, size=size
        )
    except outlive.Corrupt as error:
        warnings.warn(f"region {name} goes on past a damaged snapshot: {error}", stacklevel=2)
    standby = session.stand_by(name, owner=owner, content="group", parent=parent)
    return standby.take_over(accept_loss=True).region


def set_copies(session: outlive.Session, found: outlive.RegionInfo | None, copies: int) -> None:
    """Give an existing region the copies that were asked for, or raise."""
    if found is not None and copies not in (0, found.copies):
        session.mirror(found.name, copies)


def is_annex(
    session: outlive.Session, found: outlive.RegionInfo, prefix: str | tuple[str, ...]
) -> bool:
    """Tell whether a region holds nothing but snapshots whose labels begin with `prefix`."""
    reader = session.read(found.name)
    if snapshots := reader.snapshots():
        return all(snapshot.label.startswith(prefix) for snapshot in snapshots)
    return not len(reader.load()) and (not found.owner_alive or found.owner.startswith(OWNER))


def check_annex(session: outlive.Session, found: outlive.RegionInfo | None, prefix: str) -> None:
    """Refuse a region that holds something else."""
    if found is not None and not is_annex(session, found, prefix):
        message = f"region {found.name} holds something else: give the checkpoint another name"
        raise outlive.Exists(message)


def matching(session: outlive.Session, pattern: str) -> list[outlive.RegionInfo]:
    """Return the regions whose names match, and what a killed attempt to grow one has left."""
    return [at for at in session.regions() if re.fullmatch(f"{pattern}({_room.COPY})?", at.name)]


def delete_annexes(
    session: outlive.Session, regions: Iterable[outlive.RegionInfo], prefix: str
) -> None:
    """Delete those of these regions that are annexes, unless a later job has opened them since."""
    for found in regions:
        with contextlib.suppress(outlive.NotFound):
            # What a copy holds depends on when its reshape was killed.
            if _room.is_copy(found.name) or is_annex(session, found, prefix):
                _room.await_unowned(session, found)
                now = session.describe(found.name)
                if (now.id, now.generation) == (found.id, found.generation):
                    session.delete(found.name)


def save(  # noqa: PLR0913
    session: outlive.Session,
    region: outlive.Region,
    parts: Sequence[Any],
    *,
    label: str,
    slots: int,
    held: Collection[str | int] = (),
    least: int | None = None,
) -> outlive.Receipt:
    """Save buffers that do not change meanwhile. Keep the newest snapshot of each `held` label.

    `held` may also name sequences. Where room is short, the region does with `least` slots.
    """
    with _room.as_owner(session, region):
        found = {key: at.sequence for at in region.snapshots() for key in (at.label, at.sequence)}
        sequences = [found[kept] for kept in held if kept in found]
        region.hold(*sequences)
    size, present = size_of(parts), session.describe(region.name).slots
    room = size + size // 4 if size > region.max_snapshot else None

    def reshape(count: int) -> None:
        if room or count > present:
            _room.reshape(session, region, slots=count, max_snapshot=room)

    most = max(slots, present)
    # Beside the held snapshots, the newest one stays until the next is complete.
    with_most_slots(most, min(most, max(least or most, len(sequences) + 2)), reshape)
    return region.save(*parts, label=label, copy=False)


def size_of(parts: Sequence[Any]) -> int:
    """Return the bytes of these buffers."""
    return sum(memoryview(part).nbytes for part in parts)


def release(region: outlive.Region | None) -> None:
    """Close a region all of whose saves were awaited, so an error has nothing more to tell."""
    if region is not None:
        with contextlib.suppress(outlive.Error):
            region.close()
