"""The adapters of a PEFT model: which weights are not theirs, and the files that PEFT opens.

PEFT needs the model to select and rename an adapter's weights, and an export has none. So each step
holds the result. Its tensors share their memory with the model's, and are stored only once.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import save_file

from outlive._run import _parts
from outlive._state import _memory

# For these, transformers puts a new head with random weights on a pretrained backbone.
_TASKS_WITH_HEAD = ("SEQ_CLS", "TOKEN_CLS", "QUESTION_ANS")


class Adapters:
    """The adapters of a Trainer's model, if the Trainer's own checkpoints hold only those."""

    def __init__(self, trainer: Any) -> None:  # noqa: ANN401
        self._trainer = trainer
        # Whether each adapter includes the embeddings. PEFT may ask the hub to decide that.
        self._has_embeddings: dict[str, bool] = {}
        # For each adapter: the model's layout, and the model's key for each of the adapter's keys.
        self._known: dict[str, tuple[object, dict[str, str]]] = {}

    def state(self, weights: dict[str, Any]) -> dict[str, Any]:
        """Return what `write` needs, by the adapters' names. `weights` are all of the model's."""
        model = self._model
        if not (_is_wrapper(model) or getattr(model, "_hf_peft_config_loaded", False)):
            return {}
        main = "default" if _is_wrapper(model) else model.active_adapters()[0]
        return {
            name: {
                "folder": "" if name == main else name,
                "weights": self._own_weights(name, weights),
                "config": _config(model, name),
                "has_embeddings": self._has_embeddings[name],
            }
            for name in model.peft_config
        }

    def load(self, saved: dict[str, Any]) -> None:
        """Keep the embeddings in an adapter that had them, even if the hub is away now."""
        self._has_embeddings |= {name: True for name, it in saved.items() if it["has_embeddings"]}
        self._known.clear()

    def base_keys(self) -> list[str]:
        """Return the keys of the frozen weights that a restart loads with the base model."""
        weights = self._trainer.model.state_dict()
        adapters = self.state(weights).values()
        if not adapters:
            return []
        own = [weight for adapter in adapters for weight in adapter["weights"].values()]
        kept = {_memory.identity(weight.detach()) for weight in own + _new_weights(self._model)}
        frozen = _frozen_names(self._trainer.model)
        return [
            key
            for key, weight in weights.items()
            # bitsandbytes puts the scales of a quantized weight below its name.
            if key in frozen or key.partition(".weight.")[0] + ".weight" in frozen
            if torch.is_tensor(weight) and not weight.is_meta
            if _memory.identity(weight) not in kept
        ]

    @property
    def _model(self) -> Any:  # noqa: ANN401
        """The model without the wrapper of `torch.compile`."""
        return getattr(self._trainer.model, "_orig_mod", self._trainer.model)

    def _own_weights(self, name: str, weights: dict[str, Any]) -> dict[str, Any]:
        """Repeat PEFT's last selection if possible: making one can take as long as a step."""
        layout = (_config(self._model, name), list(weights))
        known_layout, keys = self._known.get(name, (None, {}))
        if layout == known_layout:
            return {own: weights[key].detach() for own, key in keys.items()}
        selected = self._ask_peft(name)
        places = {_memory.identity(weight): key for key, weight in weights.items()}
        # Some kinds of adapters, such as prompts, are computed from the model's weights.
        if all(_memory.identity(weight) in places for weight in selected.values()):
            keys = {own: places[_memory.identity(weight)] for own, weight in selected.items()}
            self._known[name] = layout, keys
        return selected

    def _ask_peft(self, name: str) -> dict[str, Any]:
        def select(*, embeddings: bool | str) -> Any:  # noqa: ANN401
            # This runs the encoder of a prompt, which may have dropout.
            with torch.no_grad(), _parts.same_random():
                return sys.modules["peft"].get_peft_model_state_dict(
                    self._model, adapter_name=name, save_embedding_layers=embeddings
                )

        if name not in self._has_embeddings:
            added = select(embeddings="auto").keys() - select(embeddings=False).keys()
            self._has_embeddings[name] = bool(added)
        prefix = "" if _is_wrapper(self._model) else "base_model.model."
        weights = select(embeddings=self._has_embeddings[name])
        return {prefix + key: weight.detach() for key, weight in weights.items()}


def write(saved: dict[str, Any], folder: Path) -> None:
    """Write the adapters as `save_pretrained` does."""
    for adapter in saved.values():
        place = folder / Path(adapter["folder"]).name
        place.mkdir(exist_ok=True)
        # Safetensors refuses tensors that share memory.
        weights = {key: weight.contiguous().clone() for key, weight in adapter["weights"].items()}
        save_file(weights, place / "adapter_model.safetensors", metadata={"format": "pt"})
        (place / "adapter_config.json").write_text(adapter["config"], encoding="utf-8")


def _is_wrapper(model: object) -> bool:
    """Tell a `PeftModel` from a model of transformers, which gets adapters with `add_adapter`."""
    return isinstance(model, getattr(sys.modules.get("peft"), "PeftModel", ()))


def _unwrapped(model: Any) -> Any:  # noqa: ANN401
    return model.get_base_model() if _is_wrapper(model) else model


def _config(model: Any, name: str) -> str:  # noqa: ANN401
    """Return an adapter's configuration with what `save_pretrained` adds to it."""
    config, base = model.peft_config[name].to_dict(), _unwrapped(model)
    config["inference_mode"] = True
    if config["base_model_name_or_path"] is None:
        config["base_model_name_or_path"] = getattr(base, "name_or_path", None) or None
    if config["task_type"] is None:
        config["auto_mapping"] = {
            "base_model_class": type(base).__name__,
            "parent_library": type(base).__module__,
        }
    # The names of modules are in sets.
    return json.dumps(config, indent=2, default=sorted)


def _frozen_names(model: torch.nn.Module) -> set[str]:
    weights = model.named_parameters(remove_duplicate=False)
    names = {name for name, weight in weights if not weight.requires_grad}
    # GPTQ and AWQ keep weights in buffers. Other buffers, such as running means, may change.
    for prefix, module in model.named_modules():
        if hasattr(module, "qweight"):
            names.update(name for name, _ in module.named_buffers(prefix, recurse=False))
    return names


def _new_weights(model: Any) -> list[torch.Tensor]:  # noqa: ANN401
    """Return the weights that may be frozen and yet random, so that each start has others."""
    # PEFT trains a copy of each of the `modules_to_save`, and freezes the original.
    named = model.named_parameters(remove_duplicate=False)
    found = [weight for name, weight in named if ".original_module." in name]
    if any(config.task_type in _TASKS_WITH_HEAD for config in model.peft_config.values()):
        whole = _unwrapped(model)
        backbone = set(getattr(whole, "base_model", whole).parameters())
        found += [weight for weight in whole.parameters() if weight not in backbone]
    return found
