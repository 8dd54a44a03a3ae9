"""Does after a resume what Lightning's loop still had to do when it wrote the checkpoint.

A batch is followed by a validation, the schedulers that watch a metric, and the end of the epoch.
Lightning saves between these, and its own resume leaves the rest out.
"""

from __future__ import annotations

import enum
import functools
from typing import TYPE_CHECKING, Any

import torch

from outlive._run._replacing import replaced

if TYPE_CHECKING:
    import contextlib
    from collections.abc import Callable


class Done(enum.StrEnum):
    """What the loop has done last. Checkpoints hold these values."""

    BATCH = "batch"
    VALIDATION = "validation"
    STEP_SCHEDULERS = "step schedulers"
    EPOCH_HOOKS = "epoch hooks"
    EPOCH = "epoch"
    OTHER = "other"
    """An epoch or a batch has begun."""


class Tail:
    """Follows one fit."""

    def __init__(self, trainer: Any, undo: contextlib.ExitStack) -> None:  # noqa: ANN401
        """Change the Trainer until `undo` is closed."""
        self.done = Done.OTHER
        self._trainer = trainer
        self._resumed = Done.OTHER
        self._metrics: dict[str, Any] = {}
        self._deferred: list[Callable[[], object]] = []
        loop = trainer.fit_loop
        changes: list[tuple[object, str, Callable[..., object]]] = [
            (loop, "reset", self._reset),
            (loop.epoch_loop, "update_lr_schedulers", self._update_schedulers),
            (trainer._logger_connector, "on_batch_end", self._end_batch),  # noqa: SLF001
            *((it, "on_train_batch_end", self._defer) for it in trainer.checkpoint_callbacks),
        ]
        for owner, method, instead in changes:
            undo.enter_context(replaced(owner, method, instead))

    def state(self) -> dict[str, Any]:
        """Return what `load` takes."""
        metrics = self._trainer.callback_metrics.items()
        tensors = {str(key): it.detach().clone() for key, it in metrics if torch.is_tensor(it)}
        return {"done": self.done.value, "metrics": tensors}

    def load(self, saved: dict[str, Any]) -> None:
        """Go on from there, when the loop begins."""
        self._resumed, self._metrics = Done(saved["done"]), saved["metrics"]

    def losses(self) -> list[str]:
        """Describe what the training has gathered so far, and a checkpoint does not hold."""
        trainer, loop = self._trainer, self._trainer.fit_loop
        epochs = loop.epoch_progress.current
        if epochs.processed == epochs.ready or not loop.epoch_loop.batch_progress.current.ready:
            return []
        found = []
        if self.done != Done.OTHER and loop._should_accumulate():  # noqa: SLF001
            found.append(
                "the gradients that were being accumulated: let `accumulate_grad_batches` divide "
                "`val_check_interval`"
            )
        logged = [it.meta for it in loop.epoch_loop._results.values()]  # noqa: SLF001
        of_steps = [it for it in logged if it.on_epoch and it.fx != "on_train_epoch_end"]
        means = {it.forked_name(on_step=False) for it in of_steps}
        watchers = [*trainer.callbacks, *trainer.lr_scheduler_configs]
        if watched := means & {getattr(it, "monitor", None) for it in watchers}:
            found.append(
                f"this epoch's part of the monitored metric {min(watched)}: save at the ends of "
                "epochs, or monitor a metric of the validation"
            )
        return found

    def finish_batch(self, fetcher: object) -> None:
        """Do the rest of the saved batch. The loop then goes on as if it had never stopped."""
        resumed, self._resumed = self._resumed, Done.OTHER
        if resumed == Done.OTHER:
            return
        loop = self._trainer.fit_loop.epoch_loop
        _end_restart(self._trainer.fit_loop)
        self.done = resumed
        if resumed == Done.BATCH:
            loop.on_advance_end(fetcher)
        elif resumed == Done.VALIDATION:
            with replaced(loop, "_should_check_val_fx", lambda *_: False):
                loop.on_advance_end(fetcher)

    def _reset(self, reset: Callable[[], None]) -> None:
        trainer, loop = self._trainer, self._trainer.fit_loop
        device, metrics, self._metrics = trainer.strategy.root_device, self._metrics, {}
        trainer.callback_metrics.update({key: it.to(device) for key, it in metrics.items()})
        if self._resumed == Done.BATCH:
            loop.epoch_loop.batch_progress.increment_completed()
        elif self._resumed in (Done.EPOCH_HOOKS, Done.EPOCH):
            if self._resumed == Done.EPOCH_HOOKS:
                loop.epoch_loop.update_lr_schedulers("epoch", update_plateau_schedulers=True)
            epochs = loop.epoch_progress
            epochs.current.completed = epochs.current.processed
            # Only the versions with stages keep this count across a resume, and go by it.
            if hasattr(loop, "reset_restart_stage"):
                epochs.total.completed = epochs.total.processed
            self._resumed, self.done = Done.OTHER, Done.EPOCH
            _end_restart(loop)
        reset()

    def _update_schedulers(
        self,
        update: Callable[..., None],
        interval: str,
        update_plateau_schedulers: bool,  # noqa: FBT001
    ) -> None:
        update(interval, update_plateau_schedulers=update_plateau_schedulers)
        if update_plateau_schedulers:
            self.done = Done.STEP_SCHEDULERS if interval == "step" else Done.EPOCH

    def _defer(self, save: Callable[..., object], *arguments: object, **options: object) -> None:
        """Let a callback save after the module's hook, which a resume cannot repeat."""
        # No checkpoint holds gradients, so a save waits for the step that applies them.
        if not self._trainer.fit_loop._should_accumulate():  # noqa: SLF001
            self._deferred.append(functools.partial(save, *arguments, **options))

    def _end_batch(self, end: Callable[[], None]) -> None:
        if self._trainer.training:
            self.done = Done.BATCH
            while self._deferred:
                self._deferred.pop(0)()
        end()


def _end_restart(fit_loop: Any) -> None:  # noqa: ANN401
    for loop in (fit_loop, fit_loop.epoch_loop, fit_loop.epoch_loop.val_loop):
        # With `max_steps`, the setter of `restarting` would ignore this.
        loop._restarting = loop._loaded_from_state_dict = False  # noqa: SLF001
        # Older versions have no stages.
        if hasattr(loop, "reset_restart_stage"):
            loop.reset_restart_stage()
