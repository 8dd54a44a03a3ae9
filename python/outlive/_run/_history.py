"""The region in which one rank of a run keeps its steps."""

from __future__ import annotations

import contextlib
import os
import socket
import warnings
from typing import TYPE_CHECKING, Any, NamedTuple

import outlive
from outlive import _contents, _room, _steps
from outlive._run import _signals
from outlive._run._background import Background
from outlive._state import _filling

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from outlive._state._image import Place
    from outlive._state._staging import Staged
    from outlive._steps import Kept

# The region only holds the name until the first save shows how large a state is.
_EMPTY_BYTES = 1 << 20
_OWNER = "torch run"
# How long a signal handler waits while a save is awaited.
_SLICE_SECONDS = 0.05


class _Saving(NamedTuple):
    step: int
    is_pinned: bool
    commit: Any


class Found(NamedTuple):
    """What a region holds before the run owns it."""

    kept: list[Kept]
    newest: dict[str, Any]
    """The newest readable step without its tensors; empty if there is none."""
    is_in_use: bool
    damage: outlive.Corrupt | None = None
    """What is wrong with the newest step or its notes, if the region's head shows it."""


class History:
    """Reads the region, takes it, and saves in it. It refers to no part of the run."""

    def __init__(self, session: outlive.Session, name: str, job: str, copies: int) -> None:
        """Touch nothing yet. `job` is the same on all ranks, and on no other job."""
        self.name = name
        self.owner = f"{_OWNER} {job}, process {os.getpid()} on {socket.gethostname()[:64]}"
        self.predecessors: list[str] = []
        """What the owner called itself, each time that the region was looked at."""
        self.newest: int | None = None
        """The sequence of the newest snapshot at the last `kept`. No save overwrites that one."""
        self.saved_at = 0.0
        """The time of that snapshot."""
        self.background = Background()
        """While it works, other threads only `wait`."""
        self.listed: list[Kept] | None = None
        """The steps that the last `survey` has found, until a save takes them."""
        self._survey_error: Exception | None = None
        self._session = session
        self._job = job
        self._copies = copies
        self._info: outlive.RegionInfo | None = None
        self._reader: outlive.Reader | None = None
        self._region: outlive.Region | None = None
        self._slots = 0
        # A state that `outlive.torch.load` returned and `save` stored has no label. By its time.
        self._imported: dict[float, int] = {}
        self._saving: _Saving | None = None
        self._failed: tuple[_Saving, Exception] | None = None
        # The error of the last save, also after it was raised.
        self._lost: Exception | None = None
        self._receipt: outlive.Receipt | None = None

    def look(self, *, goes_back: bool) -> Found:
        """Return what the region holds. Raise if that is no run."""
        self._info = self._describe()
        if self._info is None:
            return Found([], {}, is_in_use=False)
        self.predecessors.append(self._info.owner)
        for _ in range(_contents.ATTEMPTS - 1):
            with contextlib.suppress(outlive.NotFound):
                return self._look(self._info, goes_back=goes_back)
            self._reader = None
        return self._look(self._info, goes_back=goes_back)

    def image(self, kept: Kept) -> outlive.Set | None:
        """Return the bytes of a step."""
        return self._read().load(sequence=kept.sequence).snapshot

    def state(self, kept: Kept | None, meshes: Sequence[Any], place: Place) -> Any:  # noqa: ANN401
        """Return a step or the newest one. Its tensors are the only copy that this makes."""

        def read(reader: outlive.Reader) -> object:
            wanted = (kept.sequence if kept else None, None, None)
            snapshot = _contents.find(self._session, reader, self.name, wanted)
            return _filling.load_state(reader, snapshot, meshes=meshes, place=place)

        # A living job may overwrite its newest step meanwhile.
        for _ in range(0 if kept else _contents.ATTEMPTS - 1):
            with contextlib.suppress(outlive.NotFound):
                return read(self._read())
            self._reader = None
        return read(self._read())

    def notes(self) -> list[bytes]:
        """Return the notes of the newest step."""
        return list(map(bytes, self._read()._outline()[1]))  # noqa: SLF001

    def compare(self, kept: Kept, parts: object) -> tuple[bool, bool]:
        """Tell whether a step has the tensors of these parts, and whether their other values."""
        reader = self._read()
        snapshot = next(at for at in reader.snapshots() if at.sequence == kept.sequence)
        return _contents.compare(reader, snapshot, "parts", parts)

    def kept(self) -> list[Kept]:
        """Return the steps in the region, oldest first."""
        reader, self._reader = self._read(), None
        try:
            snapshots = reader.snapshots()
        except outlive.NotFound:
            # Another job has reshaped the region.
            reader = self._session.read(self.name)
            snapshots = reader.snapshots()
        self._reader = reader
        self.newest = max((at.sequence for at in snapshots), default=None)
        self.saved_at = snapshots[-1].time if snapshots else 0.0
        newest = max((at.generation for at in snapshots), default=0)
        if self._region is not None and newest > self._region.generation:
            error = outlive.Fenced(f"another job has taken run {self.name} over")
            error.generation = newest
            raise error
        imported = [
            _steps.Kept(_steps.Save(self._imported[at.time]), 0, 1, at.sequence, at.pinned)
            for at in snapshots
            if at.time in self._imported and not at.label
        ]
        return sorted(_contents.steps_in(snapshots) + imported, key=lambda kept: kept.sequence)

    def take(self, *, goes_back: bool, leader: str | None = None) -> None:
        """Own the region, and stop the job that `look` has found. Never stop a later one.

        `leader` names the region of rank 0, which decides between jobs that start together.
        """
        for attempt in range(1, _contents.ATTEMPTS + 1):
            info = self._describe() if leader or attempt > 1 else self._info
            if leader:
                self._refuse_unless(self._session.describe(leader), f"{_OWNER} {self._job},")
            elif info is not None and info.owner not in ("", self.owner):
                # The predecessor's generation rises when it reshapes the region. An open whose
                # answer was lost leaves this job as the owner.
                self._refuse_unless(info, "".join(self.predecessors[:1]))
            elif info is not None and goes_back and self._has_saves_of_later_owner():
                # That job has ended. Going back would give up steps that the caller never saw.
                self._refuse_unless(info, "")
            try:
                self._region = self._open(info, accept_loss=goes_back)
                break
            except (outlive.Fenced, outlive.Exists):
                if attempt == _contents.ATTEMPTS:
                    raise
        self._reader = None
        self._slots = self._session.describe(self.name).slots

    def refuse_other_job(self, leader: str) -> None:
        """Raise `outlive.Fenced` if another job owns `leader`, the region of rank 0."""
        if (info := self._session.describe(leader)).owner:
            self._refuse_unless(info, f"{_OWNER} {self._job},")

    def refuse_if_replaced(self) -> None:
        """Raise `outlive.Fenced` if another job has the run, or had it since this one took it."""
        # The next save makes a region that is gone again.
        with contextlib.suppress(outlive.NotFound):
            is_busy = self.background.ended is None
            if is_busy and self._session.describe(self.name).owner == self.owner:
                return
            self.wait()
            self._reopen()
            info = self._session.describe(self.name)
            if info.generation > self._owned().generation and info.owner != self.owner:
                error = outlive.Fenced(f"another job has taken run {self.name} over")
                error.generation = info.generation
                raise error

    def follow_copies(self) -> None:
        """Give an existing region the number of copies that was asked for, or raise."""
        if self._info is not None:
            _room.set_copies(self._session, self._info, self._copies)

    def was_undisturbed(self) -> bool:
        """Tell whether nobody could write between `look` and `take`."""
        before = self._info.generation if self._info else 0
        is_idle = self._info is None or not self._info.owner_alive
        return is_idle and self._owned().generation == before + 1

    @property
    def slots(self) -> int:
        """How many snapshots the region keeps."""
        return self._slots

    def fits(self, size: int) -> bool:
        """Tell whether a slot holds a state of this size."""
        return size <= self._owned().max_snapshot

    def make_room(self, size: int, slots: int, protected: list[Kept]) -> None:
        """Give the region so many slots for states of this size, and protect these steps."""
        region = self._owned()
        with _room.as_owner(self._session, region):
            region.hold(*(kept.sequence for kept in protected))
        if size <= region.max_snapshot and slots == self._slots:
            return
        room = _room.grown(region.max_snapshot, size)
        has_notes = region.journal[1] >= _room.NOTES_BYTES // 2
        total = None if has_notes else slots * room + _room.NOTES_BYTES
        # Holds and pins follow their snapshots, and readers do not.
        self._reader = None
        try:
            _room.reshape(self._session, region, slots=slots, max_snapshot=room, size=total)
        except outlive.Corrupt as error:
            damaged = [kept for kept in protected if kept.sequence == error.sequence]
            if not damaged:
                raise
            step = damaged[0].save.step
            if damaged[0].pinned:
                error.add_note(f"The pinned step {step} is damaged: call unpin({step}) to go on.")
                raise
            # A damaged step that is not held is left behind.
            self.make_room(size, slots, [kept for kept in protected if kept not in damaged])
            warnings.warn(f"step {step} in region {self.name} was damaged", stacklevel=2)
        self._slots = slots

    def pin_only(self, kept: Collection[Kept], pinned: Collection[int]) -> None:
        """Pin these sequences in the region, and no other step."""
        present = {at.sequence for at in kept if at.pinned}
        if present - set(pinned):
            # The new ones first if there is room: a crash in between must not leave none.
            if len(present | set(pinned)) + 2 <= self._slots and set(pinned) - present:
                self._owned().pin(*set(pinned) - present)
                present |= set(pinned)
            self._owned().unpin(*present - set(pinned))
        if set(pinned) - present and len(pinned) + 2 <= self._slots:
            self._owned().pin(*set(pinned) - present)

    def begin(self, staged: Staged, step: int, label: str, *, pin: bool) -> None:
        """Begin to save a step."""
        # Ctrl-C in between would leave a save that the next one does not wait for.
        with _signals.deferred(interrupts=True):
            commit = staged.begin_save(self._owned(), label=label, pin=pin)
            self._saving, self._receipt = _Saving(step, pin, commit), None
            self._lost = None

    def send_in_background(self, step: int, listed: list[Kept], send: Callable[[], None]) -> None:
        """Let a thread call `send`, which was planned for these steps, and survey afterwards."""

        def work() -> None:
            try:
                self.survey()
                if self.take_survey() != listed:
                    message = "the server has lost steps since the save was planned"
                    raise outlive.Unreachable(message)  # noqa: TRY301
                send()
                self.wait()
            except Exception as error:  # noqa: BLE001
                self._failed = _Saving(step, is_pinned=False, commit=None), error
                self._lost, self._receipt = error.with_traceback(None), None
            if self._failed is None:
                self._try_survey()
            elif isinstance(self._failed[1], outlive.Unreachable):
                self._survey_error = self._failed[1]

        with _signals.deferred(interrupts=True):
            self.background.start(work)

    def survey_in_background(self) -> None:
        """Let a thread wait for the last save, and survey."""
        with _signals.deferred(interrupts=True):
            self.background.start(self._try_survey)

    @property
    def outage(self) -> Exception | None:
        """The error of the last work in the background, if the server was away."""
        return self._survey_error if isinstance(self._survey_error, outlive.Unreachable) else None

    @property
    def has_lasting_error(self) -> bool:
        """Whether `recover` would raise something else than an outage."""
        return self._must_raise_failure() or self._survey_error is not self.outage

    def wait(self) -> None:
        """Wait until no save is under way, and remember its outcome. Ctrl-C does not end it."""
        self.background.wait()
        while self._saving is not None:
            # An exception from a handler would abandon the save, or look like its outcome.
            with _signals.deferred(interrupts=True):
                if (saving := self._saving) is None:
                    break
                try:
                    self._receipt = saving.commit.wait(_SLICE_SECONDS)
                except Exception as error:  # noqa: BLE001
                    self._saving, self._failed = None, (saving, error.with_traceback(None))
                    self._lost = error
                if self._receipt is not None:
                    self._saving = None

    def warn_of_failure(self) -> None:
        """Warn if the last save has failed, and `settle` has not raised that yet."""
        if (failed := self._failed) is not None:
            message = f"step {failed[0].step} may not be saved in region {self.name}: {failed[1]}"
            warnings.warn(message, stacklevel=2)

    def settle(self) -> outlive.Receipt | None:
        """Return the receipt of the last save or raise its error, the first time."""
        self.wait()
        failed, self._failed = self._failed, None
        receipt, self._receipt = self._receipt, None
        if failed is not None:
            saving, error = failed
            error.add_note(f"Step {saving.step} may not be saved in region {self.name}.")
            raise error
        return receipt

    def recover(self) -> list[Kept]:
        """Wait for the last save, be ready for the next, also after an outage, and list `kept`."""
        self.wait()
        if self._must_raise_failure():
            self.settle()
        self.survey()
        return self.take_survey()

    def survey(self) -> None:
        """Be ready for a save, also after an outage, and set `listed`."""
        region, self.listed, self._survey_error = self._owned(), None, None
        try:
            self._reopen()
            # An owner that is still reconnecting does not know yet that its region is gone.
            self.listed = self.kept()
        except outlive.NotFound:
            self._begin_anew(region)
            self.listed = []

    def take_survey(self) -> list[Kept]:
        """Return `listed` for a save, which makes up for a lost one. It calls no server."""
        listed, self.listed = self.listed, None
        assert listed is not None  # noqa: S101
        try:
            self.warn_of_failure()
        finally:
            self._failed = None
        return listed

    def note(self, text: bytes) -> None:
        """Add a note to the last step."""
        if self._lost is not None:
            # The note would follow another step than it belongs to.
            self.settle()
            raise self._lost.with_traceback(None)
        self._owned().reopen()
        self._owned().append(text)

    def close(self) -> None:
        """Wait for the last save, and give the region up."""
        self.wait()
        with _signals.deferred(interrupts=False):
            region, self._region, self._reader = self._region, None, None
            if region is not None:
                with region:
                    self.settle()
                    # An idle owner still has the error of an outage that may be over.
                    region.reopen()

    def _must_raise_failure(self) -> bool:
        # The next save makes up for one that an outage has ended, unless that one was to stay.
        failed = self._failed
        return failed is not None and (
            failed[0].is_pinned or not isinstance(failed[1], outlive.Unreachable)
        )

    def _try_survey(self) -> None:
        try:
            self.wait()
            self.survey()
        except Exception as error:  # noqa: BLE001
            self._survey_error = error.with_traceback(None)

    def _reopen(self) -> None:
        region = self._owned()
        generation = region.generation
        region.reopen()
        if region.generation != generation:
            self._reader = None

    def _has_saves_of_later_owner(self) -> bool:
        looked_at = self._info.generation if self._info else 0
        return any(at.generation > looked_at for at in self._session.read(self.name).snapshots())

    def _begin_anew(self, gone: outlive.Region) -> None:
        """Make the region again. A unit in memory has lost it when its server restarted."""
        self._region, self._reader = self._open(None, accept_loss=False), None
        self._slots, self.newest = self._session.describe(self.name).slots, None
        with contextlib.suppress(outlive.Error):
            gone.close()
        message = f"region {self.name} is gone with all its steps: the run goes on in a new one"
        warnings.warn(message, stacklevel=2)

    def _owned(self) -> outlive.Region:
        if self._region is None:
            message = f"run {self.name} is closed"
            raise outlive.Closed(message)
        return self._region

    def _read(self) -> outlive.Reader:
        self._reader = self._reader or self._session.read(self.name)
        return self._reader

    def _describe(self) -> outlive.RegionInfo | None:
        try:
            return self._session.describe(self.name)
        except outlive.NotFound:
            return None

    def _look(self, info: outlive.RegionInfo, *, goes_back: bool) -> Found:
        reader, damage = self._read(), None
        self._slots = info.slots
        try:
            if _is_empty(reader, info):
                return Found([], {}, info.owner_alive)
        except outlive.Corrupt as error:
            damage = error
        for at, snapshot in enumerate(reversed(reader.snapshots())):
            is_step = _steps.parse(snapshot.label) is not None
            try:
                newest = _contents.run_state(reader, snapshot)
            except outlive.Corrupt as error:
                damage = damage if at else error
                continue
            if newest is not None and not snapshot.label:
                self._imported[snapshot.time] = newest["step"]
            if newest is not None and (is_step or not snapshot.label):
                return Found(self.kept(), newest, info.owner_alive, damage)
            if not goes_back:
                break
        else:
            if damage:
                return Found([], {}, info.owner_alive, damage)
        refusal = _contents.foreign(self.name, "a run")
        if steps := [kept.save.step for kept in _steps.complete([self.kept()])]:
            refusal.add_note(f"If a run saved its steps {steps}, Run(step=) resumes one.")
        raise refusal

    def _open(self, info: outlive.RegionInfo | None, *, accept_loss: bool) -> outlive.Region:
        if info is None:
            info = self._session.create(self.name, _EMPTY_BYTES, copies=self._copies)
        run = _steps.run_of(self.name)
        declared: dict[str, Any] = {
            "owner": self.owner,
            "content": _contents.RUN,
            "parent": "" if run == self.name else run,
        }
        try:
            return self._session.open(self.name, take_over=True, since=info, **declared)
        except outlive.Corrupt:
            if not accept_loss:
                raise
        standby = self._session.stand_by(self.name, **declared)
        if (now := self._session.describe(self.name)).owner:
            self._refuse_unless(now, self.owner)
        return standby.take_over(accept_loss=True).region

    def _refuse_unless(self, info: outlive.RegionInfo, owner: str) -> None:
        if not (owner and info.owner.startswith(owner)):
            error = outlive.Fenced(
                f"another job ({info.owner or 'it has ended'}) has taken run {info.name} while "
                "this one was starting. If that is another rank, pass the DDP model or `group=`"
            )
            error.generation = info.generation
            raise error


def _is_empty(reader: outlive.Reader, info: outlive.RegionInfo) -> bool:
    """Tell whether a region has no snapshot. Raise if another program uses it without one."""
    if reader.snapshot() is not None:
        return False
    state = reader.load()
    if state.snapshot is not None:
        return False
    if state.updates or (info.owner_alive and not info.owner.startswith(_OWNER)):
        raise _contents.foreign(info.name, "a run")
    return True
