"""Lets a `Trainer` of Hugging Face go on where it was, whatever ended it.

    trainer.train(resume_from_checkpoint=outlive.transformers.resume(trainer, "run-17"))

A callback saves an `outlive.torch.Run` from memory while the next step is computed. Only the
Trainer can skip the data that it has seen, and it does so only for a checkpoint in a folder. So a
job that resumes writes the saved step to a folder once, and the Trainer loads that.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import warnings
from pathlib import Path
from typing import TYPE_CHECKING, Any

import torch.distributed as dist
import transformers
from transformers import TrainerCallback, trainer_callback

import outlive
import outlive.torch
from outlive import _versions
from outlive._run import _optimizers, _parts
from outlive._trainer import _base, _files, _folder, _log, _order
from outlive._trainer._finish import Finish
from outlive._trainer._parts import TrainerRun
from outlive._trainer._trained import Trained as _Trained

if TYPE_CHECKING:
    import os
    from collections.abc import Callable

    from transformers import Trainer


def resume(
    trainer: Trainer,
    name: str,
    *,
    every: int | None = None,
    keep_base: bool = False,
    keep_files: bool = True,
    **options: Any,  # noqa: ANN401
) -> str | None:
    """Add a callback that saves the training's steps. Return the `resume_from_checkpoint`.

    That is None for a new run. Call it on every rank, before each `trainer.train`. The `options`
    are those of `outlive.torch.Run`, such as `step`, `keep`, `copies` and `session`. A new run may
    begin at a checkpoint of the Trainer: `resume(trainer, name) or folder`.

    It saves as often as `Run.maybe_save` does, which costs at most 2 % of the time, and after
    SIGTERM. With `every`, it saves after so many steps instead, and waits for the save before.

    The step at which the training ends is always saved. A run that has reached its last step, or
    that an evaluation has stopped early, trains no further unless you raise the number of steps.

    Of a model with adapters (PEFT), a step keeps only checksums of the frozen base model, and a
    resume over another one raises `outlive.Invalid`. If the program cannot build the same weights
    again, pass `keep_base=True`: from then on, every step of the run has all weights.

    While the server is away, it warns, trains on, and saves again as soon as the server is back.
    Only the last save raises `outlive.Unreachable`.

    The run keeps the model of the Trainer's best checkpoint, and a resume writes it back. Callbacks
    such as `EarlyStoppingCallback` get their exported attributes back.

    Files that a subclass or a callback adds to a checkpoint are saved with that step, and are in
    the returned folder. A run with such files saves only the steps of checkpoints. To save more
    often, pass `keep_files=False`, and their state as further parts: `ema=ema`. These are loaded
    now, and again after `on_train_begin` and the other events that a restart repeats.
    Generators of random numbers stay as given until then, so the set-up draws the same again.

    If the sampler has a generator of its own, pass that as a part, or the `Sampler` if it has a
    `state_dict`. These return to the epoch's beginning while the Trainer skips what it has seen.
    Loaders, iterable datasets and torchdata's samplers would skip twice, and are refused as parts.

    A resume that would repeat or omit samples raises `outlive.Invalid`, here or in `train`: with
    another batch size, seed or length of the data, or a sampler that does not repeat its order.
    With `exact=False` it warns, and goes on as from a checkpoint of the Trainer.
    """
    _versions.require(transformers, _versions.TRANSFORMERS)
    if every is not None and every < 1:
        message = f"every is a number of steps, at least 1; it is {every}"
        raise ValueError(message)
    _check_is_replicated(trainer)
    _check_parts_stay(trainer, options)
    if _skips_data(trainer):
        _order.refuse_places(options)
        _order.take_over_skipping()
    while isinstance(earlier := trainer.pop_callback(_Callback), _Callback):
        earlier.close()
    trainer.pop_callback(_Ahead)
    callback = _Callback(trainer, name, every, options, keep_base=keep_base, keep_files=keep_files)
    trainer.callback_handler.callbacks.insert(0, _Ahead(callback))
    trainer.add_callback(callback)
    return callback.folder.name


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


class _Callback(TrainerCallback):
    """Saves a step when the next one begins.

    Logging and evaluation follow `on_step_end`, and they change the random numbers and some
    schedulers. The Trainer restores the random numbers at these same two points: when an epoch
    begins, and within an epoch when the step's batches have been fetched.

    A restart repeats the events before that point, so the user's parts are loaded after each.
    """

    def __init__(  # noqa: PLR0913
        self,
        trainer: Trainer,
        name: str,
        every: int | None,
        options: dict[str, Any],
        *,
        keep_base: bool,
        keep_files: bool,
    ) -> None:
        self._trainer = trainer
        self._every = every
        self._keeps_files, self._given = keep_files, list(options.values())
        self._best_step: int | None = None
        # What corrects the Trainer's load of its optimizer, until the training begins.
        self._loading = contextlib.ExitStack()
        # The Trainer's methods that `_wrap` has replaced: the original and its wrapper.
        self._wrapped: dict[str, tuple[object, object]] = {}
        # Whether a save that waits has met an outage. Then none begins until that is over.
        self._is_paused = False
        # The step and the best step that were last offered to the run.
        self._offered: tuple[int, int | None] | None = None
        self.folder = _folder.Temporary(trainer.args, name)
        self._exact = options.get("exact", True)
        self._part = part = _Trained(trainer, exact=self._exact)
        group = dist.group.WORLD if trainer.args.world_size > 1 else False
        # The Trainer seeds its sampler from the present random numbers, and loads the saved later.
        with _parts.same_random():
            self._run = TrainerRun(name, trainer=part, **{"group": group, **options})
        self._best = _files.Best(trainer, self._run, options.get("copies", 0))
        self._first_step = self._step = self._run.step
        # After a lack of memory, such a Trainer begins again where it began, with smaller batches.
        self._retries = trainer.args.auto_find_batch_size
        self._is_closed = self._is_within_step = self._epoch_has_steps = False
        self._loaded_parts = sorted(self._run.parts.loaded)
        # Whether nothing but an evaluation can have stopped the training.
        self._has_evaluated = False
        self._finish: Finish | None = None
        saved, part.loaded = part.loaded, None
        # The folder of a step that ended an epoch, until the next epoch has begun.
        self._between_epochs: str | None = None
        self._had_batches = saved is not None and saved.get("has_batches", False)
        self._left_out = set(part.base.checksums)
        self._of_loader = {key: saved.get(key) for key in _order.LOADING} if saved else {}
        self._exported: dict[str, Any] = {}
        try:
            part.log.has_stream = self._run.session.format_level() >= _log.FORMAT_LEVEL
            if keep_base:
                part.base = _base.Base({})
            elif saved is None:
                part.leave_base_out()
            if saved is not None:
                self._prepare_resume(saved)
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

    def _prepare_resume(self, saved: dict[str, Any]) -> None:
        trainer, progress, layout = self._trainer, _folder.progress_in(saved), saved.get("layout")
        self._run.parts.unload_generators()
        self._best.restore(progress)
        self.folder.write(saved, progress)
        self._exported = progress["stateful_callbacks"]
        if float(progress["epoch"] or 0).is_integer():
            self._between_epochs = self.folder.name
        lacks_files = self._keeps_files and self._part.added.lacks_files_of(self._step)
        self._finish = Finish(
            trainer,
            self._run.name,
            self._step,
            saved.get("stopped_before", 0),
            lacks_files=lacks_files,
        )

        def correct_load(*_: object, **__: object) -> None:
            optimizer, modules = _optimizers.innermost(trainer.optimizer), {"model": trainer.model}
            self._loading.enter_context(_optimizers.loading(optimizer, layout, modules))

        self._wrap("_load_optimizer_and_scheduler", correct_load)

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
        self._loading.close()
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
        self._best_step = state.best_global_step
        self._best.begin_training()
        self._part.added.begin_training(self._run, self._given, keeps=self._keeps_files)
        if self._part.batches:
            self._part.batches.close()
            # With `auto_find_batch_size`, the program has asked for these other batches.
            self._exact = self._exact and not self._retries
        if _skips_data(self._trainer):
            self._part.batches = _order.follow_loader(
                self._trainer, self._of_loader, exact=self._exact
            )
        self._load_parts_again()
        if self._finish and self._finish.skipped_epochs and self.folder.name:
            state.num_train_epochs = self._finish.skipped_epochs
            self._trainer._load_rng_state(self.folder.name)  # noqa: SLF001
        elif step:
            _order.refuse_lost_place(self._trainer, self._run.name, exact=self._exact)

    def before_epoch(self) -> None:
        self._epoch_has_steps = False
        if self._between_epochs and not self._is_closed:
            self._trainer._load_rng_state(self._between_epochs)  # noqa: SLF001
        self._load_parts_again()
        self._save_if_due(has_batches=False)
        self._part.order.before_epoch(self._run.parts, is_within=self._is_within_epoch())

    def before_step(self) -> None:
        self._epoch_has_steps = True
        if self._part.batches:
            self._part.batches.end_replay()
        self._part.order.end_skipping(self._run.name, self._run.parts, self._part.batches)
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

    def before_save(self) -> None:
        self.before_decision(is_evaluation=False)
        if not self._is_closed:
            self._part.added.before_callbacks(self._run)

    def on_save(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        if not self._is_closed:
            self._best.note_checkpoint()
            self._part.added.take_from_checkpoint(self._run)

    def _guard_folder(self, *, will_save: bool) -> None:
        """Stop a replaced job before the Trainer overwrites or rotates its successor's files."""
        if will_save and not (self._is_closed or self._is_paused or self._run.is_server_away):
            # The next save reports an outage.
            with contextlib.suppress(outlive.Unreachable):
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
        if self._is_within_epoch() and self._part.added.allows(state.global_step):
            self._save()

    def on_log(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        # The last event before other callbacks end the training, which a restart repeats.
        # Not the event's `logs`, from which earlier callbacks remove keys.
        if any(map(_log.SUMMARY.issubset, self._trainer.state.log_history[-1:])):
            self._save_last()

    def on_train_end(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        # A subclass of the Trainer may keep its logs from the callbacks.
        self._save_last()
        self.close()
        self._best.refuse_if_lost()

    def close(self) -> None:
        self._is_closed = True
        for method, (original, wrapper) in self._wrapped.items():
            if getattr(self._trainer, method) is wrapper:
                setattr(self._trainer, method, original)
        finish, self._finish = self._finish, None
        if finish is not None:
            finish.remove()
        self._loading.close()
        if self._part.batches:
            self._part.batches.close()
        self._drop_loaded()
        self._run.close()

    def _is_within_epoch(self) -> bool:
        return not float(self._trainer.state.epoch or 0).is_integer()

    def _load_parts_again(self) -> None:
        if self._trainer.state.global_step == self._first_step:
            _load_exported(self._trainer, self._exported, self._given)
            self._run.parts.load_again()

    def _save_if_due(self, *, has_batches: bool) -> None:
        step, added = self._trainer.state.global_step, self._part.added
        if self._is_paused and not self._is_closed:
            self._is_paused = self._run.is_busy()
        if self._is_paused or not added.allows(step):
            return
        try:
            if added.has_files_of(step) or (self._every and not step % self._every):
                self._save(has_batches=has_batches)
            elif not self._every:
                self._offer(has_batches=has_batches)
        except outlive.Unreachable as error:
            # The program cannot catch this and train on, as it can in a loop of its own.
            if self._run.has_lost_rank:
                raise
            self._is_paused = True
            message = (
                f"run {self._run.name} has not saved step {step}, and trains on without saves "
                f"until the server is back: {error}"
            )
            warnings.warn(message, stacklevel=2)

    def _save_last(self) -> None:
        state = self._trainer.state
        is_stopped = self._has_evaluated and self._trainer.control.should_training_stop
        if is_stopped:
            self._part.stopped_before = state.max_steps
        is_finished = is_stopped or state.global_step >= state.max_steps
        if is_finished or self._part.added.allows(state.global_step):
            self._save()

    def _save(self, *, has_batches: bool = False) -> None:
        if (place := self._new_place()) is not None:
            self._prepare_save(has_batches=has_batches)
            self._run.save(place[0])
            self._step, self._best_step = place

    def _offer(self, *, has_batches: bool) -> None:
        """Save if that is due. Of the events between two steps, only the first one counts."""
        if (place := self._new_place()) is None or place == self._offered:
            return
        self._offered = place
        prepare = functools.partial(self._prepare_save, has_batches=has_batches)
        if self._run.save_if_due(place[0], prepare):
            self._step, self._best_step = place

    def _new_place(self) -> tuple[int, int | None] | None:
        """Return the step and the best step, if the run lacks them and can save them now."""
        # An evaluation after an interruption may find a better model, and delete the former best.
        step, best = self._trainer.state.global_step, self._trainer.state.best_global_step
        is_new = step > self._step or best != self._best_step
        # Half a step of accumulated gradients has changed buffers and random numbers.
        return (step, best) if is_new and not (self._is_closed or self._is_within_step) else None

    def _prepare_save(self, *, has_batches: bool) -> None:
        self._trainer.store_flos()
        self._part.has_batches = has_batches
        self._best.store()

    def _drop_loaded(self) -> None:
        self._run.parts.loaded.clear()
        self._exported, self._of_loader = {}, {}
        self.folder.remove()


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
        self._callback.before_save()

    def on_epoch_end(self, *_: Any, **__: Any) -> None:  # noqa: ANN401
        self._callback.before_epoch_ends()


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


def _load_exported(trainer: Any, exported: dict[str, Any], parts: list[object]) -> None:  # noqa: ANN401
    """Give callbacks their saved attributes. Their arguments stay as the program has set them."""
    for kind, states in exported.items():
        callbacks = [it for it in trainer.callback_handler.callbacks if type(it).__name__ == kind]
        listed = states if isinstance(states, list) else [states]
        for callback, state in zip(callbacks, listed, strict=False):
            if not any(callback is part for part in parts):
                for key, value in state.get("attributes", {}).items():
                    setattr(callback, key, copy.deepcopy(value))


def _skips_data(trainer: Any) -> bool:  # noqa: ANN401
    # A subclass may skip nothing, because its sampler knows its own place.
    skip = getattr(trainer, "get_resumed_dataloader", None)
    return not trainer.args.ignore_data_skip and (not skip or _files.is_standard(skip))
