"""Finds out which ranks of a job save a run together.

Under DDP, all ranks may make the run, or one alone, and the call looks the same. So a rank that is
missing may be late, or may be waiting for this one in the training. No wait can tell which. The
first rank therefore goes ahead after a while, and the others can still join: see `_head_start`.

The ranks agree through the job's store, since a collective would mix with those of the training.
It holds a list of the calls of `Run`, each entered by the first rank that has made it.
"""

from __future__ import annotations

import contextlib
import json
import math
import secrets
import time
import warnings
from typing import TYPE_CHECKING, Any, NamedTuple

import torch.distributed as dist

import outlive
from outlive import _contents, _steps
from outlive._run import _ranks
from outlive._run._head_start import HeadStart

if TYPE_CHECKING:
    from collections.abc import Sequence

    from outlive._run._parts import Parts

# How long rank 0 idles before it goes ahead with a new run. This does not decide who takes part.
_NEW_SECONDS = 30.0
# The same for a run that one process has saved. No other rank can join that one, and the wait only
# lets a job of several ranks fail on all of them, before it has changed anything.
_RESUMED_SECONDS = 2.0
_POLL_SECONDS = 0.02
_AHEAD, _TOGETHER = b"ahead", b"together"
_ADVICE = "make the run on every rank, or pass group=False"


class Attendance(NamedTuple):
    """How a rank begins a run."""

    ranks: _ranks.Ranks
    """The ranks that begin it together."""
    job: str
    """A token that only this job has."""
    head_start: HeadStart | None = None
    """Set if one rank has gone ahead of the others."""
    is_late: bool = False
    """Whether that was another rank."""

    @property
    def rank(self) -> int:
        """The rank whose region this process saves in."""
        return self.head_start.rank if self.head_start and self.is_late else self.ranks.rank

    def report_start(self, *, is_new: bool) -> None:
        """Let late ranks know whether this one has begun a new run."""
        if self.head_start and not self.is_late:
            self.head_start.begin(is_open=is_new and self.head_start.rank == 0)


class _Call(NamedTuple):
    """One call of `Run` on one rank."""

    rank: int
    name: str
    asked: str
    job: str
    collectives: int
    """How many the rank had begun in the model's group. That orders the calls of two ranks."""


def join(
    session: outlive.Session, name: str, group: object, parts: Parts, asked: object
) -> Attendance:
    """Find the ranks that begin the run together. They must all have `asked` for the same."""
    members, job = _ranks.members_of(group), secrets.token_hex(8)
    if group is None and _ranks.are_several():
        group = parts.process_group()
        members = _ranks.members_of(group)
        if len(members) > 1 and not parts.are_sharded():
            call = _Call(dist.get_rank(), name, repr(asked), job, _collectives_in(group))
            try:
                if apart := _Calls(session, members, call).enter():
                    return apart
            except dist.DistError as error:
                message = f"another rank has ended or is silent: start all ranks again ({error})"
                raise outlive.Unreachable(message) from error
    ranks = _ranks.Ranks(members, _ADVICE)
    try:
        names, options, jobs = zip(*ranks.together("Run", lambda: (name, asked, job)), strict=True)
        if len(set(names)) == ranks.count:
            # Each rank has a run of its own.
            ranks.close()
            return Attendance(_ranks.Ranks(), job)
        _refuse_differences(names, options)
    except BaseException:
        ranks.close()
        raise
    return Attendance(ranks, jobs[0])


class _Calls:
    """Matches a call of this rank with the list in the store."""

    def __init__(self, session: outlive.Session, members: Sequence[int], own: _Call) -> None:
        self._session, self._members, self._own = session, members, own
        self._store = _ranks.store_of(members, "attendance")

    def enter(self) -> Attendance | None:
        """Return None if all ranks make this call together."""
        own, store = self._own, self._store
        while not store.check([f"skipped/{own.rank}/{own.name}"]):
            number = store.add(f"entries/{own.rank}", 1)
            entry = _ranks.store_of(self._members, f"attendance/{number}")
            first = _Call(*json.loads(entry.compare_set("call", "", json.dumps(own))))
            if first == own:
                return self._lead(entry)
            if _propose(entry, _TOGETHER) == _TOGETHER:
                return None
            # The first rank has gone ahead. If this one has been in a collective with it since,
            # this call stands at a later place in the program.
            is_same_place = own.collectives <= first.collectives
            if first.name == own.name:
                _refuse_differences([first.name, own.name], [first.asked, own.asked])
                head_start = HeadStart(entry, self._members)
                if head_start.join(may_repeat=is_same_place):
                    store.set(f"joined/{own.name}", "yes")
                    return Attendance(_ranks.Ranks(), first.job, head_start, is_late=True)
            elif is_same_place:
                # Each rank has a run of its own.
                return Attendance(_ranks.Ranks(), own.job)
            store.set(f"skipped/{own.rank}/{first.name}", "yes")
        message = (
            f"rank {own.rank} came late for run {own.name}, which has steps of a single process or "
            "has failed to start: make a new run at the same place on all ranks, or make this one "
            "on one rank only, with group=False"
        )
        raise outlive.Invalid(message)

    def _lead(self, entry: Any) -> Attendance | None:  # noqa: ANN401
        own, store = self._own, self._store
        has_led = store.check([f"led/{own.rank}/{own.name}"])
        is_reopened = has_led and not store.check([f"joined/{own.name}"])
        if not is_reopened:
            self._await_others(entry)
        if _propose(entry, _AHEAD) == _TOGETHER:
            return None
        if not is_reopened:
            store.set(f"led/{own.rank}/{own.name}", "yes")
            message = (
                f"no other rank has made run {own.name} yet, so rank {own.rank} saves it alone. "
                "The others can still join a new run, and only ranks that make it get a saved step "
                "back: pass group=False if none will, or group=dist.group.WORLD to wait for all"
            )
            warnings.warn(message, stacklevel=5)
        return Attendance(_ranks.Ranks(), own.job, HeadStart(entry, self._members))

    def _await_others(self, entry: Any) -> None:  # noqa: ANN401
        """Return when another rank has come, or when this one may go ahead."""
        began, patience = time.monotonic(), _ranks.patience()
        grace = None
        with _ranks.explained(_ADVICE, patience):
            while not entry.check(["verdict"]):
                waited = time.monotonic() - began
                if grace is None and waited >= _RESUMED_SECONDS:
                    grace = self._grace(patience.total_seconds())
                if grace is not None and waited >= grace:
                    return
                if waited >= patience.total_seconds():
                    message = f"not all {len(self._members)} ranks have come: {_ADVICE}"
                    raise outlive.Unreachable(message)
                time.sleep(_POLL_SECONDS)

    def _grace(self, patience: float) -> float:
        """Return the seconds after which this rank goes ahead."""
        if self._store.check([f"joined/{self._own.name}"]):
            return math.inf
        if kept := self._kept_by(0):
            is_shared = kept[-1].ranks > 1 or _steps.have_caught_up([kept, self._kept_by(1)])
            return math.inf if is_shared else _RESUMED_SECONDS
        # The others may wait in a collective meanwhile, which must not time out.
        return min(_NEW_SECONDS, patience / 2) if self._own.rank == self._members[0] else math.inf

    def _kept_by(self, rank: int) -> list[_steps.Kept]:
        # The start of the run reports such an error, and on all ranks.
        with contextlib.suppress(outlive.Error):
            return _contents.kept_by(self._session, self._own.name, rank)
        return []


def _propose(entry: Any, verdict: bytes) -> bytes:  # noqa: ANN401
    """Return the verdict that holds for all ranks: the first one proposed."""
    return bytes(entry.compare_set("verdict", "", verdict))


def _refuse_differences(names: Sequence[str], options: Sequence[object]) -> None:
    if len(set(names)) > 1 or any(other != options[0] for other in options):
        message = f"the ranks differ in the names or options of their run: {names}, {options}"
        raise outlive.Invalid(message)


def _collectives_in(group: Any) -> int:  # noqa: ANN401
    """Torch has no public way to ask, and not every backend counts them."""
    with contextlib.suppress(AttributeError, RuntimeError):
        return int(group._get_sequence_number_for_group())  # noqa: SLF001
    return 0
