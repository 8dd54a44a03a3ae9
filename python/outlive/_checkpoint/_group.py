"""The steps of a checkpoint of several ranks, and the regions that hold them.

Each rank saves its shard in `NAME+shardRANK`. The coordinator then saves a manifest in `NAME`, and
that is the commit. A rank never overwrites a shard that the last manifest names.

Where room is short, the regions get fewer slots, and the commit keeps as many older steps as the
smallest one holds. A rank without room for any new region goes on in its region of version 1.
"""

from __future__ import annotations

import contextlib
import re
import secrets
import warnings
from typing import TYPE_CHECKING, Any, TypeVar

import outlive
from outlive import _room, _steps
from outlive._checkpoint import _claim, _manifest, _shelf
from outlive._checkpoint._manifest import OLD_SHARD_LABEL, Manifest, Shard, Step
from outlive._steps import MAX_SLOTS, Options

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

_T = TypeVar("_T")

_SHARD_LABEL = "dcp shard "
# Beside the kept steps: one that was saved and never committed, and the next one.
_EXTRA_SLOTS = 2
# Older steps leave this much of a unit free: the first commit moves the manifests to more slots.
_MANIFESTS_BYTES = 8 << 20


class Steps:
    """Saves the shards of one rank, and commits if that is the coordinator."""

    def __init__(self, claim: _claim.Claim, keep: int | None, older: int | None) -> None:
        """Keep as many steps as these say; where they are None, as many as before."""
        self.claim = claim
        self._asked = (keep, older)
        self._region: outlive.Region | None = None
        self._limits(None)

    def __getstate__(self) -> dict[str, Any]:
        """Leave the region in this process."""
        return {**self.__dict__, "_region": None}

    def share_room(self, sizes: Mapping[int, int]) -> None:
        """Before the first commit, make the regions for shards of about these sizes, by rank.

        Otherwise the older steps of one rank could take the room that another needs to save at all.
        """
        session = self.claim.session
        if len(sizes) <= 1 or _has_limits(last := last_manifest(session, self.claim.name)):
            return
        present = {region.name for region in session.regions()}
        named = ((self._region_of(rank), size) for rank, size in sizes.items())
        missing = {name: size for name, size in named if name not in present}
        copies = self.claim.copies_of_annexes()
        # The ranks then try by themselves, and report what fails.
        with contextlib.suppress(outlive.Full, outlive.Exists):
            self._create(
                self.claim.name,
                self._slots(last),
                self._least_slots(last),
                lambda slots: _shelf.create_all(session, missing, slots, copies),
            )

    def save(self, rank: int, parts: Sequence[Any], coordinator: str | None) -> tuple[Shard, int]:
        """Save a shard for the job whose coordinator is the process that `coordinator` names.

        Also return the slots of its region.
        """
        session, name = self.claim.session, self.claim.name
        try:
            region = self._own(rank, _shelf.size_of(parts), coordinator)
            # Only now: a successor that comes after this check takes the region from this rank.
            self._check_job(coordinator)
            last = last_manifest(session, name)
            kept = _shards(last.kept if last else [])
            held = [shard.label or shard.sequence for shard in kept if shard.region == region.name]
            least = self._least_slots(last)
            # A new region has all the slots that fit. A reshape would change the sequences by
            # which version 1 finds its shard.
            may_grow = _has_limits(last) and region.name == self._region_of(rank)
            slots = self._slots(last) if may_grow else least
            label = _SHARD_LABEL + secrets.token_hex(8)
            receipt = _shelf.save(
                session, region, parts, label=label, slots=slots, held=held, least=least
            )
            slots = session.describe(region.name).slots
        except BaseException:
            self.release_shards()
            raise
        return Shard(region.name, receipt.sequence, label), slots

    def is_milestone_due(self, step: int | None) -> bool:
        """Tell whether the next save may stay as an older step, if its numbers are sound."""
        last = last_manifest(self.claim.session, self.claim.name)
        before = last.kept if last else []
        return _is_due(before, _following(before, step, []), Options(*self._limits(last)))

    def commit(
        self,
        step: int | None,
        shards: list[Shard],
        metadata: str,
        not_finite: set[str] | None,
        slots: int | None,
    ) -> None:
        """Make these shards the state after `step`; by default, the step after the last one.

        `not_finite` is None unless all ranks have looked at their numbers. `slots` are the fewest
        that the region of a shard has.
        """
        session, name = self.claim.session, self.claim.name
        # The name is not taken again here: a job that had it meanwhile may have replaced shards.
        last = last_manifest(session, name)
        before = last.kept if last else []
        new = _following(before, step, shards)
        keep, wanted = self._limits(last)
        older = wanted if slots is None else max(0, min(wanted, slots - keep - _EXTRA_SLOTS))
        options, infinite = Options(keep, older), last.infinite if last else None
        doubtful = [old.commit for old in before if last and old.commit in last.doubtful]
        if (
            not_finite is not None
            and _is_due(before, new, options)
            and (sound := _steps.judge(not_finite, infinite))
        ):
            new = new._replace(is_milestone=True)
            infinite = sound.normal
            doubtful += [new.commit] * sound.is_doubtful
        kept = _thin(before, new, doubtful, options)
        payload = Manifest(self.claim.job, keep, older, kept, metadata, infinite, doubtful).encode()
        held = [old.label for old in before]
        self.claim.commit(payload, label=new.label, slots=keep + older + _EXTRA_SLOTS, held=held)
        needed = {shard.region for shard in _shards(kept)}
        for shard in {at.region: at for at in _shards(before) if at.region not in needed}.values():
            # The step is committed. A region that is in use stays until `delete`.
            with contextlib.suppress(outlive.Error):
                _delete_region_of(session, shard)
        if older < wanted:
            message = (
                f"checkpoint {name} keeps {older} instead of {wanted} older steps beside its last "
                f"{keep}, since the unit is short of room: once there is more, pass older={wanted}"
            )
            warnings.warn(message, stacklevel=2)
        _steps.warn_if_diverged(f"checkpoint {name}", not_finite or set(), infinite)

    def release_shards(self) -> None:
        """Give up this rank's region."""
        region, self._region = self._region, None
        _shelf.release(region)

    def _own(self, rank: int, size: int, coordinator: str | None) -> outlive.Region:
        session, owner = self.claim.session, self.claim.job
        name = self._region_of(rank)
        found = _shelf.describe(session, name)
        region = self._region
        if region and region.name == name and _shelf.go_on(region, found, owner):
            return region
        self.release_shards()
        self._check_job(coordinator)
        _shelf.check_annex(session, found, _SHARD_LABEL)
        last = last_manifest(session, self.claim.name)
        most, least = self._slots(last), self._least_slots(last)
        if found and found.max_snapshot < size and not found.generation:
            # `share_room` knows only the tensors. A reshape would need room for both sizes.
            session.delete(name)
            most, found = found.slots, None
        try:
            self._region = self._create(
                name,
                least if found else most,
                least,
                lambda slots: self._open(name, found, slots, size),
            )
        except outlive.Full:
            kept = _shards(last.kept if last else [])
            olds = (at.region for at in kept if _old_rank(self.claim.name, at) == rank)
            old = next((_shelf.describe(session, region) for region in olds), None)
            if old is None or old.max_snapshot < size or old.slots < least:
                raise
            self._check_job(coordinator)
            self._region = self._open(old.name, old, least, size)
        return self._region

    def _create(self, name: str, most: int, least: int, make: Callable[[int], _T]) -> _T:
        """Call `make` with the most slots that leave room for the manifests, or with the least."""
        if most > least:
            session, copies = self.claim.session, self.claim.copies_of_annexes()
            with (
                contextlib.suppress(outlive.Full),
                _shelf.sparing(session, name, _MANIFESTS_BYTES, copies),
            ):
                return _shelf.with_most_slots(most, least + 1, make)
        return make(least)

    def _open(
        self, name: str, found: outlive.RegionInfo | None, slots: int, size: int
    ) -> outlive.Region:
        session, copies = self.claim.session, self.claim.copies_of_annexes()
        _shelf.set_copies(session, found, copies)
        return _shelf.open_annex(
            session,
            name,
            found,
            parent=self.claim.name,
            owner=self.claim.job,
            copies=copies,
            slots=slots,
            size=size,
        )

    def _check_job(self, coordinator: str | None) -> None:
        found = self.claim.session.describe(self.claim.name)
        if coordinator not in (None, _claim.process_of(found.owner)):
            message = f"this job's coordinator has lost {found.name} to {found.owner or 'another'}"
            raise outlive.Fenced(message)

    def _limits(self, last: Manifest | None) -> tuple[int, int]:
        stored = (last.keep, last.older) if last else (None, None)
        keep, older = (
            next(value for value in values if value is not None)
            for values in zip(self._asked, stored, Options()[:2], strict=True)
        )
        if keep < 1 or older < 0 or keep + older + _EXTRA_SLOTS > MAX_SLOTS:
            message = (
                f"keep is at least 1, older at least 0, and their sum at most "
                f"{MAX_SLOTS - _EXTRA_SLOTS}; they are {keep} and {older}"
            )
            raise outlive.Invalid(message)
        return keep, older

    def _slots(self, last: Manifest | None) -> int:
        return sum(self._limits(last)) + _EXTRA_SLOTS

    def _least_slots(self, last: Manifest | None) -> int:
        """Return the slots without the older steps, unless this writer has asked for those."""
        return self._limits(last)[0] + (self._asked[1] or 0) + _EXTRA_SLOTS

    def _region_of(self, rank: int) -> str:
        return f"{self.claim.name}+shard{rank}"


def last_manifest(session: outlive.Session, name: str) -> Manifest | None:
    """Return the last commit, if there was one."""
    payload = _shelf.last_payload(session, name, _manifest.MAGIC, "outlive.dcp")
    return None if payload is None else _manifest.decode(name, payload)


def last_job(session: outlive.Session, name: str) -> str | None:
    """Return the job that committed last."""
    last = last_manifest(session, name)
    return last.job if last else None


def manifest_of(reader: outlive.Reader, name: str, last: Manifest, step: int) -> Manifest:
    """Return the commit of a kept step."""
    labels = [kept.label for kept in last.kept if kept.step == step]
    for snapshot in reversed(reader.snapshots()):
        if snapshot.label in labels and (found := reader.load(sequence=snapshot.sequence).snapshot):
            return _manifest.decode(name, bytes(found))
    message = f"checkpoint {name} has no step {step}; it keeps {[kept.step for kept in last.kept]}"
    raise outlive.NotFound(message)


def sequence_of(reader: outlive.Reader, shard: Shard) -> int:
    """Return the present sequence of a shard in its region."""
    for snapshot in reader.snapshots():
        is_old = shard.label is None and snapshot.label.startswith(OLD_SHARD_LABEL)
        if snapshot.label == shard.label or (is_old and snapshot.sequence == shard.sequence):
            return snapshot.sequence
    message = f"region {shard.region} no longer keeps this step: load again"
    raise outlive.NotFound(message)


def delete(session: outlive.Session, name: str) -> None:
    """Delete a checkpoint. The manifest goes first, so no step is ever half there."""
    last = last_manifest(session, name)
    with contextlib.suppress(outlive.NotFound):
        _room.delete(session, name)
    _claim.forget(name)
    for shard in _shards(last.kept if last else []):
        if shard.label is None or _old_rank(name, shard) is not None:
            _delete_region_of(session, shard)
    shards = _shelf.matching(session, rf"{re.escape(name)}\+shard\d+")
    _shelf.delete_annexes(session, shards, _SHARD_LABEL)


def _delete_region_of(session: outlive.Session, shard: Shard) -> None:
    found = _shelf.describe(session, shard.region)
    if found and _shelf.is_annex(session, found, (_SHARD_LABEL, OLD_SHARD_LABEL)):
        session.delete(shard.region)


def _has_limits(last: Manifest | None) -> bool:
    """Tell whether a commit has recorded how many steps are kept. Version 1 has not."""
    return last is not None and last.older is not None


def _old_rank(name: str, shard: Shard) -> int | None:
    """Return the rank for which version 1 has made this shard's region, if it has."""
    found = re.fullmatch(rf"{re.escape(name)}\.(\d+)(-\d+)?", shard.region)
    return int(found[1]) if found else None


def _shards(steps: list[Step]) -> list[Shard]:
    return [shard for step in steps for shard in step.shards]


def _following(before: list[Step], step: int | None, shards: list[Shard]) -> Step:
    previous = before[-1] if before else Step(0, 0, [])
    return Step(previous.step + 1 if step is None else step, previous.commit + 1, shards)


def _is_due(before: list[Step], new: Step, options: Options) -> bool:
    """Tell whether a milestone is due. They are spaced by commits, since a job may go back."""
    milestones = [old.commit for old in before if old.is_milestone and old.step != new.step]
    return _steps.is_milestone(new.commit, milestones, options)


def _thin(before: list[Step], new: Step, doubtful: list[int], options: Options) -> list[Step]:
    """Return the steps that stay."""
    steps = [*(old for old in before if old.step != new.step), new]
    older = _steps.best([at.commit for at in steps if at.is_milestone], doubtful, options.older)
    return [step for step in steps[: -options.keep] if step.commit in older] + steps[
        -options.keep :
    ]
