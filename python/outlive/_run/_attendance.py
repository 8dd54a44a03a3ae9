"""Finds out which ranks of a job save a run together.

Under DDP, all ranks may make the run, or one alone, and the call looks the same. The ranks agree
through the job's store: a collective would mix with those of the training.
"""

from __future__ import annotations

import contextlib
import math
import secrets
import time
import warnings
from typing import TYPE_CHECKING

import torch.distributed as dist

import outlive
from outlive import _contents, _room
from outlive._run import _ranks

if TYPE_CHECKING:
    from collections.abc import Sequence

    from outlive._run._parts import Parts

# How long the first rank of a group waits for a second one, before it begins a new run alone.
_NEW_SECONDS = 30.0
# How long a rank waits before it resumes a run that one process has saved.
_RESUMED_SECONDS = 2.0
_POLL_SECONDS = 0.02
_ALONE, _TOGETHER = b"alone", b"together"
# Set once a rank has stopped waiting. From then on, the ranks' counts of their runs may differ.
_OUT_OF_STEP = "out of step"
_ADVICE = "make the run on every rank, or pass group=False"


def join(
    session: outlive.Session, name: str, group: object, parts: Parts, asked: object
) -> tuple[_ranks.Ranks, str]:
    """Return the ranks that save the run together, and a token that only this job has."""
    members = _ranks.members_of(group)
    if group is None and _ranks.are_several():
        members = _ranks.members_of(parts.process_group())
        is_replicated = len(members) > 1 and not parts.are_sharded()
        if is_replicated and _is_alone(session, name, members):
            members = []
    ranks = _ranks.Ranks(members, _ADVICE)
    job = secrets.token_hex(8)
    try:
        names, options, jobs = zip(*ranks.together("Run", lambda: (name, asked, job)), strict=True)
        if len(set(names)) == ranks.count:
            # Each rank has a run of its own.
            ranks.close()
            return _ranks.Ranks(), job
        if len(set(names)) > 1 or any(other != asked for other in options):
            message = f"the ranks differ in the names or options of their run: {names}, {options}"
            raise outlive.Invalid(message)  # noqa: TRY301
    except BaseException:
        ranks.close()
        raise
    return ranks, jobs[0]


def _is_alone(session: outlive.Session, name: str, members: Sequence[int]) -> bool:
    """Tell whether this rank saves the run without the other `members` of its group."""
    try:
        return _Attendance(session, name, members).is_alone()
    except dist.DistError as error:
        message = f"another rank has ended or is silent: start all ranks again ({error})"
        raise outlive.Unreachable(message) from error


class _Attendance:
    """One call of `Run` on one rank."""

    def __init__(self, session: outlive.Session, name: str, members: Sequence[int]) -> None:
        self._session, self._name, self._members = session, name, members
        self._rank = dist.get_rank()
        self._store = _ranks.store_of(members, "attendance")
        self._verdict = f"verdict/{name}"
        number = self._store.add(f"calls/{self._rank}", 1)
        self._store.set(f"name/{number}/{self._rank}", name)
        # Where each rank puts the name of its run with the same number.
        self._names = [f"name/{number}/{rank}" for rank in members]

    def is_alone(self) -> bool:
        first = int(self._store.compare_set(f"first/{self._name}", "", str(self._rank)))
        if first == self._rank:
            return self._await_others()
        if self._propose(_TOGETHER) == _ALONE:
            message = (
                f"rank {first} saves run {self._name} alone, since rank {self._rank} came late: "
                "pass group=dist.group.WORLD so that the ranks wait for each other, or make the "
                "run on one rank only, with group=False"
            )
            raise outlive.Invalid(message)
        return False

    def _await_others(self) -> bool:
        began, patience = time.monotonic(), _ranks.patience()
        grace = None
        with _ranks.explained(_ADVICE, patience):
            while not self._store.check([self._verdict]):
                if self._store.check(self._names) and not self._store.check([_OUT_OF_STEP]):
                    names = {bytes(self._store.get(key)) for key in self._names}
                    is_own = len(names) == len(self._members)
                    return self._propose(_ALONE if is_own else _TOGETHER) == _ALONE
                waited = time.monotonic() - began
                if grace is None and waited >= _RESUMED_SECONDS:
                    grace = self._grace(patience.total_seconds())
                if grace is not None and waited >= grace:
                    return self._go_alone(waited)
                if waited >= patience.total_seconds():
                    message = f"not all {len(self._members)} ranks have come: {_ADVICE}"
                    raise outlive.Unreachable(message)
                time.sleep(_POLL_SECONDS)
        return bytes(self._store.get(self._verdict)) == _ALONE

    def _grace(self, patience: float) -> float:
        """Return the seconds after which this rank goes on alone."""
        kept = []
        # The start of the run reports such an error, and on all ranks.
        with contextlib.suppress(outlive.Error):
            kept = _contents.steps_in(
                _room.read(self._session, self._name, lambda at: at.snapshots())
            )
        if kept:
            return _RESUMED_SECONDS if kept[-1].ranks == 1 else math.inf
        may_leave = self._rank == self._members[0] or self._store.check([_OUT_OF_STEP])
        # The others may wait in a collective meanwhile, which must not time out.
        return min(_NEW_SECONDS, patience / 2) if may_leave else math.inf

    def _go_alone(self, waited: float) -> bool:
        self._store.set(_OUT_OF_STEP, "yes")
        if self._propose(_ALONE) != _ALONE:
            return False
        message = (
            f"no other rank has made run {self._name} within {waited:.0f} s, so rank {self._rank} "
            "saves it alone, and only this rank gets a saved step back: pass group=False if that "
            "is meant, or group=dist.group.WORLD to wait for all ranks"
        )
        warnings.warn(message, stacklevel=7)
        return True

    def _propose(self, verdict: bytes) -> bytes:
        """Return the verdict that holds for all ranks: the first one proposed."""
        return bytes(self._store.compare_set(self._verdict, "", verdict))
