"""The settings from which a Trainer computes the samples that a step stands for."""

from __future__ import annotations

import json
from collections.abc import Sized
from typing import Any

from torch.utils.data import IterableDataset


def of(trainer: Any) -> dict[str, object]:  # noqa: ANN401
    """Return them by the names that a message shows."""
    args, data = trainer.args, trainer.train_dataset
    found = {
        "train_batch_size": args.train_batch_size,
        "gradient_accumulation_steps": args.gradient_accumulation_steps,
        "dataloader_drop_last": args.dataloader_drop_last,
        "data_seed": args.data_seed,
        "len(train_dataset)": len(data) if isinstance(data, Sized) else None,
    }
    if isinstance(data, IterableDataset):
        found["dataloader_num_workers"] = args.dataloader_num_workers
    return found


def difference(trainer: Any, present: dict[str, object], saved: dict[str, Any]) -> str | None:  # noqa: ANN401
    """Describe how the settings differ from those of a saved step."""
    before = saved.get("settings")
    if before is None:
        # A step of an earlier release has only the size that the Trainer has used.
        size = json.loads(saved["progress"]).get("train_batch_size")
        before = (
            {"train_batch_size": size} if size and not trainer.args.auto_find_batch_size else {}
        )
    changed = [
        f"{key}={value} and goes on with {present[key]}"
        for key, value in before.items()
        if present.get(key, value) != value
    ]
    if not changed:
        return None
    return (
        f"the run was saved with {', and with '.join(changed)}. The Trainer finds its place by "
        "counting steps, so it would repeat or omit samples: keep these settings"
    )
