"""Decides which job may write under a name, where loading and saving are separate calls.

A job may take the name from the jobs that were there when it started, and from no later one. So a
job that hung cannot stop its successor, and starting a job stops nobody until it has loaded or
saves. The region's owner and its last commit each name a job.

A job's name is `PROCESS #START.SERIAL`. Each writer has another serial. A process that makes a new
writer for each save keeps its start. One that loads, as a notebook does to resume, starts again:
from when its writer was made, unless that has saved before.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import re
import secrets
import socket
import warnings
import weakref
from typing import TYPE_CHECKING, Any, NamedTuple

import outlive
from outlive._checkpoint import _shelf

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    LastJob = Callable[[outlive.Session, str], str | None]
    """Returns the job of the last commit. Raises if the region holds something else."""

# A process remembers the jobs of so many names, the most recently used ones.
_REMEMBERED_NAMES = 1024
_ATTEMPTS = 3
# Ends the name of an owner that has neither loaded nor saved yet.
_STARTING = " (starting)"
_JOB = re.compile(rf"(.* #)(\d+)\.(\d+)(?:{re.escape(_STARTING)})?")


class _Known(NamedTuple):
    """What this process found under a name when it loaded it or began to write."""

    starts: frozenset[str] = frozenset()
    sequence: int | None = None
    """Of the commit that it has loaded, until it makes its next writer."""
    own_start: int = 0


# A job that makes a new writer for each save is thereby still the job that started then.
_known: dict[str, _Known] = {}
_claims: weakref.WeakSet[Claim] = weakref.WeakSet()
_serials = itertools.count(1)


class Claim:
    """One job's right to a name. A pickled copy belongs to the same job."""

    def __init__(  # noqa: PLR0913
        self,
        session: outlive.Session,
        name: str,
        last_job: LastJob,
        *,
        copies: int,
        take_over: bool,
        job: str | None = None,
    ) -> None:
        """Note who writes under the name. With `take_over`, disregard what this process knew."""
        self.session = session
        self.name = name
        self.copies = copies
        self.job = job or _job_name(name, next(_serials))
        self._last_job = last_job
        self._region: outlive.Region | None = None
        self._reserved_as = self.job + _STARTING
        self._is_waiting = True
        self._has_committed = False
        others = self._other_jobs()
        self._seen = _starts_of(*others)
        self._missed = None if take_over else self._first_missed(others)
        if self._missed is None:
            _remember(name, self._seen)
        _claims.add(self)

    def __getstate__(self) -> dict[str, Any]:
        """Leave the region in this process."""
        return {**self.__dict__, "_region": None}

    def reserve(self) -> None:
        """Take the name if no living job has it. Otherwise `own` takes it later."""
        found = _shelf.describe(self.session, self.name)
        if found and found.owner_alive:
            # It may have come since the first look, and so has started at the same time.
            if found.owner.endswith(_STARTING):
                self._seen |= _starts_of(found.owner)
        elif self._missed is None:
            try:
                self._take(found, take_over=False)
            except (outlive.Owned, outlive.Fenced):
                # The other one started at the same time, so it is no successor.
                self._seen |= _starts_of(*self._other_jobs())

    def own(self) -> outlive.Region:
        """Return the name's region. Stop an earlier job that has it; raise for a later one."""
        found = _shelf.describe(self.session, self.name)
        if self._region is not None and _shelf.go_on(self._region, found, self.job):
            return self._region
        self.release()
        for _ in range(_ATTEMPTS - 1):
            # The earlier job may open the region again between the look and the takeover.
            with contextlib.suppress(outlive.Fenced, outlive.Owned):
                return self._take(_shelf.describe(self.session, self.name), take_over=True)
        return self._take(_shelf.describe(self.session, self.name), take_over=True)

    def refuse_if_in_use(self) -> None:
        """Raise if `own` would stop a job of another process."""
        found = _shelf.describe(self.session, self.name)
        if not found or not found.owner_alive or found.owner.endswith(_STARTING):
            return
        if process_of(found.owner) != process_of(self.job):
            message = f"{self.name} is in use ({found.owner}): wait, or pass take_over=True"
            raise outlive.Owned(message)

    def commit(self, payload: bytes, *, label: str, slots: int, held: Collection[str] = ()) -> None:
        """Save in the region, unless it was lost since `own`. The payload must name this job."""
        region = self._region
        if region is None:
            message = f"{self.name} was given up during this save"
            raise outlive.Closed(message)
        try:
            _shelf.save(self.session, region, [payload], label=label, slots=slots, held=held)
        except BaseException:
            # After an outage, only a region that is opened again can go on.
            self.release()
            raise
        # The earlier jobs have ended. If one of their processes writes again, it is a later job.
        self._seen, self._has_committed = set(), True
        if self.name in _known:
            _known[self.name] = _Known(own_start=_known[self.name].own_start)

    def copies_of_annexes(self) -> int:
        """Return the copies that were asked for, now or by the job that made the region."""
        present = self.session.describe(self.name).copies
        # A single one may be merely all that the manager could give.
        return self.copies or (present if present > 1 else 0)

    def catch_up(self) -> None:
        """Note that the job has loaded what the others wrote, and thereby starts again."""
        self._missed = None
        serial = _serial_of(self.job)
        _remember(self.name, self._seen, start=next(_serials) if self._has_committed else serial)
        self.job = _job_name(self.name, serial)

    def release(self) -> None:
        """Give up the region. `own` takes it again unless a later job has come."""
        region, self._region = self._region, None
        self._is_waiting = False
        _shelf.release(region)

    def _first_missed(self, jobs: list[str]) -> str | None:
        """Return a job that wrote after this process had last looked."""
        known = _known.get(self.name, _Known(frozenset(self._seen)))
        missed = set(map(_start_of, jobs)) - known.starts
        # A load without a writer has not stopped the earlier job.
        if self._seen and known.sequence is not None:
            has_gone_on = _shelf.last_sequence(self.session, self.name) not in (0, known.sequence)
            missed = self._seen if has_gone_on else missed
        return min(missed, default=None)

    def _take(self, found: outlive.RegionInfo | None, *, take_over: bool) -> outlive.Region:
        self._check(found)
        _shelf.set_copies(self.session, found, self.copies)
        owner = self.job if take_over else self._reserved_as
        region = _shelf.open_region(
            self.session, self.name, found, owner=owner, copies=self.copies, take_over=take_over
        )
        try:
            # A later job may have come and gone since the first check.
            self._check(None)
        except BaseException:
            _shelf.release(region)
            raise
        self._region = region
        return region

    def _check(self, found: outlive.RegionInfo | None) -> None:
        later = self._missed or next(filter(self._is_later, self._jobs(found)), None)
        if later is not None:
            message = (
                f"{self.name} belongs to a later job ({later}). To go on from its state, load that "
                "with a new writer; to replace it, make a new writer with take_over=True"
            )
            raise outlive.Fenced(message)

    def _is_later(self, job: str) -> bool:
        if process_of(job) == process_of(self.job):
            return _serial_of(job) > _serial_of(self.job)
        return _start_of(job) not in self._seen

    def _other_jobs(self) -> list[str]:
        jobs = self._jobs(_shelf.describe(self.session, self.name))
        return [job for job in jobs if process_of(job) != process_of(self.job)]

    def _jobs(self, found: outlive.RegionInfo | None) -> list[str]:
        last = self._last_job(self.session, self.name)
        jobs = [] if last is None else [last]
        if found and found.owner_alive:
            if last is None and not found.owner.startswith(_shelf.OWNER):
                message = f"region {self.name} is in use for something else: choose another name"
                raise outlive.Exists(message)
            # A job that saves from another process holds the region only during its saves.
            is_running = last is not None and process_of(last) == process_of(self.job)
            if not (is_running and found.owner.endswith(_STARTING)):
                jobs.append(found.owner.removesuffix(_STARTING))
        return jobs


def loaded(
    session: outlive.Session, name: str, job: str | None, sequence: int, *, take: bool
) -> None:
    """Note that this process has loaded a commit of `job`. Its waiting writers may `take` the name.

    Without a job, it has found nothing to resume. That is its start all the same.
    """
    found = _shelf.describe(session, name)
    jobs = [job, found.owner] if found and found.owner_alive else [job]
    start: int | None = next(_serials)
    for claim in list(_claims):
        is_mine = process_of(claim.job) == _this_process(os.getpid())
        if claim.name == name and is_mine and claim._is_waiting:  # noqa: SLF001
            claim.catch_up()
            start = None
            if take:
                # The load has succeeded. The writer's first save raises the error again.
                with contextlib.suppress(outlive.Error):
                    claim.own()
                    before, sequence = sequence, _shelf.last_sequence(session, name)
                    if sequence != before:
                        message = (
                            f"an earlier job has saved {name} during this load, and is stopped "
                            "now: load again, or this job replaces that step"
                        )
                        warnings.warn(message, stacklevel=2)
    _remember(name, _starts_of(*filter(None, jobs)), sequence, start=start)


def release_reserved(session: outlive.Session, name: str) -> None:
    """Give up the name if a writer of this process has it, and has not used it yet."""
    found = _shelf.describe(session, name)
    for claim in list(_claims):
        if found and found.owner == claim._reserved_as:  # noqa: SLF001
            claim.release()


def forget(name: str) -> None:
    """Forget who wrote under a name that was deleted."""
    _known.pop(name, None)


def process_of(job: str) -> str:
    """Return the part of a job's name that all writers of its process share."""
    return job.rpartition(" #")[0] or job


def _job_name(name: str, serial: int) -> str:
    return f"{_this_process(os.getpid())} #{_known.get(name, _Known()).own_start}.{serial}"


def _start_of(job: str) -> str:
    """Return the part of a job's name that the writers of its process share until it loads."""
    parsed = _JOB.fullmatch(job)
    return parsed.expand(r"\1\2") if parsed else job.removesuffix(_STARTING)


def _starts_of(*jobs: str) -> set[str]:
    """Return the starts that these jobs have now, and those that a first load would give them."""
    parsed = filter(None, map(_JOB.fullmatch, jobs))
    return set(map(_start_of, jobs)) | {job.expand(r"\1\3") for job in parsed}


def _serial_of(job: str) -> int:
    return int(job.rpartition(".")[2])


@functools.cache
def _this_process(pid: int) -> str:
    # Process ids repeat, in containers always.
    return f"{_shelf.OWNER}{socket.gethostname()[:40]} pid {pid} {secrets.token_hex(6)}"


def _remember(
    name: str, starts: set[str], sequence: int | None = None, *, start: int | None = None
) -> None:
    before = _known.pop(name, _Known())
    _known[name] = _Known(before.starts | starts, sequence, start or before.own_start)
    if len(_known) > _REMEMBERED_NAMES:
        del _known[next(iter(_known))]
