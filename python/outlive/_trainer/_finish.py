"""Decides whether a resumed run trains any further."""

from __future__ import annotations

import warnings
from typing import Any

import outlive


class Finish:
    """Leaves the Trainer of a finished run no epoch: callbacks can stop it only after a step."""

    def __init__(
        self,
        trainer: Any,  # noqa: ANN401
        name: str,
        step: int,
        stopped_before: int,
        *,
        lacks_files: bool,
    ) -> None:
        self._trainer = trainer
        self._plan = trainer.set_initial_training_values
        self.skipped_epochs = 0

        def plan(*arguments: object, **options: object) -> tuple[Any, ...]:
            epochs, *others, steps = self._plan(*arguments, **options)
            if step < steps <= stopped_before:
                message = (
                    f"an evaluation has stopped run {name} at step {step}, so it trains no "
                    f"further: to go on, plan more than {stopped_before} steps, or go back"
                )
                warnings.warn(message, stacklevel=2)
            self.skipped_epochs = epochs if steps <= max(step, stopped_before) else 0
            if lacks_files and not self.skipped_epochs:
                message = (
                    f"run {name} has ended at step {step} without a checkpoint, so the files that "
                    "were added to checkpoints are of an earlier step: go back to that with "
                    "`step=`, or pass keep_files=False"
                )
                raise outlive.Invalid(message)
            return epochs - self.skipped_epochs, *others, steps

        trainer.set_initial_training_values = plan

    def remove(self) -> None:
        self._trainer.set_initial_training_values = self._plan
