"""Finds NaN and infinities in a state, which show that a training has diverged."""

from __future__ import annotations

import cmath
from typing import Any

import numpy as np
import torch

from outlive._state import _filling, _shards
from outlive._steps import MINOR, NAN

# The types in which torch can look for NaN on every device.
_FLOATS = (torch.float16, torch.bfloat16, torch.float32, torch.float64)


def not_finite(state: Any, path: str = "", within: tuple[int, ...] = ()) -> set[str]:  # noqa: ANN401
    """Return a name for each place with NaN or an infinity. `_steps.judge` weighs them."""
    if id(state) in within:
        return set()
    mark, within = MINOR, (*within, id(state))
    numbers: list[Any]
    if isinstance(state, torch.Tensor):
        numbers = _extremes(state)
        if numbers and state.numel() > 1:
            mark = ""
    elif isinstance(state, (float, complex)):
        numbers = [state]
    elif isinstance(state, (np.ndarray, np.generic)):
        array = np.asarray(state)
        if array.dtype.hasobject or array.dtype.names:
            return not_finite(array.tolist(), path, within)
        numbers = list(np.unique(array[~np.isfinite(array)])) if array.dtype.kind in "fc" else []
    else:
        members = _filling.members(state).items()
        return {at for key, item in members for at in not_finite(item, f"{path}/{key}", within)}
    if any(map(cmath.isnan, numbers)):
        return {mark + NAN + path}
    return {mark + path} if any(map(cmath.isinf, numbers)) else set()


def _extremes(tensor: torch.Tensor) -> list[float]:
    """Return the least and the greatest number. They are NaN if any is, and need no memory."""
    if torch.nn.parameter.is_lazy(tensor) or tensor.is_nested or tensor.is_meta or tensor.is_mkldnn:
        return []
    tensor = _shards.local(tensor)
    if hasattr(tensor, "__tensor_flatten__"):
        # Such a wrapper, as of quantized weights, may support few operations.
        names, _ = tensor.__tensor_flatten__()
        return [number for name in names for number in _extremes(getattr(tensor, name))]
    if tensor.layout != torch.strided:
        tensor = tensor._values() if tensor.is_sparse else tensor.values()  # noqa: SLF001
    if tensor.is_complex():
        tensor = torch.view_as_real(tensor.resolve_conj())
    elif str(tensor.dtype).startswith("torch.float8"):
        # Torch cannot compare these.
        tensor = tensor.bfloat16()
    if tensor.dtype not in _FLOATS or not tensor.numel():
        return []
    return [float(tensor.amin()), float(tensor.amax())]
