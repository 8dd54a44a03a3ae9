"""Saves the steps of a run on one rank: it agrees on a plan, stages the state, and sends it."""

from __future__ import annotations

import contextlib
import enum
import functools
import os
import threading
import time
import warnings
from typing import TYPE_CHECKING, Any

import outlive
from outlive import _exit, _steps
from outlive._run import _termination
from outlive._run._pace import Pace
from outlive._run._retention import Retention
from outlive._run._stepping import Stepping
from outlive._state import _collector, _image, _numbers
from outlive._state._staging import Staging

if TYPE_CHECKING:
    from collections.abc import Iterator

    from outlive._run import _parts
    from outlive._run._attendance import Attendance
    from outlive._run._history import History
    from outlive._run._start import Start
    from outlive._state._staging import Staged
    from outlive._steps import Kept, Plan


class Obstacle(enum.IntFlag):
    """Why a rank cannot simply save a step beside the training."""

    NONE = 0
    BUSY = 1
    """A save is under way or would cost too much, or the server is away."""
    MUST_WAIT = 2
    """The step needs a save that waits, which raises the error of one rank on all."""
    TERMINATED = 4
    """The step must be saved, since SIGTERM has arrived."""


class Saver:
    """What a run holds until it ends. It refers to no part, so a run that is dropped frees them."""

    def __init__(
        self, history: History, attendance: Attendance, named: dict[str, int], *, lend: bool
    ) -> None:
        """`named` has the options that the user has given."""
        self.history = history
        self.ranks = attendance.ranks
        self.retention = Retention(history, named)
        self.stepping = Stepping()
        self.termination = _termination.Watch()
        self.stalled_seconds = 0.0
        self.copied_models: list[str] = []
        """The parts that were loaded, and that the program must fill before it saves them."""
        self.is_server_away = False
        """Whether the background has met an outage, and has not reached the server since."""
        self._job = attendance.job
        self._head_start = attendance.head_start
        self._is_late = attendance.is_late
        self._lend = lend
        self._saves = 0
        self._staging = Staging()
        self._pace = Pace()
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
        """Go on from what the start of the run has found."""
        if start.resumed:
            # Late ranks can join only a new run.
            self._head_start = None
        retention = self.retention
        retention.continue_from(start)
        self.ranks.together(
            "Run", lambda: retention.pin(self.history.kept(), start.steps, retention.pinned)
        )
        self.ranks.together("Run", self.history.survey)
        self.stepping.follow(parts.optimizers())

    def meet(self) -> None:
        """Begin a call that all ranks make. Ranks that began the run apart may meet in it."""
        if self._head_start and (ranks := self._head_start.count_call()):
            # The count is in the tokens, and a save may have failed on one rank only.
            self.ranks, self._head_start, self._saves = ranks, None, 0

    @contextlib.contextmanager
    def deciding(self) -> Iterator[Obstacle]:
        """End a step, and tell all ranks alike whether they can save it in the block.

        Several ranks go by the votes of the step before, which have had that step to arrive.
        """
        self.meet()
        self._pace.note_step(time.perf_counter(), save_ended=self.history.background.ended)
        if self._is_late and self._head_start:
            # Rank 0 may have saved this step.
            yield Obstacle.MUST_WAIT
        elif self.ranks.count == 1:
            yield self._obstacles()
        elif (votes := self.ranks.count_votes()) is not None:
            yield Obstacle(votes)
        else:
            yield Obstacle.BUSY
        if self.ranks.count > 1:
            self.ranks.vote(self._obstacles())

    @_collector.paused()
    def save(
        self,
        parts: _parts.Parts,
        step: int,
        *,
        pin: bool = False,
        back_to: outlive.Set | None = None,
        in_background: bool = False,
    ) -> None:
        """Begin a save on all ranks. The step before it stays on all until all have this one.

        `in_background` leaves all calls of the server to a thread, and needs `Obstacle.NONE`.
        """
        began, call = time.perf_counter(), f"save({step}, pin={pin})"
        # They would not know of this save.
        self.ranks.count_votes()
        plan, state = self._plan(call, parts, step, pin, back_to, in_background)
        self._saves += 1
        label = self._label(plan.save._replace(token=f"{self._job}{self._saves}"))
        found: list[Staged] = []

        def stage() -> None:
            whole = {"step": step, **self.retention.head(plan), **state}
            found.append(self._stage(parts, whole, back_to))
            if not in_background:
                self._send(found[0], plan, label)

        self.ranks.together(call, stage)
        if in_background:
            send = functools.partial(self._send, found[0], plan, label)
            self.history.send_in_background(step, plan.listed, send)
            self._pace.note_save(began, time.perf_counter(), found[0].size)
        self.retention.adopt(plan)
        self.is_server_away = False
        _steps.warn_if_diverged(f"run {self.history.name}", plan.not_finite, plan.marks.infinite)

    def release(self) -> None:
        """Wait for the last save, and give everything up."""
        if not self.is_here:
            return
        try:
            self.history.close()
        finally:
            self.stepping.close()
            self._staging.close()
            self.ranks.close()
            self.termination.close()

    def release_unclosed(self) -> None:
        """As `release`, where Python only prints errors. So a failed save sets the exit code."""
        if not self.is_here:
            return
        if self.history.background.is_current:
            # The collector has freed the run within the work for which this waits.
            threading.Thread(target=self.release_unclosed, name="outlive-release").start()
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

    def _obstacles(self) -> Obstacle:
        """Return this rank's. It asks the server nothing, and leaves that to the background."""
        history = self.history
        found = Obstacle.TERMINATED if self.termination.has_arrived else Obstacle.NONE
        if history.background.ended is None or self.stepping.is_within_step:
            return found | Obstacle.BUSY
        if history.has_lasting_error:
            return found | Obstacle.MUST_WAIT
        if history.listed is not None:
            self.is_server_away = False
            return found if self._pace.is_due(time.perf_counter()) else found | Obstacle.BUSY
        if history.outage and not self.is_server_away:
            self.is_server_away = True
            message = (
                f"run {history.name} trains on without saves until the server is back: "
                f"{history.outage}"
            )
            warnings.warn(message, stacklevel=2)
        history.survey_in_background()
        return found | Obstacle.BUSY

    def _plan(  # noqa: PLR0913, PLR0917
        self,
        call: str,
        parts: _parts.Parts,
        step: int,
        pin: bool,  # noqa: FBT001
        back_to: outlive.Set | None,
        in_background: bool,  # noqa: FBT001
    ) -> tuple[Plan, dict[str, Any]]:
        """Return the plan that fits all ranks, and the state of this one."""
        retention, goes_back = self.retention, back_to is not None
        marks = retention.marks.up_to(step) if goes_back else retention.marks
        is_due = _steps.is_milestone(step, marks.milestones, retention.options)
        state: dict[str, Any] = {}

        def prepare() -> tuple[list[Kept], set[str]]:
            # First, because it may be a collective that the other ranks wait in. Going back asks
            # no part: some apply what they have loaded only later, as a Trainer does.
            state.update(parts.state() if back_to is None else parts.state_in(back_to))
            listed = self.history.take_survey() if in_background else self.history.recover()
            return listed, _numbers.not_finite(state["parts"]) if is_due else set()

        of_ranks, places = zip(*self.ranks.together(call, prepare), strict=True)
        plan = _steps.plan(
            _steps.Save(step, goes_back=goes_back),
            of_ranks,
            self.ranks.rank,
            pinned=retention.pinned,
            pin=pin,
            marks=marks,
            options=retention.options,
            not_finite=set().union(*places) if is_due else None,
        )
        retention.pinned = set(plan.pinned)
        if step in plan.pinned and not (pin or goes_back):
            pinned = next(at for at in plan.kept if at.save.step == step)
            self.ranks.together(call, lambda: self._refuse_change(pinned, state))
        if self.copied_models and plan.kept and step != plan.kept[-1].save.step and not goes_back:
            self._warn_if_as_loaded(plan.kept[-1], step, state)
        return plan, state

    def _stage(
        self, parts: _parts.Parts, state: dict[str, Any], back_to: outlive.Set | None
    ) -> Staged:
        lend = parts.lendable(self.stepping.follow(parts.optimizers())) if self._lend else None
        devices = None if back_to is None else _image.recorded_devices(back_to)
        staged = self._staging.stage(state, lend, devices=devices)
        if staged.has_loans:
            self.stepping.before_step = functools.partial(self._end_loans, staged)
        return staged

    def _send(self, staged: Staged, plan: Plan, label: str) -> None:
        self.retention.make_room(staged.size, plan)
        self.history.begin(staged, plan.save.step, label, pin=plan.pin)

    def _end_loans(self, staged: Staged) -> None:
        if self.is_here:
            with self.stalling():
                self.history.background.wait()
                staged.before_change()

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
