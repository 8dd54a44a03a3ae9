"""Adds to a Lightning Trainer's checkpoints what it needs to go on as if it had never stopped.

That is each rank's random numbers and place in the data, and the layouts of its optimizers. They
are one tensor of bytes for each rank, which any Trainer can load and one without Outlive ignores.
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

    def __init__(self) -> None:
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
        loop = trainer.fit_loop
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
        if not is_own:
            self._saved = {"optimizers": self._saved["optimizers"]}
            message = (
                f"the checkpoint has neither random numbers nor a place in the data for rank "
                f"{trainer.global_rank} of {trainer.world_size}, so an unfinished epoch repeats "
                "samples: resume with as many ranks as have saved it"
            )
            warnings.warn(message, stacklevel=2)

    def on_fit_start(self, *_: object) -> None:
        self._is_starting = False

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
        images = _gather(b"".join(_image.encode(state)), trainer)
        checkpoint[_KEY] = [
            it and torch.frombuffer(bytearray(it), dtype=torch.uint8) for it in images
        ]

    def on_exception(self, *_: object) -> None:
        self._end()

    def teardown(self, *_: object, **__: object) -> None:
        self._end()

    def _end(self) -> None:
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
            if _batches.is_plain(loader) and not (
                _batches.is_stream(loader) or _batches.of(loader)
            ):
                self._batches[at] = batches = _batches.ShuffledBatches(saved.get(at), loader)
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
        if done and (done >= trainer.num_training_batches or progress.is_last_batch):
            # Only the end of the saved epoch is left.
            return
        saved, self._saved = self._saved, {}
        if done and "random" in saved:
            # Some versions have called the hooks that begin an epoch again.
            _parts.set_random(saved["random"])
        for at, batches in self._batches.items():
            if done and at in saved.get("loaders", {}):
                batches.go_on_at(max(saved["loaders"][at]["count"] - saved["unfinished"], 0))
            batches.release()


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
