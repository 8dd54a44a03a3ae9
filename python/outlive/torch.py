"""Checkpoints of torch models, as often as they cost the training next to nothing.

    run = outlive.torch.Run("run-17", model=model, optimizer=optimizer)  # loads what is there
    for step in range(run.step, 10_000):
        loss = train(model, next(batches))
        optimizer.step()
        run.maybe_save(step + 1, last=10_000)  # if due, copies the state and sends it meanwhile

A state is kept without pickle, in the layout of safetensors.
"""

from __future__ import annotations

import contextlib
import gc
import json
import operator
import sys
import warnings
import weakref
from typing import TYPE_CHECKING, Any, Protocol

import outlive
from outlive import _contents, _exit, _published, _room, _steps
from outlive._closing import Closing
from outlive._run import _loaders, _parts, _ranks, _sharing, _signals
from outlive._run._attendance import join as _join
from outlive._run._history import History
from outlive._run._retention import refuse_slots
from outlive._run._saver import Obstacle, Saver
from outlive._run._start import Start
from outlive._state import _image
from outlive._state._filling import fill_from, fill_state, load_state, module_memories

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    import torch


class Stateful(Protocol):
    """What a run can save: models, optimizers, schedulers, data loaders of torchdata."""

    def state_dict(self) -> dict[str, Any]:
        """Return the state."""

    def load_state_dict(self, state_dict: dict[str, Any], /) -> object:
        """Continue from a state."""


def save(  # noqa: PLR0913
    state: object,
    name: str,
    *,
    session: outlive.Session | None = None,
    keep: int | None = None,
    copies: int = 0,
    label: str = "",
    run: Run | None = None,
) -> outlive.Receipt:
    """Save a state: tensors and plain values in dictionaries, lists and tuples.

    It replaces the one before as soon as it is committed. The region is made if there is none. It
    keeps the last `keep` states, on so many units as `copies` says; by default as many as before,
    and one state in a new region. `outlive.Exists` if it holds a run or other data.

    `TypeError` for a value that a load could not rebuild as `torch.load` does. To find out, a
    container with its own constructor, `__reduce__` or `__setitem__` is rebuilt both ways. Of other
    classes, `__setstate__` and `__tensor_unflatten__` are not tried, nor is one with `__del__`.

    Tied weights are stored under each of their names, so that other tools find them all. If the
    unit has no room for that, they are stored once, with a warning.

    It waits some seconds for another saver, also a killed one. Then it stops one that hangs, or
    raises `outlive.Owned`.

    A job that was replaced must not overwrite its successor's best model. So it raises
    `outlive.Fenced` if another job has taken over an open run of this process on the same site.
    With `run`, the save belongs to that run alone, and uses its session by default.
    """
    session = session or (run.session if run else outlive.connect())
    _contents.refuse_reserved(name)
    _refuse_less("keep", keep, 1)

    def store(parts: _image.Parts, cause: str = "") -> outlive.Receipt:
        if unnamed := _image.unnamed_weights(state, parts):
            message = (
                f"{cause}other tools will miss {len(unnamed)} tied or packed weights, such as "
                f"{unnamed[0]}, in the output of `outlive load`. `outlive.torch.load` gives all: "
                "to export them, pass its result to `torch.save`"
            )
            warnings.warn(message, stacklevel=3)
        # A handler that saves under this name would wait for the call that it has interrupted.
        with _signals.deferred(interrupts=False):
            return _room.in_turn(
                session,
                name,
                lambda: _save(session, name, parts, keep=keep, copies=copies, label=label, run=run),
            )

    whole = _image.encode(state, every_name=True)
    try:
        return store(whole)
    except outlive.Full:
        if _image.measure(state) >= _image.size(whole):
            raise
    return store(_image.encode(state), "the unit is short of room, so ")


def _save(  # noqa: PLR0913
    session: outlive.Session,
    name: str,
    parts: _image.Parts,
    *,
    keep: int | None,
    copies: int,
    label: str,
    run: Run | None,
) -> outlive.Receipt:
    size = _image.size(parts)
    pinned, info = 0, None
    with contextlib.suppress(outlive.NotFound):
        info = session.describe(name)
    if info is not None:
        reader = session.read(name)
        _contents.refuse_unless_plain(reader, name)
        if (newest := reader.snapshot()) and newest.label == _published.LABEL:
            raise _contents.foreign(name, "a saved state")
        pinned = sum(snapshot.pinned for snapshot in reader.snapshots())
    # One slot more: the last state stays until the next one is complete.
    slots = (keep or 1) + pinned + 1
    with _room.open_region(
        session, name, size, slots=slots, updates=_room.MARKS_BYTES, copies=0 if info else copies
    ) as region:
        # As the region's owner: a successor that comes after this check saves after this job.
        _refuse_if_replaced(session, run)
        if info is not None:
            _contents.refuse_updates(region)
            _room.set_copies(session, info, copies)
            if keep is not None and slots != info.slots:
                _room.reshape(session, region, slots=slots)
        _room.make_room(session, region, size)
        return region.save(*parts, label=label, copy=False)


def _refuse_if_replaced(session: outlive.Session, run: Run | None) -> None:
    if run is not None:
        run.refuse_if_replaced()
        return
    if not any(it._may_be_replaced(session) for it in _open_runs()):  # noqa: SLF001
        return
    # A run that the program has dropped must not count until the collector happens to come.
    gc.collect()
    for other in _open_runs():
        if other._may_be_replaced(session):  # noqa: SLF001
            try:
                other.refuse_if_replaced()
            except outlive.Fenced as error:
                error.add_note("To save all the same, close that run first, or pass another `run`.")
                raise


def load(
    name: str,
    *,
    session: outlive.Session | None = None,
    sequence: int | None = None,
    label: str | None = None,
    step: int | None = None,
) -> Any:  # noqa: ANN401
    """Load the state that was saved last, or the one with this sequence, label or step of a run.

    Of a run with several ranks, it is the state of rank 0. Of published weights, it is what a
    follower gets, in contiguous tensors. It waits for a save that a run of this process has begun.
    """
    session = session or outlive.connect()
    _await_own_save(name, warn=sequence is None and label is None and step is None)
    if label is not None or step is not None:
        wanted = (sequence, label, step)
        return _room.read(
            session,
            name,
            lambda reader: load_state(reader, _contents.find(session, reader, name, wanted)),
        )
    state = _room.read(session, name, lambda reader: reader.load(sequence=sequence))
    if state.snapshot is None:
        message = f"no state was saved in region {name}"
        raise outlive.NotFound(message)
    if sequence is None and _published.has_changes(state):
        return _published.latest(state)
    return _image.decode(state.snapshot)


def load_into(  # noqa: PLR0913
    state: object,
    name: str,
    *,
    session: outlive.Session | None = None,
    sequence: int | None = None,
    label: str | None = None,
    step: int | None = None,
) -> outlive.SnapshotInfo:
    """Load into the tensors of `state`, such as `model.state_dict()`, without a second copy.

    Each gets the values of the tensor at the same place in the saved state. Other tensors are not
    transferred. If one is missing or has another shape, none changes. After any other error, such
    as `outlive.NotFound` for a state that was overwritten meanwhile, load them again.

    Only tensors can be filled, so it warns of other values that differ. A module, an optimizer
    and a module's extra state are refused. A `state_dict()` does not name its model, so no load
    hook and no `_load_from_state_dict` runs. If the model needs those, or its `state_dict()` gives
    copies, use `load` and `load_state_dict`. Copies that nothing keeps raise `outlive.Invalid`.
    """
    session = session or outlive.connect()
    is_latest = sequence is None and label is None and step is None
    _await_own_save(name, warn=is_latest)

    def fill(reader: outlive.Reader) -> outlive.SnapshotInfo:
        snapshot = _contents.find(session, reader, name, (sequence, label, step))
        if is_latest and _published.is_published(session, reader, name, snapshot):
            # Changes can only be applied to the whole weights, so these need a second copy.
            fill_from(load(name, session=session), state)
        else:
            fill_state(reader, snapshot, state)
        return snapshot

    snapshot = _room.read(session, name, fill)
    # A `state_dict()` does not name its model. But the model's own memory outlives it.
    memories, state = dict(module_memories(state)), None
    if lost := [key for key, memory in memories.items() if memory() is None]:
        message = (
            f"{lost[0]} has not reached a model, since `state_dict()` gave a copy of it: use "
            "`load` and `load_state_dict`"
        )
        raise outlive.Invalid(message)
    return snapshot


def steps(name: str, *, session: outlive.Session | None = None) -> list[int]:
    """Return the steps from which a run can resume, oldest first.

    It waits for a save of this process. A job in another process does not notice.
    """
    _await_own_save(name, warn=False)
    return [kept.save.step for kept in _contents.complete(session or outlive.connect(), name)]


def delete(name: str, *, session: outlive.Session | None = None) -> None:
    """Delete a run with its pinned steps and the regions of its ranks, or a saved state.

    That includes the best model of a Trainer. Refused while the run's job is alive.
    """
    session = session or outlive.connect()
    own = (name, _steps.best_of(name))
    regions = [at for at in session.regions() if _steps.run_of(_room.original_of(at.name)) in own]
    if not regions:
        message = f"there is no run {name}"
        raise outlive.NotFound(message)
    for region in regions:
        if _room.is_copy(region.name):
            continue
        reader = session.read(region.name)
        if not _contents.holds_run(reader):
            with contextlib.suppress(outlive.Corrupt):
                _contents.refuse_unless_plain(reader, region.name)
        if not _room.await_unowned(session, region):
            error = outlive.Owned(f"run {name} is in use by {region.owner}: end that job first")
            error.owner, error.generation = region.owner, region.generation
            raise error
    for original in sorted({_room.original_of(region.name) for region in regions}):
        _room.delete(session, original)


def _await_own_save(name: str, *, warn: bool) -> list[Run]:
    """Wait for the saves of this process's runs with this name, and return those runs."""
    runs = [run for run in _open_runs() if run.name == name and run._saver.is_here]  # noqa: SLF001
    for saver in (run._saver for run in runs):  # noqa: SLF001
        with saver.stalling():
            saver.history.wait()
            if warn:
                saver.history.warn_of_failure()
    return runs


class Run(Closing):
    """A training run that goes on where it was, whatever ended it.

    It saves and loads the model, the optimizer, other `parts` such as a scheduler or a generator of
    random numbers, and the random numbers of torch, numpy and Python. `step` is how many steps are
    done. A save copies the state, and sends the copy while the next step is computed.

    Starting the same run elsewhere stops this one: a later call raises `outlive.Fenced`.

    Under DDP and FSDP, every rank makes the run and calls `maybe_save`, `save` and `settle` alike.
    Each rank saves its own state, and a step counts when all have saved it.
    """

    def __init__(  # noqa: PLR0913
        self,
        name: str,
        *,
        model: Stateful | None = None,
        optimizer: torch.optim.Optimizer | Stateful | None = None,
        step: int | None = None,
        abandon_pins: bool = False,
        keep: int | None = None,
        older: int | None = None,
        pins: int | None = None,
        copies: int = 0,
        lend: bool = False,
        restore_random: bool = True,
        exact: bool = True,
        group: object = None,
        session: outlive.Session | None = None,
        **parts: object,
    ) -> None:
        """Begin the run, or resume it. If the load fails, a job that has the run goes on.

        A value that cannot be saved raises `TypeError`. A `state_dict()` of your own may have
        side effects, so only a save calls it, and then raises that.

        A run that could not resume exactly raises `outlive.Invalid`: if it lacks its optimizer's
        scheduler or weights, or was saved with other parts. With `exact=False` it only warns.

        `step` goes back to one of `steps`, and gives up all later ones. If one of those is pinned,
        that needs `abandon_pins`. Only the step that was saved last has `notes`.

        The run keeps the last `keep` steps (2), and so many `older` ones (2), which are an eighth
        of the run apart. Their tensors hold no NaN or infinities, except where the first save had
        some. In one of them, neither do scalars and numpy arrays. It has room for so many `pins`,
        and is copied to a larger region for each further one. Every step takes the room of one
        state, and so does the save under way; several ranks need one more. These numbers and
        `copies` stay as they are unless you name them.

        With `lend`, weights and moments are not copied: the optimizers wait until they are sent. If
        anything else changes them meanwhile, that save fails, and the one before stays. But torch
        does not count writes through `.data`, numpy or collectives such as `broadcast`, so those
        can end up in the saved step: call `settle()` before one. Lent CPU tensors cannot grow by
        `resize_` any more. Those in shared memory are copied, and all with an older torch.

        A process has one set of random numbers. Of several open runs, they follow one that has
        saved in this process, else one with an optimizer, else the one that was saved last, with a
        warning. With `restore_random=False`, a run leaves them alone. No run loads another step
        into a part that it shares with a run before it in this order.

        Each weight gets its own state of an optimizer back, in the saved dtype, also if the
        optimizer has its weights in another order. That needs their module as a part.

        Opening a run overwrites its parts with the saved step. So keep a best model with
        `outlive.torch.save`, or give its run a copy, and set the copy's weights before each save.

        `group` is the process group whose ranks save together. By default it is that of a part
        under DDP or FSDP. With `False`, this process saves alone. Under DDP and without `group`,
        all ranks may make the run, at different times, or rank 0 alone may.
        """
        given = {"model": model, "optimizer": optimizer}
        parts = {**{key: part for key, part in given.items() if part is not None}, **parts}
        self._restores_random = restore_random
        asked = {"keep": keep, "older": older, "pins": pins}
        for key, least in (("keep", 1), ("older", 0), ("pins", 0)):
            _refuse_less(key, asked[key], least)
        named = {key: value for key, value in asked.items() if value is not None}
        refuse_slots(_steps.Options(**named).slots(0))
        _contents.refuse_reserved(name)

        self.name = name
        self.step = 0
        self.resumed = False
        """Whether a saved step was loaded."""
        self.notes: list[dict[str, Any]] = []
        """What was noted since the last save, if the run goes on."""
        self.session = session or outlive.connect()
        self._parts = self._make_parts(_parts.with_scalers(parts), exact=exact)
        self._parts.refuse_omissions(name)
        self._has_saved = self._has_skipped = False
        self._ended: outlive.Error | None = None
        self._is_fenced = False
        attendance = _join(self.session, name, group, self._parts, (step, abandon_pins, named))
        region = _steps.region_of(name, attendance.rank)
        history = History(self.session, region, attendance.job, copies)
        self._saver = Saver(history, attendance, named, lend=lend)
        # The last save must end neither with the interpreter nor with this object.
        self._release = weakref.finalize(self, self._saver.release_unclosed)
        _exit.register(self._release)
        try:
            self._begin(step, abandon_pins=abandon_pins, is_late=attendance.is_late)
        except BaseException as error:
            attendance.report_start(is_new=False)
            if self._parts.changed:
                error.add_note(
                    f"The run has begun to load {self._parts.changed}: make them anew before you "
                    "use them."
                )
            with contextlib.suppress(outlive.Error):
                self._end()
            raise
        attendance.report_start(is_new=not self.resumed)
        _RUNS[id(self)] = self
        _exit.forgive(history.name)

    @property
    def pinned(self) -> list[int]:
        """The steps that are kept until they are unpinned, also across restarts."""
        return sorted(self._saver.retention.pinned)

    @property
    def steps(self) -> list[int]:
        """The steps from which the run can resume, oldest first. Waits for the last save."""
        return steps(self.name, session=self.session)

    @property
    def stalled_seconds(self) -> float:
        """How long the training has stood still in calls of this run, and in optimizers for it."""
        return self._saver.stalled_seconds

    def unpin(self, step: int) -> None:
        """Let a pinned step go, from the next save on."""
        self._saver.retention.pinned.discard(step)

    def maybe_save(self, step: int, *, last: int | None, pin: bool = False) -> bool:
        """Begin to save the state after so many steps, if that is due. Tell whether it was.

        Call it after every step. A save is due when none is under way, and when the last ones have
        cost the training at most 2 % of its time. The call never waits for the server: during an
        outage it warns once, and saves nothing. It raises any other error of an earlier save.

        `last` is the step at which the training ends. That one and a pinned one are always saved,
        as by `save`. A loop that ends otherwise calls `save(run.step)` before it leaves, and passes
        None if it has no planned end.

        After SIGTERM, the next call saves and waits for the commit; with several ranks, it is the
        call after that. Unless the program has a handler, the signal then ends the process. It does
        so without a save if none begins within 20 s.
        """
        step = self._checked(step)
        is_last = last is not None and step >= last
        if pin or is_last:
            self._save(step, pin=bool(pin))
            if is_last:
                with self._saver.stalling():
                    self._saver.history.wait()
                    self._saver.termination.close()
            return True
        return self._save_if_due(step)

    def save(self, step: int, *, pin: bool = False) -> None:
        """Begin to save the state after so many steps. Wait for the save before, first.

        If that one has failed, raise its error. After an outage the run goes on: as soon as the
        server is back, the next call saves, and warns of a step that was lost.

        A lower step than the last gives up nothing. A pinned step gets other tensors only with
        `pin`.
        """
        self._save(self._checked(step), pin=bool(pin))

    def settle(self) -> outlive.Receipt | None:
        """Wait until all ranks have committed the last save. Return its receipt, the first time."""
        if self._ended is not None and not self._is_fenced:
            return None
        history, receipts = self._saver.history, []
        with self._using():
            history.wait()
            with _signals.deferred(interrupts=False):
                if self._ended is None:
                    self._saver.meet()
                    self._saver.ranks.together("settle", lambda: receipts.append(history.settle()))
        return receipts[0] if receipts else None

    def note(self, **values: object) -> None:
        """Keep a few values, for example the loss, until the next save replaces them.

        They are kept as JSON, so tensors and arrays come back as numbers or lists. It waits for the
        last save, and then until the note is committed.
        """
        text = _as_json(values)
        with self._using():
            if not (self._has_saved or self.resumed):
                message = "save the run first: notes follow a state"
                raise ValueError(message)
            self._saver.history.wait()
            with _signals.deferred(interrupts=False):
                self._saver.history.note(text)

    def refuse_if_replaced(self) -> None:
        """Raise `outlive.Fenced` if another job has taken the run over.

        Call it before you write files that the successor writes too.
        """
        with self._using():
            self._saver.history.refuse_if_replaced()

    def close(self) -> None:
        """Wait for this rank's last save, and let others go on with the run.

        It does nothing in a forked child.
        """
        if not self._saver.is_here:
            return
        with self._saver.stalling():
            self._saver.history.wait()
            with _signals.deferred(interrupts=False):
                if self._ended is None:
                    self._end()
                    self._warn_of_skipped_end()
                elif self._is_fenced:
                    self._is_fenced = False
                    self._refuse_if_ended()

    def _warn_of_skipped_end(self) -> None:
        # After an exception, the next job repeats the steps.
        if self._has_skipped and sys.exception() is None:
            message = (
                f"run {self.name} ends without step {self.step}, which maybe_save has skipped: "
                "call `run.save(run.step)` before the loop ends early"
            )
            warnings.warn(message, stacklevel=3)

    def _make_parts(self, parts: dict[str, object], *, exact: bool) -> _parts.Parts:
        return _parts.Parts(parts, exact=exact)

    def _checked(self, step: int) -> int:
        step = operator.index(step)
        if step < self.step and not (self._has_saved or self._has_skipped):
            message = (
                f"run {self.name} has resumed at step {self.step}, and saves step {step}: "
                "should the loop begin at `run.step`?"
            )
            warnings.warn(message, stacklevel=3)
        return step

    def _save_if_due(self, step: int, prepare: Callable[[], None] = lambda: None) -> bool:
        """Decide with the other ranks, and call `prepare` before a save."""
        saver = self._saver
        with self._using(), saver.deciding() as obstacles:
            saver.termination.renew()
            is_urgent = obstacles & (Obstacle.TERMINATED | Obstacle.MUST_WAIT)
            if self._parts.are_accumulating() or (obstacles and not is_urgent):
                self.step, self._has_skipped = step, True
                return False
            if Obstacle.TERMINATED in obstacles:
                with saver.termination.saving():
                    prepare()
                    self._save(step, has_met=True)
                    saver.ranks.together("settle", lambda: saver.history.settle() and None)
            else:
                prepare()
                self._save(step, has_met=True, in_background=not is_urgent)
        return True

    def _save(
        self,
        step: int,
        *,
        pin: bool = False,
        back_to: outlive.Set | None = None,
        has_met: bool = False,
        in_background: bool = False,
    ) -> None:
        saver = self._saver
        with self._using():
            if saver.stepping.is_within_step and not in_background:
                message = (
                    "the optimizer is in the middle of its step, or an exception has ended it, so "
                    "the weights are a mix of two steps: save in the loop, after a complete step"
                )
                raise outlive.Invalid(message)
            if self._parts.are_accumulating():
                message = (
                    f"run {self.name} keeps neither accumulated gradients nor their count, so it "
                    "would not resume exactly from here: save only `if accelerator.sync_gradients`"
                )
                warnings.warn(message, stacklevel=3)
            if step in saver.retention.pinned and step != self.step and not pin:
                message = f"this would replace the pinned step {step}: call unpin({step}) first"
                raise outlive.Invalid(message)
            saver.history.wait()
            with _signals.deferred(interrupts=False):
                # A signal handler may have closed the run during the wait.
                self._refuse_if_ended()
                if not has_met:
                    saver.meet()
                saver.save(self._parts, step, pin=pin, back_to=back_to, in_background=in_background)
                self.step, self._has_saved, self._has_skipped = step, back_to is None, False

    def _begin(self, step: int | None, *, abandon_pins: bool, is_late: bool) -> None:
        history = self._saver.history
        # A notebook's cell that runs again: the last save of its old run counts.
        earlier = _await_own_save(self.name, warn=False)

        def admit(loaded: int) -> None:
            _sharing.check_parts(self._as_sharer()._replace(step=loaded), self._others())

        if self._others():
            # A run that the program has dropped must not count until the collector happens to come.
            gc.collect()
        start = Start(self.name, history, self._parts, self._saver.ranks, admit)
        with _loaders.undisturbed():
            if is_late:
                start.join_late()
            else:
                start.carry_out(step, abandon_pins=abandon_pins)
        for run in earlier:
            run._yield_to(history)  # noqa: SLF001

        self._saver.continue_from(start, self._parts)
        if start.resumed is None:
            _sharing.check_new(self._as_sharer(), self._others())
            return
        self.step, self.resumed = start.resumed.step, True
        self.notes = [json.loads(note) for note in start.resumed.notes]
        _sharing.restore_random(self._as_sharer(), self._others(), start.resumed.random)
        # Comparing weights may need a copy of them, which the run of the training is spared.
        if self._saver.ranks.count == 1 and not (self._restores_random and self._parts.trains()):
            self._saver.copied_models = self._parts.models()
        if start.resumed.image is not None:
            # As the newest snapshot, the step also counts at the next start.
            self._save(self.step, pin=False, back_to=start.resumed.image)
            self.settle()
            for note in start.resumed.notes:
                history.note(note)
            self._saver.stalled_seconds = 0.0

    def _others(self) -> list[_sharing.Sharer]:
        """Return this process's open runs, except those that this one replaces."""
        return [run._as_sharer() for run in _open_runs() if run._is_beside(self)]  # noqa: SLF001

    def _is_beside(self, new: Run) -> bool:
        # Another server may keep a run of the same name.
        is_replaced = self.name == new.name and (
            _context_of(self.session) == _context_of(new.session)
            or self._saver.history.owner in new._saver.history.predecessors
        )
        return self._saver.is_here and self._ended is None and not is_replaced

    def _may_be_replaced(self, session: outlive.Session) -> bool:
        """Tell whether this session's site has the run's name with another owner, or hides it."""
        history = self._saver.history
        if self._ended is not None or not self._saver.is_here:
            return False
        try:
            return session.describe(history.name).owner != history.owner
        except outlive.NotFound:
            return False
        except outlive.NoAccess:
            return True

    def _as_sharer(self) -> _sharing.Sharer:
        has_moved = self._has_saved or self._has_skipped
        step = self.step if self.resumed or has_moved else None
        saved_at = self._saver.history.saved_at
        return _sharing.Sharer(
            self.name, self._parts, step, has_moved, saved_at, self._restores_random
        )

    @contextlib.contextmanager
    def _using(self) -> Iterator[None]:
        if not self._saver.is_here:
            message = f"run {self.name} belongs to the process from which this one was forked"
            raise outlive.Forked(message)
        with self._saver.stalling():
            self._refuse_if_ended()
            try:
                yield
            except outlive.Fenced as error:
                if self._saver.ranks.count == 1 and _ranks.are_several():
                    error.add_note("If all ranks make this run, pass group=dist.group.WORLD.")
                raise

    def _refuse_if_ended(self) -> None:
        if self._ended is not None:
            raise type(self._ended)(*self._ended.args)

    def _yield_to(self, successor: History) -> None:
        """End, if a new run of this process has taken the region."""
        with self._saver.stalling():
            if self._ended is not None or self._saver.history.owner not in successor.predecessors:
                return
            try:
                self._saver.history.settle()
            except outlive.Error as error:
                warnings.warn(f"the last save of run {self.name} failed: {error}", stacklevel=4)
            with contextlib.suppress(outlive.Error):
                self._end()
            self._ended = outlive.Fenced(f"a newer Run of this process has taken {self.name} over")
            self._is_fenced = True

    def _end(self) -> None:
        self._ended = outlive.Closed(f"run {self.name} is closed")
        self._parts = _parts.Parts({})
        _exit.unregister(self._release)
        if self._release.detach():
            self._saver.release()


_RUNS: weakref.WeakValueDictionary[int, Run] = weakref.WeakValueDictionary()


def _open_runs() -> list[Run]:
    """Return this process's runs. Unlike iteration, `valuerefs` lets other threads add one."""
    return [run for reference in _RUNS.valuerefs() if (run := reference()) is not None]


def _context_of(session: outlive.Session) -> object:
    pickled: Any = session.__reduce__()
    _, ((context, *_),) = pickled
    return context


def _as_json(values: dict[str, object]) -> bytes:
    def plain(value: Any) -> object:  # noqa: ANN401
        # numpy's longest floats stay what they are.
        if hasattr(value, "tolist") and type(listed := value.tolist()) is not type(value):
            return listed
        message = (
            f"the note {list(values)} holds a {type(value).__name__}: note numbers, texts, tensors "
            "or arrays, or lists and dictionaries of them"
        )
        raise TypeError(message)

    return json.dumps(values, default=plain).encode()


def _refuse_less(name: str, value: int | None, least: int) -> None:
    if value is not None and operator.index(value) < least:
        message = f"{name} must be at least {least}, and is {value}"
        raise outlive.Invalid(message)
