"""What a step holds of a Trainer, and whether a saved one fits it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import outlive
from outlive import _exactness
from outlive._run import _optimizers
from outlive._trainer import _base, _files, _folder, _log, _order, _settings
from outlive._trainer._adapters import Adapters

if TYPE_CHECKING:
    import torch

    from outlive._run._batches import Batches


class Trained:
    """The part of the run: all that a checkpoint of the Trainer holds."""

    def __init__(self, trainer: Any, *, exact: bool = True) -> None:  # noqa: ANN401
        self._trainer, self._exact = trainer, exact
        self._settings = _settings.of(trainer)
        self.order = _order.Order(exact=exact)
        self.adapters = Adapters(trainer)
        self.base = _base.Base({})
        self.log = _log.Log()
        self.added = _files.Added(trainer)
        self.batches: Batches | None = None
        self._layout = _optimizers.Layout()
        # The optimizer is made for these. A callback may freeze some later.
        self._trained_first = _trained_names(trainer.model)
        self.loaded: dict[str, Any] | None = None
        self.stopped_before = 0
        """The number of steps that was planned, if an evaluation has stopped the run early."""
        self.has_batches = False
        """Whether the batches of the next step have been fetched."""

    @property
    def model(self) -> Any:  # noqa: ANN401
        return self._trainer.model

    def state_dict(self) -> dict[str, Any]:
        contents, trained = _folder.contents(self._trainer, self.log), _trained_names(self.model)
        optimizer = self._trainer.optimizer
        adapters = self.adapters.state(contents["model"])
        self.base.remove_from(contents["model"], set(trained))
        return {
            **contents,
            "adapters": adapters,
            "base": self.base.checksums,
            "trained": trained,
            "settings": self._settings,
            "trained_first": self._trained_first,
            "stopped_before": self.stopped_before,
            "has_batches": self.has_batches,
            "batches": self.batches and self.batches.state(),
            "layout": optimizer and self._layout.of(optimizer, {"model": self.model}),
            **self.order.state(),
            **self.added.state(),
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
        if difference := _settings.difference(self._trainer, self._settings, state_dict):
            _exactness.object_to(difference, exact=self._exact)
        # A run that takes over from a living job loads twice.
        if self.base.checksums != checksums:
            self.base = _base.Base(weights, checksums)
        self.base.require(checksums)
        self.adapters.load(state_dict.get("adapters", {}))
        self.loaded, self._trained_first = state_dict, first
        self.order.load(state_dict)
        self.added.load(state_dict)

    def leave_base_out(self) -> None:
        """Choose the weights that a new run does not save."""
        if keys := self.adapters.base_keys():
            self.base = _base.Base(self._trainer.model.state_dict(), keys)


def _trained_names(model: torch.nn.Module) -> list[str]:
    return [name for name, weight in model.named_parameters() if weight.requires_grad]


def _shapes(state: dict[str, Any]) -> set[tuple[str, tuple[int, ...]]]:
    return {(key, tuple(getattr(value, "shape", ()))) for key, value in state.items()}
