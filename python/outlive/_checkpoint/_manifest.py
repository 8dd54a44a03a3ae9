"""The commit of a checkpoint of several ranks: a group's manifest with a note in JSON.

See "Manifest of a group" in docs/internals/media-format.md. Version 1 of the note describes one
step. From version 2 on it also lists the earlier steps that are kept, so one commit changes both.
"""

from __future__ import annotations

import json
import struct
from dataclasses import dataclass, field
from typing import NamedTuple

import outlive
from outlive._checkpoint import _shelf

_HEAD = struct.Struct("<10sI")
MAGIC = b"OutlvGRP\x01\x00"
"""How a group's manifest begins: its magic and the version of its frame."""
_NAME_LENGTH = struct.Struct("<H")
_NUMBERS = struct.Struct("<QQ")
_VERSION = 2

OLD_SHARD_LABEL = "shard for coordinator "
"""How the labels of shards of version 1 begin."""


class Shard(NamedTuple):
    """What one rank has saved. It is found by its label; in version 1, by its sequence."""

    region: str
    sequence: int
    label: str | None


class Step(NamedTuple):
    """A step that is kept."""

    step: int
    commit: int
    """Counts the commits under this name from 1. It is 0 for version 1."""
    shards: list[Shard]
    is_milestone: bool = False
    """Whether it may stay as an older step."""

    @property
    def label(self) -> str:
        """The label of its manifest."""
        return f"step {self.step}" if self.commit else ""


@dataclass(frozen=True)
class Manifest:
    """One commit."""

    job: str
    keep: int | None
    older: int | None
    kept: list[Step]
    """In the order of their commits. The last one is this commit's."""
    metadata: str
    """What lies where in the shards, as JSON."""
    infinite: list[str] | None = None
    """The places where NaN or infinities are normal, such as masks."""
    doubtful: list[int] = field(default_factory=list)
    """The commits of the milestones that have new ones in scalars or numpy arrays."""

    def encode(self) -> bytes:
        """Return the payload of its snapshot."""
        shards = self.kept[-1].shards
        pieces = [_HEAD.pack(MAGIC, len(shards))]
        for shard in shards:
            name = shard.region.encode()
            pieces += [_NAME_LENGTH.pack(len(name)), name, _NUMBERS.pack(shard.sequence, 0)]
        return b"".join(pieces) + json.dumps({"version": _VERSION, **vars(self)}).encode()


def decode(name: str, payload: bytes) -> Manifest:
    """Return the commit in a snapshot of the region with this name."""
    try:
        shards, text = _split(payload)
        note = json.loads(text)
        version = int(note["version"])
        if version == 1 and "places" in note:
            return Manifest("an earlier build", None, None, [Step(0, 0, shards)], text)
        if version <= _VERSION:
            kept = [
                Step(step, commit, [Shard(*shard) for shard in of_step], is_milestone)
                for step, commit, of_step, is_milestone in note["kept"]
            ]
            return Manifest(
                note["job"],
                note["keep"],
                note["older"],
                kept,
                note["metadata"],
                note.get("infinite"),
                note.get("doubtful", []),
            )
    except (struct.error, ValueError, TypeError, KeyError):
        raise _shelf.foreign(name, "outlive.dcp") from None
    message = f"checkpoint {name} has version {version}: use a newer build of outlive"
    raise outlive.Invalid(message)


def _split(payload: bytes) -> tuple[list[Shard], str]:
    magic, count = _HEAD.unpack_from(payload)
    if magic != MAGIC:
        raise ValueError(magic)
    shards, at = [], _HEAD.size
    for _ in range(count):
        begin = at + _NAME_LENGTH.size
        end = begin + _NAME_LENGTH.unpack_from(payload, at)[0]
        sequence, _coordinator = _NUMBERS.unpack_from(payload, end)
        shards.append(Shard(payload[begin:end].decode(), sequence, None))
        at = end + _NUMBERS.size
    return shards, payload[at:].decode()
