"""Lets a `Trainer` of Hugging Face go on where it was, whatever ended it.

    trainer.train(resume_from_checkpoint=outlive.transformers.resume(trainer, "run-17"))

A callback saves an `outlive.torch.Run` from memory while the next step is computed. Only the
Trainer can skip the data that it has seen, and it does so only for a checkpoint in a folder. So a
job that resumes writes the saved step to a temporary folder once, and the Trainer loads that.
"""

from __future__ import annotations

import json
import tempfile
import warnings
from pathlib import Path
from typing import TYPE_CHECKING, Any

import torch.distributed as dist
import transformers
from transformers import TrainerCallback, trainer_callback

import outlive
import outlive.torch
from outlive import _versions
from outlive._run import _parts
from outlive._trainer import _base, _folder, _order
from outlive._trainer._adapters import Adapters
from outlive._trainer._parts import TrainerParts

if TYPE_CHECKING:
    import os
    from collections.abc import Callable

    import torch
    from transformers import Trainer

# Each attempt during an outage stalls the training for `retry_for`, so they get rarer, up to this
# many steps apart. Steps are the same on all ranks, and clocks are not.
_MAX_PAUSE_STEPS = 64
# The methods with which a Trainer writes and reads its checkpoints.
_CHECKPOINTING = (
    "save_model",
    "_save",
    "_save_checkpoint",
    "_save_optimizer_and_scheduler",
    "_save_rng_state",
    "_save_scaler",
    "_load_from_checkpoint",
    "_load_optimizer_and_scheduler",
    "_load_rng_state",
    "_load_scaler",
)


def resume(
    trainer: Trainer,
    name: str,
    *,
    every: int = 1,
    keep_base: bool = False,
    **options: Any,  # noqa: ANN401
) -> str | None:
    """Add a callback that saves `every` so many steps. Return the `resume_from_checkpoint`.

    That is None for a new run. Call it on every rank, before each `trainer.train`. The `options`
    are those of `outlive.torch.Run`, such as `step`, `keep`, `copies` and `session`. A new run may
    begin at a checkpoint of the Trainer: `resume(trainer, name) or folder`.

    The step at which the training ends is always saved. A run that has reached its last step, or
    that an evaluation has stopped early, trains no further unless you raise the number of steps.

    Of a model with adapters (PEFT), a step keeps only checksums of the frozen base model, and a
    resume over another one raises `outlive.Invalid`. If the program cannot build the same weights
    again, pass `keep_base=True`: from then on, every step of the run has all weights.

    While the server is away, it warns, trains on, and tries again after 1, 2, 4 and at most 64
    steps, as `every` allows. Only the last save raises `outlive.Unreachable`.

    Files that a subclass or a callback adds to the Trainer's checkpoints are not saved, and it
    warns of code that may write some. Pass their state as further parts: `ema=ema`. These are
    loaded now, and again after `on_train_begin` and the other events that a restart repeats.
    Generators of random numbers stay as given until then, so the set-up draws the same again.

    If the sampler has a generator of its own, pass that as a part, or the `Sampler` if it has a
    `state_dict`. These return to the epoch's beginning while the Trainer skips what it has seen.
    Loaders, iterable datasets and torchdata's samplers would skip twice, and are refused as parts.
    Another `seed` gives other batches, as with the Trainer's checkpoints, and a warning.
    """
    _versions.require(transformers, _versions.TRANSFORMERS)
    if every < 1:
        message = f"every is a number of steps, at least 1; it is {every}"
        raise ValueError(message)
    _check_is_replicated(trainer)
    _check_parts_stay(trainer, options)
    if _skips_data(trainer):
        _order.refuse_places(options)
        _order.keep_epoch_when_skipping()
    _warn_of_additions(trainer, name)
    while isinstance(earlier := trainer.pop_callback(_Callback), _Callback):
        earlier.close()
    trainer.pop_callback(_Ahead)
    callback = _Callback(trainer, name, every, options, keep_base=keep_base)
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

    Adapters are written for `PeftModel.from_pretrained`, unless release 0.1.0 has saved the step.
    `pytorch_model.bin` has all weights of the step, for the model's `load_state_dict`.

    A run keeps neither the tokenizer nor `training_args.bin`. Further parts, as rank 0 has them, go
    into `parts.pt`, which the Trainer does not load. It warns of a tokenizer and of parts.
    """
    for lack in _folder.export(session or outlive.connect(), name, step, Path(folder)):
        warnings.warn(f"the export of run {name} {lack}", stacklevel=2)


class _Trained:
    """The part of the run: all that a checkpoint of the Trainer holds."""

    def __init__(self, trainer: Any) -> None:  # noqa: ANN401
        self._trainer = trainer
        self.order = _order.Order()
        self.adapters = Adapters(trainer)
        self.base = _base.Base({})
        # The optimizer is made for these. A callback may freeze some later.
        self._trained_first = _trained_names(trainer.model)
        self.loaded: dict[str, Any] | None = None
        self.stopped_before = 0
        """The number of steps that was planned, if an evaluation has stopped the run early."""
        self.has_batches = False
        """Whether the batches of the next step have been fetched."""

    @property
    def model(self) -> object:
        return self._trainer.model

    def state_dict(self) -> dict[str, Any]:
        contents, trained = _folder.contents(self._trainer), _trained_names(self._trainer.model)
        adapters = self.adapters.state(contents["model"])
        self.base.remove_from(contents["model"], set(trained))
        return {
            **contents,
            "adapters": adapters,
            "base": self.base.checksums,
            "trained": trained,
            "trained_first": self._trained_first,
            "stopped_before": self.stopped_before,
            "has_batches": self.has_batches,
            **self.order.state(),
        }

    def load_state_dict(self, state_dict: dict[str, Any], /) -> None:
        """Refuse another model. The Trainer would only warn, and after the name was taken."""
        weights, checksums = self._trainer.model.state_dict(), state_dict.get("base", {})
        present, saved = _shapes(weights), _shapes(state_dict["model"])
        other = {key for key, _ in present ^ saved if key not in checksums}
        first = state_dict.get("trained_first", state_dict["trained"])
        if set(self._trained_first) != set(state_dict["trained"]):
            other |= set(self._trained_first) ^ set(first)
        if other:
            message = (
                f"the run was saved with another model, or trained other weights of it: "
                f"{len(other)} differ, such as {min(other)}"
            )
            raise outlive.Invalid(message)
        # A run that takes over from a living job loads twice.
        if self.base.checksums != checksums:
            self.base = _base.Base(weights, checksums)
        self.base.require(checksums)
        self.adapters.load(state_dict.get("adapters", {}))
        self.loaded, self._trained_first = state_dict, first
        self.order.load(state_dict)

    def leave_base_out(self, run: _Run) -> None:
        """Choose the weights that a new run does not save."""
        if not (keys := self.adapters.base_keys()):
            return
        if run.format_level() >= _base.FORMAT_LEVEL:
            self.base = _base.Base(self._trainer.model.state_dict(), keys)
            return
        message = (
            f"run {run.name} saves the frozen base model with every step, so that the previous "
            "release can resume it: runs that begin after `outlive upgrade finish` leave it out"
        )
        warnings.warn(message, stacklevel=4)


class _Run(outlive.torch.Run):
    def _make_parts(self, parts: dict[str, object]) -> TrainerParts:
        self.parts = TrainerParts(parts)
        return self.parts

    @property
    def has_lost_rank(self) -> bool:
        return self._saver.ranks.has_lost_one

    def format_level(self) -> int:
        return self._session.format_level()

    def refuse_if_replaced(self) -> None:
        with self._using():
            self._saver.history.refuse_if_replaced()


class _Callback(TrainerCallback):
    """Saves a step when the next one begins.

    Logging and evaluation follow `on_step_end`, and they change the random numbers and some
    schedulers. The Trainer restores the random numbers at these same two points: when an epoch
    begins, and within an epoch when the step's batches have been fetched.

    A restart repeats the events before that point, so the user's parts are loaded after each.
    """

    def __init__(
        self, trainer: Trainer, name: str, every: int, options: dict[str, Any], *, keep_base: bool
    ) -> None:
        self._trainer = trainer
        self._every = every
        self._best: int | None = None
        # The Trainer's methods that `_wrap` has replaced: the original and its wrapper.
        self._wrapped: dict[str, tuple[object, object]] = {}
        # The steps that are not saved, since an attempt has met an outage.
        self._pause = range(0)
        self.folder: tempfile.TemporaryDirectory[str] | None = None
        self._part = part = _Trained(trainer)
        group = dist.group.WORLD if trainer.args.world_size > 1 else False
        # The Trainer seeds its sampler from the present random numbers, and loads the saved later.
        with _parts.same_random():
            self._run = _Run(name, trainer=part, **{"group": group, **options})
        self._first_step = self._step = self._run.step
        # After a lack of memory, such a Trainer begins again where it began, with smaller batches.
        self._retries = trainer.args.auto_find_batch_size
        self._is_closed = self._is_within_step = self._epoch_has_steps = False
        self._loaded_parts = sorted(self._run.parts.loaded)
        # Whether nothing but an evaluation can have stopped the training.
        self._has_evaluated = False
        self._finish: _Finish | None = None
        saved, part.loaded = part.loaded, None
        # The folder of a step that ended an epoch, until the next epoch has begun.
        self._between_epochs: str | None = None
        self._had_batches = saved is not None and saved.get("has_batches", False)
        self._left_out = set(part.base.checksums)
        try:
            if keep_base:
                part.base = _base.Base({})
            elif saved is None:
                part.leave_base_out(self._run)
            if saved is not None:
                self._run.parts.unload_generators()
                self.folder = tempfile.TemporaryDirectory(prefix="outlive-")
                _folder.write(saved, Path(self.folder.name))
                if float(json.loads(saved["progress"])["epoch"] or 0).is_integer():
                    self._between_epochs = self.folder.name
                self._finish = _Finish(trainer, name, self._step, saved.get("stopped_before", 0))
        except BaseException:
            self.close()
            raise
        if self._left_out:
            self._wrap("_issue_warnings_after_load", self._excuse_base)
        # This brings the weights of another step, in transformers 4 before the last `on_log`.
        self._wrap("_load_best_model", self._save_last)
        if not _skips_data(trainer):
            # Save while a part that keeps the place in the data has not passed the next batches.
            self._wrap("get_batch_samples", lambda *_, **__: self._save_if_due(has_batches=False))

    def _wrap(self, method: str, first: Callable[..., None]) -> None:
        """Call `first` before a method of the Trainer that has no event, until `close`."""
        original = getattr(self._trainer, method)

        def wrapper(*arguments: object, **options: object) -> object:
            first(*arguments, **options)
            return original(*arguments, **options)

        self._wrapped[method] = original, wrapper
        setattr(self._trainer, method, wrapper)

    def _excuse_base(self, load: Any) -> None:  # noqa: ANN401
        """Keep the Trainer from logging the base model's weights as missing."""
        load.missing_keys[:] = [key for key in load.missing_keys if key not in self._left_out]

    def before_training(self) -> None:
        """Get behind the callbacks that were added since, also by the Trainer's own load."""
        self._trainer.add_callback(self._trainer.pop_callback(self) or self)
        self._part.order.begin_training(self._run.name)

    def on_train_begin(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        state = self._trainer.state
        step = state.global_step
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
        self._best = state.best_global_step
        _look_for_best(self._trainer, self._run.name)
        self._load_parts_again()
        if self._finish and self._finish.skipped_epochs and self.folder:
            state.num_train_epochs = self._finish.skipped_epochs
            self._trainer._load_rng_state(self.folder.name)  # noqa: SLF001
        elif step:
            _order.warn_of_lost_place(self._trainer, self._run.name)

    def before_epoch(self) -> None:
        self._epoch_has_steps = False
        if self._between_epochs and not self._is_closed:
            self._trainer._load_rng_state(self._between_epochs)  # noqa: SLF001
        self._load_parts_again()
        self._save_if_due(has_batches=False)
        self._part.order.before_epoch(self._run.parts, is_within=self._is_within_epoch())

    def before_step(self) -> None:
        self._epoch_has_steps = True
        self._part.order.end_skipping(self._run.name, self._run.parts)
        if self._had_batches and self._trainer.state.global_step == self._first_step:
            self._run.parts.load_changed()
        self._save_if_due(has_batches=True)

    def on_epoch_begin(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        folder, self._between_epochs = self._between_epochs, None
        if folder:
            # The Trainer loads this file only now, which must not undo the draws of callbacks.
            _folder.renew_random(self._trainer.args, Path(folder))
        elif self._is_within_epoch():
            self._load_parts_again()
            if not self._trainer.args.ignore_data_skip:
                self._part.order.rewind(self._run.parts, samplers=_skips_data(self._trainer))
        self._part.order.begin_epoch(self._run.parts)

    def on_step_begin(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._is_within_step, self._has_evaluated = True, False
        if not self._retries:
            self._drop_loaded()

    def on_step_end(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._is_within_step = False
        self._guard_folder(will_save=self._trainer.control.should_save)

    def on_epoch_end(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._guard_folder(will_save=self._trainer.control.should_save)

    def on_evaluate(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        is_candidate = self._trainer.args.save_strategy == "best"
        self._guard_folder(will_save=self._trainer.control.should_save or is_candidate)

    def _guard_folder(self, *, will_save: bool) -> None:
        """Stop a replaced job before the Trainer overwrites or rotates its successor's files."""
        if will_save and not (self._is_closed or self._pause):
            self._run.refuse_if_replaced()

    def before_decision(self, *, is_evaluation: bool) -> None:
        """Note at which event the other callbacks may now stop the training."""
        if not self._trainer.control.should_training_stop:
            self._has_evaluated = is_evaluation

    def before_epoch_ends(self) -> None:
        """Save a job that was interrupted within an epoch, whose real end is still to come."""
        self.before_decision(is_evaluation=False)
        state = self._trainer.state
        is_finished = self._has_evaluated or state.global_step >= state.max_steps
        if is_finished or not self._trainer.control.should_training_stop:
            return
        if self._loaded_parts and not self._epoch_has_steps:
            # The Trainer would return as if the training were complete.
            message = (
                f"run {self._run.name} got no data after step {state.global_step}. If one of the "
                f"parts {self._loaded_parts} keeps a place in the data, let its `load_state_dict` "
                "ignore that: the Trainer finds the place itself"
            )
            raise outlive.Invalid(message)
        if self._is_within_epoch():
            self._save()

    def on_log(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        # The last event before other callbacks end the training, which a restart repeats.
        # Not the event's `logs`, from which earlier callbacks remove keys.
        if any(map(_folder.SUMMARY.issubset, self._trainer.state.log_history[-1:])):
            self._save_last()

    def on_train_end(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        # A subclass of the Trainer may keep its logs from the callbacks.
        self._save_last()
        self.close()

    def close(self) -> None:
        self._is_closed = True
        for method, (original, wrapper) in self._wrapped.items():
            if getattr(self._trainer, method) is wrapper:
                setattr(self._trainer, method, original)
        finish, self._finish = self._finish, None
        if finish is not None:
            finish.remove()
        self._drop_loaded()
        self._run.close()

    def _is_within_epoch(self) -> bool:
        return not float(self._trainer.state.epoch or 0).is_integer()

    def _load_parts_again(self) -> None:
        if self._trainer.state.global_step == self._first_step:
            self._run.parts.load_again()

    def _save_if_due(self, *, has_batches: bool) -> None:
        step = self._trainer.state.global_step
        if step % self._every or step in self._pause:
            return
        try:
            self._save(has_batches=has_batches)
        except outlive.Unreachable as error:
            # The program cannot catch this and train on, as it can in a loop of its own.
            if self._run.has_lost_rank:
                raise
            self._pause = range(step, step + min(2 * len(self._pause) or 1, _MAX_PAUSE_STEPS))
            message = (
                f"run {self._run.name} has not saved step {step}, and trains on without saves "
                f"until the server is back: {error}"
            )
            warnings.warn(message, stacklevel=2)
        else:
            self._pause = range(0)

    def _save_last(self) -> None:
        if self._has_evaluated and self._trainer.control.should_training_stop:
            self._part.stopped_before = self._trainer.state.max_steps
        self._save()

    def _save(self, *, has_batches: bool = False) -> None:
        step = self._trainer.state.global_step
        # An evaluation after an interruption may find a better model, and delete the former best.
        best = self._trainer.state.best_global_step
        is_new = step > self._step or best != self._best
        # Half a step of accumulated gradients has changed buffers and random numbers.
        if is_new and not (self._is_closed or self._is_within_step):
            self._trainer.store_flos()
            self._part.has_batches = has_batches
            self._run.save(step)
            self._step, self._best = step, best

    def _drop_loaded(self) -> None:
        self._run.parts.loaded.clear()
        folder, self.folder = self.folder, None
        if folder is not None:
            folder.cleanup()


class _Ahead(TrainerCallback):
    """Saves before other callbacks begin the next step, which they do again after a restart.

    `_Callback` stays behind them, so that an error at its close does not skip their `on_train_end`.
    """

    def __init__(self, callback: _Callback) -> None:
        self._callback = callback

    def on_train_begin(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._callback.before_training()

    def on_epoch_begin(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._callback.before_epoch()

    def on_step_begin(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._callback.before_step()

    def on_evaluate(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._callback.before_decision(is_evaluation=True)

    def on_save(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._callback.before_decision(is_evaluation=False)

    def on_epoch_end(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._callback.before_epoch_ends()


class _Finish:
    """Leaves the Trainer of a finished run no epoch: callbacks can stop it only after a step."""

    def __init__(self, trainer: Any, name: str, step: int, stopped_before: int) -> None:  # noqa: ANN401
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
            return epochs - self.skipped_epochs, *others, steps

        trainer.set_initial_training_values = plan

    def remove(self) -> None:
        self._trainer.set_initial_training_values = self._plan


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


def _check_parts_stay(trainer: Any, options: dict[str, Any]) -> None:  # noqa: ANN401
    if not trainer.args.restore_callback_states_from_checkpoint:
        return
    for key, part in options.items():
        is_exportable = isinstance(part, trainer_callback.ExportableState)
        if is_exportable and part in trainer.callback_handler.callbacks:
            message = (
                f"the Trainer replaces the callback {key} when it resumes, and the new one would "
                "be neither loaded nor saved: turn `restore_callback_states_from_checkpoint` off, "
                "or do not derive it from `ExportableState`"
            )
            raise outlive.Invalid(message)


def _warn_of_additions(trainer: Any, name: str) -> None:  # noqa: ANN401
    """Name the code that may add to a checkpoint's folder: a run is saved without one."""
    hooks = [(trainer, method) for method in _CHECKPOINTING]
    hooks += [(callback, "on_save") for callback in trainer.callback_handler.callbacks]
    added = [
        f"{type(owner).__name__}.{method}"
        for owner, method in hooks
        if hasattr(owner, method) and not _is_standard(getattr(owner, method))
    ]
    if added:
        message = (
            f"run {name} does not keep what {', '.join(added)} may add to a checkpoint: if the "
            "training depends on that, pass it as a part with `state_dict` and `load_state_dict`, "
            "as in `resume(trainer, name, ema=ema)`"
        )
        warnings.warn(message, stacklevel=3)


def _look_for_best(trainer: Any, name: str) -> None:  # noqa: ANN401
    best, step = trainer.state.best_model_checkpoint, trainer.state.best_global_step
    if not best and step and trainer.args.load_best_model_at_end:
        # Some versions of the Trainer have dropped the missing path by now.
        best = Path(trainer.args.output_dir, f"checkpoint-{step}")
        trainer.state.best_model_checkpoint = str(best) if best.exists() else None
    if best and trainer.args.should_save and not Path(best).exists():
        message = (
            f"the best model of run {name} so far was in {best}, which this host lacks: put it "
            "there, or `load_best_model_at_end` may give the last weights"
        )
        warnings.warn(message, stacklevel=3)


def _skips_data(trainer: Any) -> bool:  # noqa: ANN401
    # A subclass may skip nothing, because its sampler knows its own place.
    skip = getattr(trainer, "get_resumed_dataloader", None)
    return not trainer.args.ignore_data_skip and (not skip or _is_standard(skip))


def _is_standard(method: object) -> bool:
    # Not `__module__`, which `functools.wraps` copies.
    module = getattr(method, "__globals__", {}).get("__name__", "")
    return module.partition(".")[0] in ("transformers", "outlive")


def _trained_names(model: torch.nn.Module) -> list[str]:
    return [name for name, weight in model.named_parameters() if weight.requires_grad]


def _shapes(state: dict[str, Any]) -> set[tuple[str, tuple[int, ...]]]:
    return {(key, tuple(getattr(value, "shape", ()))) for key, value in state.items()}
