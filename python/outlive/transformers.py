"""Lets a `Trainer` of Hugging Face go on where it was, whatever ended it.

    trainer.train(resume_from_checkpoint=outlive.transformers.resume(trainer, "run-17"))

A callback saves an `outlive.torch.Run` from memory while the next step is computed. Only the
Trainer can skip the data that it has seen, and it does so only for a checkpoint in a folder. So a
job that resumes writes the saved step to a temporary folder once, and the Trainer loads that.
"""

from __future__ import annotations

import copy
import dataclasses
import json
import random
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import torch
import torch.distributed as dist
from transformers import GenerationConfig, PreTrainedModel, TrainerCallback, TrainerState
from transformers.trainer_callback import ExportableState

import outlive
import outlive.torch

if TYPE_CHECKING:
    import os

    from transformers import Trainer

# The files of a Trainer's checkpoint that `torch.save` writes, by the part of the state.
_FILES = {
    "model": "pytorch_model.bin",
    "optimizer": "optimizer.pt",
    "scheduler": "scheduler.pt",
    "scaler": "scaler.pt",
}


def resume(trainer: Trainer, name: str, *, every: int = 1, **options: Any) -> str | None:  # noqa: ANN401
    """Add a callback that saves `every` so many steps. Return the `resume_from_checkpoint`.

    That is None for a new run. Call it on every rank, before each `trainer.train`. The `options`
    are those of `outlive.torch.Run`, such as `step`, `keep`, `copies` and `session`. A new run may
    begin at a checkpoint of the Trainer: `resume(trainer, name) or folder`. A step is also saved
    if an earlier callback's `on_step_end` sets `should_save` and `should_training_stop`.
    """
    if every < 1:
        message = f"every is a number of steps, at least 1; it is {every}"
        raise ValueError(message)
    _check_is_replicated(trainer)
    while isinstance(earlier := trainer.pop_callback(_Callback), _Callback):
        earlier.close()
    trainer.pop_callback(_Ahead)
    callback = _Callback(trainer, name, every, options)
    trainer.callback_handler.callbacks.insert(0, _Ahead(callback))
    trainer.add_callback(callback)
    return callback.folder.name if callback.folder else None


def export(
    name: str,
    folder: str | os.PathLike[str],
    *,
    step: int | None = None,
    session: outlive.Session | None = None,
) -> None:
    """Write the last step, or a kept one, as a checkpoint for `Trainer` and `from_pretrained`.

    A model with adapters (peft) gets no configuration, so `from_pretrained` refuses the folder:
    build that model, and give `pytorch_model.bin` to its `load_state_dict`.
    """
    saved = outlive.torch.load(name, step=step, session=session).get("parts", {}).get("trainer")
    if saved is None:
        message = f"region {name} holds no run of outlive.transformers"
        raise outlive.Invalid(message)
    Path(folder).mkdir(parents=True, exist_ok=True)
    if any(Path(folder).iterdir()):
        # Its weights might be preferred to the exported ones.
        message = f"{folder} is not empty"
        raise FileExistsError(message)
    _write(saved, Path(folder))


class _Trained:
    """The part of the run: all that a checkpoint of the Trainer holds."""

    def __init__(self, trainer: Any) -> None:  # noqa: ANN401
        self._trainer = trainer
        # The optimizer is made for these. A callback may freeze some later.
        self._trained_first = _trained_names(trainer.model)
        self.loaded: dict[str, Any] | None = None

    def state_dict(self) -> dict[str, Any]:
        trainer = self._trainer
        parts = {
            "model": trainer.model,
            "optimizer": trainer.optimizer,
            "scheduler": trainer.lr_scheduler,
            "scaler": getattr(trainer.accelerator, "scaler", None),
        }
        return {
            **{key: part.state_dict() for key, part in parts.items() if part is not None},
            "trained": _trained_names(trainer.model),
            "trained_first": self._trained_first,
            "config": _config(trainer.model),
            "generation_config": _generation_config(trainer.model),
            "progress": _progress(trainer),
            "random_file": _random_file(trainer.args),
            "random": _random(is_distributed=trainer.args.world_size > 1),
        }

    def load_state_dict(self, state_dict: dict[str, Any], /) -> None:
        """Refuse another model. The Trainer would only warn, and after the name was taken."""
        model = self._trainer.model
        present, saved = _shapes(model.state_dict()), _shapes(state_dict["model"])
        other = {key for key, _ in present ^ saved}
        first = state_dict.get("trained_first", state_dict["trained"])
        if set(self._trained_first) != set(state_dict["trained"]):
            other |= set(self._trained_first) ^ set(first)
        if other:
            message = (
                f"the run was saved with another model, or trained other weights of it: "
                f"{len(other)} differ, such as {min(other)}"
            )
            raise outlive.Invalid(message)
        self.loaded, self._trained_first = state_dict, first


class _Callback(TrainerCallback):
    """Saves a step when the next one begins.

    Logging and evaluation follow `on_step_end`, and they change the random numbers and some
    schedulers. The Trainer restores the random numbers at these same two points: when an epoch
    begins, and within an epoch when the step's batches have been fetched.
    """

    def __init__(self, trainer: Trainer, name: str, every: int, options: dict[str, Any]) -> None:
        self._trainer = trainer
        self._every = every
        self.folder: tempfile.TemporaryDirectory[str] | None = None
        part = _Trained(trainer)
        group = dist.group.WORLD if trainer.args.world_size > 1 else False
        self._run = outlive.torch.Run(name, trainer=part, **{"group": group, **options})
        self._first_step = self._step = self._run.step
        # After a lack of memory, such a Trainer begins again where it began, with smaller batches.
        self._retries = trainer.args.auto_find_batch_size
        self._is_closed = self._is_preempted = False
        saved, part.loaded = part.loaded, None
        # The folder of a step that ended an epoch, until the next epoch has begun.
        self._between_epochs: str | None = None
        if saved is not None:
            try:
                self.folder = tempfile.TemporaryDirectory(prefix="outlive-")
                _write(saved, Path(self.folder.name))
                if float(json.loads(saved["progress"])["epoch"] or 0).is_integer():
                    self._between_epochs = self.folder.name
            except BaseException:
                self.close()
                raise

    def on_train_begin(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        step = self._trainer.state.global_step
        if not self._run.resumed and self._step == self._first_step:
            # A run without steps loses nothing if it begins at a checkpoint of the Trainer.
            self._first_step = self._step = step
        if self._retries and step == self._first_step:
            self._step = step
        if self._is_closed or step != self._step:
            message = (
                f"run {self._run.name} is at step {self._step}, and the Trainer begins at "
                f"{step}: call `outlive.transformers.resume` before each `train`, "
                "and pass its result as `resume_from_checkpoint`"
            )
            raise outlive.Invalid(message)

    def before_epoch(self) -> None:
        if self._between_epochs and not self._is_closed:
            self._trainer._load_rng_state(self._between_epochs)  # noqa: SLF001
        self.save_if_due()

    def on_epoch_begin(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        folder, self._between_epochs = self._between_epochs, None
        if folder:
            # The Trainer loads this file only now, which must not undo the draws of callbacks.
            args = self._trainer.args
            state = _random(is_distributed=args.world_size > 1)
            torch.save(state, Path(folder) / _random_file(args))

    def on_step_begin(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        if not self._retries:
            self._remove_folder()

    def on_step_end(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        # Early stopping decides later, at the evaluation. Such a run is finished.
        state, control = self._trainer.state, self._trainer.control
        self._is_preempted = control.should_training_stop and state.global_step < state.max_steps

    def on_save(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        if self._is_preempted:
            self.save_if_due()

    def on_train_end(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        # The last step is not saved: a Trainer that resumes from it may train one step too many.
        self.close()

    def close(self) -> None:
        self._is_closed = True
        self._remove_folder()
        self._run.close()

    def save_if_due(self) -> None:
        step = self._trainer.state.global_step
        is_due = self._is_preempted or step % self._every == 0
        if step > self._step and is_due and not self._is_closed:
            self._trainer.store_flos()
            self._run.save(step)
            self._step = step

    def _remove_folder(self) -> None:
        folder, self.folder = self.folder, None
        if folder is not None:
            folder.cleanup()


class _Ahead(TrainerCallback):
    """Saves before other callbacks begin the next step, which they do again after a restart.

    `_Callback` stays behind them, so that an error at its close does not skip their `on_train_end`.
    """

    def __init__(self, callback: _Callback) -> None:
        self._callback = callback

    def on_epoch_begin(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._callback.before_epoch()

    def on_step_begin(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._callback.save_if_due()


def _check_is_replicated(trainer: Any) -> None:  # noqa: ANN401
    is_sharded = any(hasattr(weight, "placements") for weight in trainer.model.parameters())
    if is_sharded or trainer.is_fsdp_enabled or trainer.is_deepspeed_enabled:
        message = (
            "outlive.transformers needs the whole model on each rank, as with DDP: for FSDP, "
            "DeepSpeed and tensor parallelism, use outlive.torch.Run or outlive.dcp in a loop"
        )
        raise outlive.Invalid(message)
    if trainer.args.device.type not in ("cpu", "cuda"):
        message = f"outlive.transformers cannot keep the random numbers of {trainer.args.device}"
        raise outlive.Invalid(message)


def _trained_names(model: torch.nn.Module) -> list[str]:
    return [name for name, weight in model.named_parameters() if weight.requires_grad]


def _shapes(state: dict[str, Any]) -> set[tuple[str, tuple[int, ...]]]:
    return {(key, tuple(getattr(value, "shape", ()))) for key, value in state.items()}


def _config(model: Any) -> str | None:  # noqa: ANN401
    """Return the configuration with what `save_pretrained` adds to it."""
    # With the base model's configuration, the weights of adapters would load as random ones.
    has_adapters = any(getattr(part, "peft_config", None) for part in model.modules())
    if has_adapters or not hasattr(getattr(model, "config", None), "to_json_string"):
        return None
    config = json.loads(model.config.to_json_string())
    if isinstance(model, PreTrainedModel):
        # `from_pretrained` converts the weights to this type.
        config["dtype"] = str(model.dtype).removeprefix("torch.")
        config["architectures"] = [type(model).__name__]
    return json.dumps(config, indent=2)


def _generation_config(model: Any) -> str | None:  # noqa: ANN401
    config = getattr(model, "generation_config", None)
    if not isinstance(config, GenerationConfig):
        return None
    # As `save_pretrained`, which leaves out what belongs to this process.
    config = copy.copy(config)
    config.compile_config = None
    return str(config.to_json_string())


def _progress(trainer: Any) -> str:  # noqa: ANN401
    """Return the Trainer's state as its own checkpoints have it."""
    callbacks = [*trainer.callback_handler.callbacks, trainer.control]
    stateful: Any = [callback for callback in callbacks if isinstance(callback, ExportableState)]
    progress = {
        field.name: getattr(trainer.state, field.name) for field in dataclasses.fields(TrainerState)
    }
    progress["stateful_callbacks"] = TrainerState(stateful_callbacks=stateful).stateful_callbacks
    return json.dumps(progress)


def _random_file(args: Any) -> str:  # noqa: ANN401
    return f"rng_state_{args.process_index}.pth" if args.world_size > 1 else "rng_state.pth"


def _random(*, is_distributed: bool) -> dict[str, Any]:
    kind, keys, *rest = np.random.get_state()  # noqa: NPY002
    state = {
        "python": random.getstate(),
        "numpy": (kind, np.asarray(keys).tolist(), *rest),
        "cpu": torch.get_rng_state(),
    }
    if torch.cuda.is_available():
        cuda = torch.cuda
        state["cuda"] = cuda.get_rng_state_all() if is_distributed else cuda.get_rng_state()
    return state


def _write(saved: dict[str, Any], folder: Path) -> None:
    for key, file in {**_FILES, "random": Path(saved["random_file"]).name}.items():
        if key in saved:
            torch.save(saved[key], folder / file)
    for key in ("config", "generation_config"):
        if saved.get(key) is not None:
            (folder / f"{key}.json").write_text(saved[key], encoding="utf-8")
    (folder / "trainer_state.json").write_text(saved["progress"], encoding="utf-8")
