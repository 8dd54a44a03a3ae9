"""Chooses the device for each tensor of a step that is loaded: the one that it was saved from."""

from __future__ import annotations

import collections
import math
from typing import TYPE_CHECKING

import torch

from outlive._state._memory import SMALL_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterable

    from outlive._state._image import Contents

# A load leaves this share of a GPU's free memory to the parts that take its tensors.
_RESERVE = 0.2


def choose(
    found: Contents,
    *,
    weights: Iterable[torch.Tensor],
    moving: tuple[str, ...],
    on_host: tuple[str, ...],
) -> dict[str, torch.device]:
    """Return the devices of the entries that do not go to the host.

    `weights` are those of this job. The names of entries begin with one of `moving` if their part
    moves them to its device itself, and with one of `on_host` if it wants them there.
    """
    saved = {name: torch.device(it) for it, names in found.devices.items() for name in names}
    trained = {device for name, device in saved.items() if name.startswith(moving + on_host)}
    successors = (
        _successors(trained, {it.device for it in weights if not it.is_meta}) if saved else {}
    )
    chosen = {
        name: successor
        for name, device in saved.items()
        if not name.startswith(on_host)
        and (successor := successors.get(device, device)).type != "cpu"
        and _exists(successor)
    }
    sizes = {name: math.prod(it.shape) * it.dtype.itemsize for name, it in found.entries.items()}
    needed = collections.Counter[torch.device]()
    for name, device in chosen.items():
        needed[device] += sizes[name]
    full = {device for device, size in needed.items() if not _has_room(device, size)}
    return {
        name: device
        for name, device in chosen.items()
        if not (device in full and name.startswith(moving) and sizes[name] >= SMALL_BYTES)
    }


def _successors(
    saved: set[torch.device], now: set[torch.device]
) -> dict[torch.device, torch.device]:
    """Follow the weights, which this job may have on other GPUs, or all on one device."""
    present = sorted((it for it in now if it.type != "cpu"), key=str) or list(now)
    if len(present) == 1:
        return dict.fromkeys(saved, present[0])
    is_alike = len(present) == len(saved)
    return dict(zip(sorted(saved, key=str), present, strict=True)) if is_alike else {}


def _exists(device: torch.device) -> bool:
    runtime = getattr(torch, device.type, None)
    return hasattr(runtime, "device_count") and (device.index or 0) < runtime.device_count()  # type: ignore[union-attr]


def _has_room(device: torch.device, size: int) -> bool:
    if device.type != "cuda":
        return False
    cached = torch.cuda.memory_reserved(device) - torch.cuda.memory_allocated(device)
    free: int = torch.cuda.mem_get_info(device)[0] + cached
    return size <= free * (1 - _RESERVE)
