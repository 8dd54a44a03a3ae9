"""Adds to a Lightning Trainer's checkpoints what it needs to go on as if it had never stopped.

That is each rank's random numbers and place in the data, the layouts of its optimizers, and what
the loop had left to do. They are one tensor of bytes for each rank, which any Trainer can load and
one without Outlive ignores.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import warnings
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import torch
import torch.distributed as dist

from outlive import _exactness
from outlive._checkpoint._tail import Done, Tail
from outlive._run import _batches, _optimizers, _parts, _ranks
from outlive._run._replacing import replaced
from outlive._state import _image

if TYPE_CHECKING:
    from collections.abc import Callable

_KEY = "outlive"
# How long rank 0 waits for the states of the others, before it saves without them.
_PATIENCE = timedelta(seconds=60)
_saves = itertools.count()


class Fit:
    """The hooks of a callback. Between two fits it holds only values, so that it can be pickled."""

    def __init__(self, *, exact: bool) -> None:
        self._exact = exact
        self._tail: Tail | None = None
        self._undo: contextlib.ExitStack | None = None
        self._is_starting = False
        # What the loaded checkpoint has for this rank, until the training goes on.
        self._saved: dict[str, Any] = {}
        self._batches: dict[int, _batches.ShuffledBatches] = {}
        # The loaders' states when the last fit ended; None before the first training.
        self._ended: dict[int, Any] | None = None

    def setup(self, trainer: Any, _module: object, stage: str) -> None:  # noqa: ANN401
        if stage != "fit":
            return
        self._end()
        self._undo, self._is_starting = contextlib.ExitStack(), True
        self._saved, self._ended = {}, None
        self._tail, loop = Tail(trainer, self._undo), trainer.fit_loop
        for owner, method, instead in (
            (trainer.strategy, "load_optimizer_state_dict", self._load_optimizers),
            # Lightning calls this just before it makes the first iterator of new loaders.
            (loop, "_load_combined_loader_states", self._follow_loaders),
            (loop, "on_run_start", self._begin_training),
            (loop.epoch_loop, "reset", self._reset_epoch),
            (loop.epoch_loop, "on_run_start", self._begin_epoch),
        ):
            self._undo.enter_context(replaced(owner, method, functools.partial(instead, trainer)))

    def on_load_checkpoint(self, trainer: Any, _module: object, checkpoint: dict[str, Any]) -> None:  # noqa: ANN401
        # Lightning's tuner also loads checkpoints within a fit.
        if not self._is_starting or _KEY not in checkpoint:
            return
        states = checkpoint[_KEY]
        is_own = len(states) == trainer.world_size and states[trainer.global_rank] is not None
        image = states[trainer.global_rank if is_own else 0]
        self._saved = _image.decode(bytearray(image.cpu().numpy()), own=True)
        if self._tail and "tail" in self._saved:
            self._tail.load(self._saved["tail"])
        for loss in self._saved.get("losses", []):
            _exactness.object_to(f"the checkpoint lacks {loss}", exact=self._exact)
        if not is_own:
            self._saved = {"optimizers": self._saved["optimizers"], "has_other_ranks": True}

    def on_fit_start(self, *_: object) -> None:
        self._is_starting = False

    def on_train_epoch_start(self, *_: object) -> None:
        self._note(Done.OTHER)

    def on_train_batch_start(self, *_: object) -> None:
        self._note(Done.OTHER)

    def on_validation_end(self, trainer: Any, _module: object) -> None:  # noqa: ANN401
        if not trainer.sanity_checking:
            self._note(Done.VALIDATION)

    def on_train_epoch_end(self, trainer: Any, _module: object) -> None:  # noqa: ANN401
        is_complete = trainer.fit_loop.epoch_loop._num_ready_batches_reached()  # noqa: SLF001
        self._note(Done.EPOCH_HOOKS if is_complete else Done.OTHER)

    def on_save_checkpoint(self, trainer: Any, module: object, checkpoint: dict[str, Any]) -> None:  # noqa: ANN401
        if self._ended is None:
            return
        progress = trainer.fit_loop.epoch_loop.batch_progress.current
        state = {
            "random": _parts.get_random(),
            "loaders": self._loader_states(),
            # Lightning repeats a batch that an exception or a signal has interrupted.
            "unfinished": progress.ready - progress.processed,
            "optimizers": [_optimizers.Layout().of(it, {"": module}) for it in trainer.optimizers],
        }
        if self._tail:
            fetcher = trainer.fit_loop._data_fetcher  # noqa: SLF001
            state |= {
                "tail": self._tail.state(),
                "losses": self._tail.losses(),
                "ahead": len(getattr(fetcher, "batches", ())),
                "settings": _settings(trainer),
            }
        images = _gather(b"".join(_image.encode(state)), trainer)
        checkpoint[_KEY] = [
            it and torch.frombuffer(bytearray(it), dtype=torch.uint8) for it in images
        ]

    def on_exception(self, *_: object) -> None:
        self._end()

    def teardown(self, *_: object, **__: object) -> None:
        self._end()

    def _note(self, done: Done) -> None:
        if self._tail:
            self._tail.done = done

    def _end(self) -> None:
        self._tail = None
        if self._batches and self._ended is not None:
            self._ended = self._loader_states()
        self._leave_loaders()
        undo, self._undo, self._is_starting = self._undo, None, False
        if undo is not None:
            undo.close()

    def _leave_loaders(self) -> None:
        while self._batches:
            self._batches.popitem()[1].close()

    def _loader_states(self) -> dict[int, Any]:
        return {at: batches.state() for at, batches in self._batches.items()} or self._ended or {}

    def _load_optimizers(self, trainer: Any, load: Callable[[object], None], saved: object) -> None:  # noqa: ANN401
        modules, layouts = {"": trainer.lightning_module}, self._saved.pop("optimizers", [])
        with contextlib.ExitStack() as loading:
            for optimizer, layout in zip(trainer.optimizers, layouts, strict=False):
                loading.enter_context(_optimizers.loading(optimizer, layout, modules))
            load(saved)

    def _follow_loaders(self, trainer: Any, load_states: Callable[[], None]) -> None:  # noqa: ANN401
        load_states()
        self._leave_loaders()
        saved = self._saved.get("loaders", {})
        for at, loader in enumerate(trainer.fit_loop._combined_loader.flattened):  # noqa: SLF001
            if _batches.is_plain(loader) and not _batches.of(loader):
                batches = _batches.ShuffledBatches(saved.get(at), loader, exact=self._exact)
                self._batches[at] = batches
                # An undisturbed run makes its iterators after the hooks that begin the epoch.
                batches.is_held, batches.is_training = at in saved, lambda: trainer.training
                batches.follow(loader)

    def _begin_training(self, trainer: Any, begin: Callable[[], None]) -> None:  # noqa: ANN401
        begin()
        self._ended, loop = {}, trainer.fit_loop
        epochs = loop.epoch_progress.total
        if getattr(loop, "restarted_mid_epoch", False) and epochs.processed == epochs.started:
            # After a checkpoint at an epoch's last batch, Lightning would neither announce nor
            # count the next epoch, and a later resume would repeat that one.
            loop.reset_restart_stage()
        if "random" in self._saved:
            _parts.set_random(self._saved["random"])

    def _reset_epoch(self, trainer: Any, reset: Callable[[], None]) -> None:  # noqa: ANN401
        if len(self._saved.get("loaders", ())) < len(trainer.fit_loop._combined_loader.flattened):  # noqa: SLF001
            reset()
            return
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "You're resuming from a checkpoint that ended before")
            reset()

    def _begin_epoch(self, trainer: Any, begin: Callable[[object], None], fetcher: object) -> None:  # noqa: ANN401
        begin(fetcher)
        progress = trainer.fit_loop.epoch_loop.batch_progress
        done = progress.current.ready
        if done and "random" in self._saved:
            # Some versions have called the hooks that begin an epoch again.
            _parts.set_random(self._saved.pop("random"))
        is_within = done and not progress.is_last_batch
        if is_within and self._saved and (why := _why_place_is_lost(trainer, self._saved)):
            message = f"the checkpoint is within an epoch, which cannot go on as it was: {why}"
            _exactness.object_to(message, exact=self._exact)
        # Otherwise only the end of the saved epoch is left.
        if not done or (is_within and done < trainer.num_training_batches):
            saved, self._saved = self._saved, {}
            self._release_loaders(fetcher, saved if done else {})
        if self._tail:
            self._tail.finish_batch(fetcher)

    def _release_loaders(self, fetcher: Any, saved: dict[str, Any]) -> None:  # noqa: ANN401
        """Start the loaders that have waited, at their places if `saved` has those."""
        held = [batches for batches in self._batches.values() if batches.is_held]
        for at, state in saved.get("loaders", {}).items():
            if at in self._batches:
                unused = saved["unfinished"] + saved.get("ahead", 0)
                self._batches[at].go_on_at(max(state["count"] - unused, 0))
        if not held or fetcher.length is not None:
            for batches in held:
                batches.release()
            return
        for batches in held:
            batches.is_held = False
        # The saved job had fetched its next batch already, with the draws of that moment.
        with _parts.same_random() if saved.get("ahead") else contextlib.nullcontext():
            iter(fetcher)
        for batches in held:
            batches.end_replay()


def _settings(trainer: Any) -> dict[str, object]:  # noqa: ANN401
    loaders = getattr(trainer.fit_loop._combined_loader, "flattened", [])  # noqa: SLF001
    streams = [it for it in loaders if _batches.is_plain(it) and _batches.is_stream(it)]
    return {
        "num_training_batches": trainer.num_training_batches,
        "num_workers": [it.num_workers for it in streams],
    }


def _why_place_is_lost(trainer: Any, saved: dict[str, Any]) -> str | None:  # noqa: ANN401
    if saved.get("has_other_ranks"):
        return (
            f"it has no place in the data for rank {trainer.global_rank} of {trainer.world_size}, "
            "so resume with as many ranks as have saved it"
        )
    present = _settings(trainer)
    for key, value in saved.get("settings", {}).items():
        if present[key] != value:
            return f"it was saved with {key}={value} and goes on with {present[key]}"
    for at, loader in enumerate(trainer.fit_loop._combined_loader.flattened):  # noqa: SLF001
        if not _parts.is_in_order(loader):
            return f"it has a loader {_parts.OUT_OF_ORDER}"
        if hasattr(loader, "state_dict") and saved.get("ahead"):
            return (
                "Lightning has saved the loader's state after it fetched the next batch, which is "
                "then omitted: give the dataset a `__len__`, or use torch's plain `DataLoader`"
            )
        if not hasattr(loader, "state_dict") and at not in saved["loaders"]:
            return (
                f"it has no place of its {type(loader).__name__}, which would begin again: use "
                "torch's plain `DataLoader`, or a loader with a `state_dict`"
            )
    return None


def _gather(own: bytes, trainer: Any) -> list[bytes | None]:  # noqa: ANN401
    """Give rank 0 the states of all ranks, through the job's store.

    A collective would hang, or mix with the training's, if only some ranks save after an error.
    """
    rank, count = trainer.global_rank, trainer.world_size
    found: list[bytes | None] = [own, *[None] * (count - 1)]
    if count == 1 or not dist.is_initialized():
        return found
    store = _ranks.store_of(range(count), f"lightning/{next(_saves)}")
    with contextlib.suppress(RuntimeError):
        if rank:
            store.set(str(rank), own)
            return found
        others = [str(other) for other in range(1, count)]
        if not trainer.interrupted:
            store.wait(others, _PATIENCE)
        for other in filter(lambda key: store.check([key]), others):
            found[int(other)] = bytes(store.get(other))
            # A store in a file cannot delete.
            with contextlib.suppress(RuntimeError):
                store.delete_key(other)
    return found
