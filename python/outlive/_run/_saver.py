"""Saves the steps of a run on one rank, and decides which earlier ones stay."""

from __future__ import annotations

import contextlib
import os
import threading
import time
import warnings
from typing import TYPE_CHECKING, Any

import outlive
from outlive import _exit, _steps
from outlive._state import _collector, _numbers
from outlive._state._staging import Staging

if TYPE_CHECKING:
    from collections.abc import Iterator

    from outlive._run import _parts
    from outlive._run._attendance import Attendance
    from outlive._run._history import History
    from outlive._run._start import Start
    from outlive._steps import Kept


class Saver:
    """What a run holds until it ends. It refers to no part, so a run that is dropped frees them."""

    def __init__(
        self, history: History, attendance: Attendance, named: dict[str, int], *, lend: bool
    ) -> None:
        """`named` has the options that the user has given."""
        self.history = history
        self.ranks = attendance.ranks
        self.pinned: set[int] = set()
        self.stalled_seconds = 0.0
        self.copied_models: list[str] = []
        """The parts that were loaded, and that the program must fill before it saves them."""
        self._job = attendance.job
        self._head_start = attendance.head_start
        self._is_late = attendance.is_late
        self._named = named
        self._lend = lend
        self._options = _steps.Options()
        # A region may have more slots than it needs. Only other options take them away.
        self._shrinks = False
        self._is_cramped = False
        self._milestones: list[int] = []
        self._doubtful: list[int] = []
        # The places where NaN or infinities are normal.
        self._infinite: list[str] | None = None
        self._saves = 0
        self._staging = Staging()
        self._hooks: list[Any] = []
        self._process = os.getpid()
        # A signal handler calls the run in the thread that has the lock.
        self._lock = threading.RLock()
        self._depth = 0

    @property
    def is_here(self) -> bool:
        """False in a forked child."""
        return self._process == os.getpid()

    @contextlib.contextmanager
    def stalling(self) -> Iterator[None]:
        """Keep other threads out, and count the time."""
        began = time.perf_counter()
        with self._lock:
            self._depth += 1
            try:
                yield
            finally:
                self._depth -= 1
                if not self._depth:
                    self.stalled_seconds += time.perf_counter() - began

    def continue_from(self, start: Start, parts: _parts.Parts) -> None:
        """Take over the pins, options and milestones that the run has had."""
        if start.resumed:
            # Late ranks can join only a new run.
            self._head_start = None
        self.pinned = start.pinned
        self._milestones = start.newest.get("milestones", [])
        self._doubtful = start.newest.get("doubtful", [])
        self._infinite = start.newest.get("infinite")
        had = self._options_of(start)
        self._options = had._replace(**self._named)
        self._shrinks = bool(start.steps) and self._options != had
        self.ranks.together("Run", lambda: self._pin(self.history.kept(), start.steps))
        if self._lend:
            self._hooks = [
                optimizer.register_step_pre_hook(self._before_step)
                for optimizer in parts.optimizers()
            ]

    def meet(self) -> None:
        """Begin a call that all ranks make. Ranks that began the run apart may meet in it."""
        if self._head_start and (ranks := self._head_start.count_call()):
            # The count is in the tokens, and a save may have failed on one rank only.
            self.ranks, self._head_start, self._saves = ranks, None, 0

    @_collector.paused()
    def save(
        self, parts: _parts.Parts, step: int, *, pin: bool, back_to: outlive.Set | None
    ) -> None:
        """Begin a save on all ranks. The step before it stays on all until all have this one."""
        self.meet()
        history, ranks, goes_back = self.history, self.ranks, back_to is not None
        state: dict[str, Any] = {}
        milestones = [at for at in self._milestones if at <= step or not goes_back]
        is_due = _steps.is_milestone(step, milestones, self._options)

        def prepare() -> tuple[list[Kept], set[str]]:
            # First, because it may be a collective that the other ranks wait in. Going back asks
            # no part: some apply what they have loaded only later, as a Trainer does.
            state.update(parts.state() if back_to is None else parts.state_in(back_to))
            return history.recover(), _numbers.not_finite(state["parts"]) if is_due else set()

        call = f"save({step}, pin={pin})"
        listed, places = zip(*ranks.together(call, prepare), strict=True)
        not_finite: set[str] = set().union(*places)
        kept = _steps.complete(_steps.with_pins(listed, self.pinned), ranks.rank)
        numbers = [at.save.step for at in kept]
        self.pinned &= set(numbers)
        if step in self.pinned and not (pin or goes_back):
            ranks.together(call, lambda: self._refuse_change(kept[numbers.index(step)], state))
        if self.copied_models and kept and step != numbers[-1] and not goes_back:
            self._warn_if_as_loaded(kept[-1], step, state)
        follows = kept[-1].save.follows + 1 if kept else 0
        milestones = [at for at in milestones if at in numbers]
        staying_older = _steps.best(milestones, self._doubtful, self._options.older)
        doubtful = [at for at in self._doubtful if at in milestones]
        if is_due and (sound := _steps.judge(not_finite, self._infinite)):
            # One more than stay, since the new one may fail.
            milestones = [*(at for at in staying_older if at != step), step]
            doubtful = [at for at in doubtful if at != step] + [step] * sound.is_doubtful
            self._infinite = sound.normal
        pin = pin or step in self.pinned
        self._saves += 1
        this = _steps.Save(step, follows, f"{self._job}{self._saves}", goes_back)

        def begin() -> None:
            head = {
                "step": step,
                "pinned": sorted(self.pinned | {step} if pin else self.pinned),
                "options": self._options._asdict(),
                "milestones": milestones,
                "doubtful": doubtful,
                "infinite": self._infinite,
            }
            lend = parts.lendable() if self._lend else None
            staged = self._staging.stage({**head, **state}, lend=lend)
            self._pin(listed[ranks.rank], kept)
            # Going back overwrites a step that it gives up, and not the one that it returns to.
            staying = [at for at in kept[:-1] if at.save.step <= step or not goes_back] + kept[-1:]
            self._make_room(staged.size, staying, staying_older, pin=pin)
            history.begin(staged, step, self._label(this), pin=pin)

        ranks.together(call, begin)
        self.pinned |= {step} if pin else set()
        self._milestones, self._doubtful = milestones, doubtful
        _steps.warn_if_diverged(f"run {history.name}", not_finite, self._infinite)

    def release(self) -> None:
        """Wait for the last save, and give everything up."""
        if not self.is_here:
            return
        try:
            self.history.close()
        finally:
            for hook in self._hooks:
                hook.remove()
            self._staging.close()
            self.ranks.close()

    def release_unclosed(self) -> None:
        """As `release`, where Python only prints errors. So a failed save sets the exit code."""
        if not self.is_here:
            return
        try:
            self.history.settle()
        except Exception:
            name = self.history.name
            why = f"the last save of {name} has failed, so the exit code is 1"
            _exit.fail(name, f"{why}: call the run's `close()` to handle the error")
            raise
        finally:
            self.release()

    @property
    def _spare_slots(self) -> int:
        # A rank's newest snapshot may be a save that another rank has missed. It does not count,
        # and yet takes a slot until the next save is committed.
        return int(self.ranks.count > 1)

    def _label(self, save: _steps.Save) -> str:
        if self._is_late and (apart := self._head_start):
            return _steps.label(_steps.Save(save.step), apart.rank, apart.count)
        return _steps.label(save, self.ranks.rank, self.ranks.count)

    def _refuse_change(self, pinned: Kept, state: dict[str, Any]) -> None:
        """Let a pinned step be saved again only with the tensors that it has."""
        step = pinned.save.step
        try:
            has_tensors, has_values = self.history.compare(pinned, state["parts"])
        except outlive.Corrupt:
            # Nothing is left to protect.
            return
        if not has_tensors:
            message = (
                f"this would replace the pinned step {step} with other tensors: save another "
                f"step, or replace it with pin=True, or call unpin({step}) first"
            )
            raise outlive.Invalid(message)
        if not has_values:
            message = f"the pinned step {step} keeps its tensors, and gets other values beside them"
            warnings.warn(message, stacklevel=2)

    def _warn_if_as_loaded(self, loaded: Kept, step: int, state: dict[str, Any]) -> None:
        """Notice a run that was opened in order to save the weights that its load has replaced."""
        names, self.copied_models = self.copied_models, []
        # A step that cannot be read must not prevent the save that replaces it.
        with contextlib.suppress(outlive.Error):
            is_same, _ = self.history.compare(loaded, {it: state["parts"][it] for it in names})
            if is_same:
                message = (
                    f"run {self.history.name} saves step {step} with the weights of step "
                    f"{loaded.save.step}, which it loaded into {names} when it was opened: if that "
                    "is not meant, set the weights after opening it, or use outlive.torch.save"
                )
                warnings.warn(message, stacklevel=5)

    def _make_room(self, size: int, kept: list[Kept], milestones: list[int], *, pin: bool) -> None:
        """Protect the steps that must stay, and have a slot for the next one."""
        try:
            self._reshape(size, kept, milestones, pin=pin)
        except outlive.Full as error:
            slots = self.history.slots
            least = max(self._options.slots(0), self._least_slots(pin=pin))
            if self.pinned or pin:
                error.add_note(
                    f"So does each pin; the steps {sorted(self.pinned)} are pinned. Enlarge the "
                    "unit, or pin fewer."
                )
            if slots < least or not self.history.fits(size):
                raise
            # A pin that was accepted must not stop the run.
            protected = _steps.protected(kept, milestones, self.pinned, self._options)
            self._hold(size, slots, protected)
            if not self._is_cramped:
                self._is_cramped = True
                why = "its pins take their room" if self.pinned or pin else "it cannot grow"
                message = (
                    f"region {self.history.name} keeps fewer steps, since {why}: enlarge its unit, "
                    "or pin fewer steps"
                )
                warnings.warn(message, stacklevel=2)
        else:
            self._is_cramped = False

    def _reshape(self, size: int, kept: list[Kept], milestones: list[int], *, pin: bool) -> None:
        history, usual = self.history, self._options.slots(len(self.pinned))
        protected = _steps.protected(kept, milestones, self.pinned, self._options)
        wanted = max(usual + self._spare_slots, len(protected) + self._other_slots(protected))
        slots = max(
            usual,
            min(wanted, _steps.MAX_SLOTS),
            self._least_slots(pin=pin),
            0 if self._shrinks else history.slots,
        )
        refuse_slots(slots)
        try:
            self._hold(size, slots, protected)
        except outlive.Full as error:
            # The lack of one spare slot costs one older step at most, and not all of them.
            is_enough = history.slots >= max(usual, self._least_slots(pin=pin))
            if (
                "older" in self._named
                or not self._options.older
                or (is_enough and history.fits(size) and not self._shrinks)
            ):
                error.add_note(f"The run needs room for {slots} states of {size} bytes.")
                raise
            had, self._options = self._options, self._options._replace(older=0)
            try:
                self._reshape(size, kept, milestones, pin=pin)
            except outlive.Error:
                self._options = had
                raise
            message = (
                f"region {self.history.name} keeps no older steps, since its unit has no room for "
                f"them: enlarge the unit, and pass older={had.older}"
            )
            warnings.warn(message, stacklevel=2)
        self._shrinks = False

    def _least_slots(self, *, pin: bool) -> int:
        """Return the slots for the pins, the last step that counts, and the next save."""
        return len(self.pinned) + pin + 2 + self._spare_slots

    def _other_slots(self, protected: list[Kept]) -> int:
        """Return the slots that the next save and a newest snapshot that does not count take."""
        return 1 + (self.history.newest not in [None, *(at.sequence for at in protected)])

    def _hold(self, size: int, slots: int, protected: list[Kept]) -> None:
        """Protect as many of these steps as leave a slot for the next save."""
        count = max(slots - self._other_slots(protected), 1)
        self.history.make_room(size, slots, _steps.most_needed(protected, self.pinned, count))

    def _pin(self, listed: list[Kept], kept: list[Kept]) -> None:
        self.history.pin_only(listed, [at.sequence for at in kept if at.save.step in self.pinned])

    def _options_of(self, start: Start) -> _steps.Options:
        if "options" in start.newest:
            return _steps.Options(**start.newest["options"])
        default, slots, pins = _steps.Options(), self.history.slots, self._named.get("pins", 0)
        if not start.steps:
            return default
        # A run that has not recorded them keeps as many steps as its region has room for.
        keep = max(1, slots - 1 - max(pins, len(start.pinned)))
        return _steps.Options(keep, min(default.older, _steps.MAX_SLOTS - slots), pins)

    def _before_step(self, *_arguments: object) -> None:
        if self.is_here:
            with self.stalling():
                self.history.before_change()


def refuse_slots(slots: int) -> None:
    """Raise if no region has so many slots."""
    if slots > _steps.MAX_SLOTS:
        message = (
            f"a run keeps at most {_steps.MAX_SLOTS - 1} steps, and this one would keep "
            f"{slots - 1}: lower keep, older or pins, or unpin a step"
        )
        raise outlive.Invalid(message)
