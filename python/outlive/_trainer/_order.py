"""Keeps the order of an epoch that a Trainer resumes in its middle.

The Trainer lets the sampler draw the order again, and skips the batches that it has seen. So what
the sampler draws from must be as it was when the epoch began, and not as it was at the saved step.
"""

from __future__ import annotations

import functools
import importlib
import sys
from typing import TYPE_CHECKING, Any

import torch
import transformers
from torch.utils.data import DataLoader, IterableDataset

import outlive
from outlive import _exactness, _versions
from outlive._run import _batches, _parts

if TYPE_CHECKING:
    from outlive._trainer._parts import TrainerParts

LOADING = ("batches", "has_batches", "random")
"""What `follow_loader` needs of a step."""


def refuse_places(parts: dict[str, object]) -> None:
    """Refuse a part that returns to its place in the data, where the Trainer would skip again."""
    for key, part in parts.items():
        is_torchdata = any(kind.__module__.startswith("torchdata.") for kind in type(part).__mro__)
        if is_torchdata or isinstance(part, (DataLoader, IterableDataset)):
            message = (
                f"the Trainer skips the data that it has seen, and the part {key} would skip it a "
                "second time: leave it out, and pass only its generator if it has one"
            )
            raise outlive.Invalid(message)


def follow_loader(
    trainer: Any,  # noqa: ANN401
    saved: dict[str, Any],
    *,
    exact: bool,
) -> _batches.Batches | None:
    """Follow the draws of the Trainer's loader, unless it is of an unknown kind.

    `saved` has the keys `LOADING` of the step that was loaded, if any.
    """
    loader, args = _inner(trainer.callback_handler.train_dataloader), trainer.args
    # The Trainer skips a stream by loading it, so its workers make all their draws again.
    if not _batches.is_plain(loader) or (_batches.is_stream(loader) and loader.num_workers):
        return None
    # Accelerate loads one batch ahead. Of a stream, rank 0 may load the batches of all ranks.
    ranks = args.world_size if _batches.is_stream(loader) else 1
    batches = _batches.Batches(
        saved.get("batches"), ahead=(args.gradient_accumulation_steps + 1) * ranks, exact=exact
    )
    if saved and not saved["has_batches"]:
        batches.next_random = [saved["random"][key] for key in ("cpu", "python", "numpy")]
    batches.follow(loader)
    return batches


@functools.cache
def take_over_skipping() -> None:
    """Let the Trainers of this process leave the skipping of batches to `follow_loader`.

    A Trainer makes another loader that skips, and in transformers 4 no event or method gets it.
    Before accelerate 1.15, that loader would also shuffle as in epoch 0.
    """
    module: Any = importlib.import_module("transformers.trainer")
    original = module.skip_first_batches

    def skip_first_batches(dataloader: Any, num_batches: int = 0) -> object:  # noqa: ANN401
        if batches := _batches.of(_inner(dataloader)):
            batches.go_on_at(num_batches)
            if not _batches.is_stream(dataloader):
                return dataloader
        rest = original(dataloader, num_batches)
        if hasattr(dataloader, "iteration"):
            rest.iteration = dataloader.iteration
        if batches:
            batches.follow(_inner(rest))
        return rest

    module.skip_first_batches = skip_first_batches


def _inner(loader: object) -> Any:  # noqa: ANN401
    """Return torch's loader within accelerate's."""
    return getattr(loader, "base_dataloader", loader)


def refuse_lost_place(trainer: Any, name: str, *, exact: bool) -> None:  # noqa: ANN401
    """Object if a Trainer that resumes cannot go on with the same batches."""
    if why := _why_place_is_lost(trainer):
        message = f"run {name} goes on with other batches than an undisturbed one: {why}"
        _exactness.object_to(message, exact=exact)


def _why_place_is_lost(trainer: Any) -> str | None:  # noqa: ANN401
    epoch, args = trainer.state.epoch or 0, trainer.args
    if epoch % 1 and not _parts.is_in_order(_inner(trainer.callback_handler.train_dataloader)):
        return f"it has a loader {_parts.OUT_OF_ORDER}"
    if trainer.state.num_train_epochs == sys.maxsize:
        why = "the Trainer finds its place in a later epoch only if the dataset has a `__len__`"
        return why if epoch > 1 else None
    loader, per_step = trainer.callback_handler.train_dataloader, args.gradient_accumulation_steps
    if _versions.is_before(transformers, "4.57") and len(loader) % per_step:
        return (
            "before transformers 4.57, the Trainer resumes exactly only if "
            "`gradient_accumulation_steps` divides the number of batches in an epoch"
        )
    return None


class Order:
    """What the sampler began the present epoch with, and the epoch of the loaded step."""

    def __init__(self, *, exact: bool) -> None:
        self._exact = exact
        self._seed: int | None = None
        self._random: dict[str, Any] | None = None
        self._parts: dict[str, object] = {}
        # The random numbers and the generators, before the callbacks began the epoch.
        self._ahead: dict[str, Any] | None = None
        self._saved: dict[str, Any] = {}
        # The parts that were rewound, while the Trainer skips.
        self._rewound: list[str] | None = None

    def state(self) -> dict[str, Any]:
        return {
            "seed": self._seed,
            "epoch_random": self._random,
            "epoch_parts": self._parts,
            "epoch_ahead": self._ahead,
        }

    def load(self, saved: dict[str, Any]) -> None:
        # Runs of earlier versions lack some.
        self._saved = {key: saved[key] for key in self.state() if saved.get(key) is not None}

    def begin_training(self, name: str) -> None:
        """Note the seed that the Trainer has just given to its sampler."""
        self._seed, self._random = torch.initial_seed(), None
        if (before := self._saved.get("seed", self._seed)) != self._seed:
            self._saved.pop("epoch_random", None)
            self._saved.pop("epoch_ahead", None)
            message = (
                f"run {name} was saved with the seed {before} and goes on with {self._seed}, so "
                "this epoch may repeat or omit samples: for the same batches, keep the seed"
            )
            _exactness.object_to(message, exact=self._exact)

    def before_epoch(self, parts: TrainerParts, *, is_within: bool) -> None:
        """Let callbacks that begin the loaded step's epoch again draw as they did."""
        if is_within and self._random is None and (ahead := self._saved.get("epoch_ahead")):
            parts.put(ahead["parts"])
            _parts.set_random(ahead["random"])
        self._ahead = {"random": _parts.get_random(), "parts": parts.copies(parts.generators())}

    def rewind(self, parts: TrainerParts, *, samplers: bool) -> None:
        """Return to the beginning of the loaded step's epoch, unless a later one begins."""
        if self._random is not None:
            return
        keys = parts.generators() + (parts.samplers() if samplers else [])
        states = {key: it for key, it in self._saved.get("epoch_parts", {}).items() if key in keys}
        parts.put(states)
        self._rewound = list(states)
        if "epoch_random" in self._saved:
            # For samplers such as `group_by_length`. The Trainer loads the step's after skipping.
            _parts.set_random(self._saved["epoch_random"])

    def begin_epoch(self, parts: TrainerParts) -> None:
        self._random = _parts.get_random()
        self._parts = parts.copies(parts.generators() + parts.samplers())

    def end_skipping(
        self, name: str, parts: TrainerParts, batches: _batches.Batches | None
    ) -> None:
        """Return to the loaded step. A sampler has got there by the skipping itself."""
        rewound, self._rewound = self._rewound, None
        if rewound is None:
            return
        parts.put({key: parts.loaded[key] for key in parts.generators() if key in rewound})
        if batches and batches.has_compared_order:
            return
        if changed := [key for key in parts.changed_since_load() if key not in rewound]:
            message = (
                f"the parts {changed} of run {name} changed while the Trainer skipped to its step. "
                "If one orders the data, this epoch may repeat or omit samples: in a new run, "
                "pass its generator of random numbers as a part"
            )
            _exactness.object_to(message, exact=self._exact)
