"""Adds the weights to an export as `save_pretrained` writes them.

Some models, such as ViT and mixtures of experts, have other names and shapes in files than in
memory. A Trainer resumes only from those in memory, and `from_pretrained` expects the others. One
folder serves both: the first prefers `pytorch_model.bin` to shards, and the second prefers shards.
"""

from __future__ import annotations

import json
import tempfile
from pathlib import Path
from typing import Any

import torch
import transformers
from safetensors.torch import load_file


def add_shards(weights: dict[str, Any], folder: Path) -> None:
    """Write the shards, unless they equal `weights`. The folder has the model's configuration."""
    with tempfile.TemporaryDirectory(dir=folder) as scratch:
        _build(weights, folder).save_pretrained(scratch)
        shards = {file: load_file(file) for file in sorted(Path(scratch).glob("*.safetensors"))}
        written = {key: value for shard in shards.values() for key, value in shard.items()}
        if all(key in weights and value.equal(weights[key]) for key, value in written.items()):
            return
        places: dict[str, str] = {}
        for number, (file, shard) in enumerate(shards.items(), 1):
            name = f"model-{number:05}-of-{len(shards):05}.safetensors"
            file.rename(folder / name)
            places |= dict.fromkeys(shard, name)
    size = sum(value.nbytes for value in written.values())
    index = {"metadata": {"total_size": size}, "weight_map": places}
    (folder / "model.safetensors.index.json").write_text(json.dumps(index), encoding="utf-8")


def _build(weights: dict[str, Any], folder: Path) -> Any:  # noqa: ANN401
    config = json.loads((folder / "config.json").read_bytes())
    kind = getattr(transformers, config["architectures"][0])
    with torch.random.fork_rng(devices=[]), torch.device("meta"):
        model = kind(kind.config_class.from_pretrained(folder))
    model.load_state_dict(weights, assign=True)
    return model
