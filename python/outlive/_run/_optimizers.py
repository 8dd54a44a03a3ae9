"""Gives each weight the optimizer's state that it had, in the dtype that it had.

Torch matches the state by the weights' positions, which differ between processes if they come from
a set. It also rounds all state to the weight's dtype, which ruins float32 master weights. So a
save includes the optimizer's layout: the name and dtype of each of its weights, as JSON.
"""

from __future__ import annotations

import contextlib
import json
from typing import TYPE_CHECKING, Any, NoReturn

import torch

import outlive
from outlive._run._replacing import replaced
from outlive._state import _image

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from contextlib import AbstractContextManager

_NOT_OPTIONS = ("params", "param_names")


class Layout:
    """Describes an optimizer's weights. It remembers the result, since each step needs it."""

    def __init__(self) -> None:
        self._weights: list[tuple[int, torch.dtype]] = []
        self._text = "[]"

    def of(self, optimizer: torch.optim.Optimizer, modules: Mapping[str, object]) -> str:
        """Return the layout. A weight that is in none of the `modules` has no name."""
        weights = [(id(weight), weight.dtype) for weight in _weights(optimizer)]
        if weights != self._weights:
            names = _names(modules)
            self._text = json.dumps([(names.get(at), str(dtype)) for at, dtype in weights])
            self._weights = weights
        return self._text


def innermost(part: object) -> Any:  # noqa: ANN401
    """Return the optimizer within accelerate's wrappers, or within torch's for local SGD."""
    name = "optim" if type(part).__name__ == "PostLocalSGDOptimizer" else "optimizer"
    wrapped = getattr(part, name, None)
    return innermost(wrapped) if isinstance(wrapped, torch.optim.Optimizer) else part


def loading(
    optimizer: torch.optim.Optimizer, layout: str | None, modules: Mapping[str, object]
) -> AbstractContextManager[None]:
    """Correct the optimizer's `load_state_dict` within the block. Early steps have no layout."""

    def load(original: Callable[..., object], state_dict: dict[str, Any], **more: object) -> object:
        state = state_dict
        weights, numbers = _weights(optimizer), _numbers(state)
        saved = json.loads(layout) if layout else [(None, str(it.dtype)) for it in weights]
        if not len(weights) == len(numbers) == len(saved):
            # The optimizer refuses the state, or has a format of its own.
            return original(state, **more)
        sources = _sources([name for name, _ in saved], weights, _names(modules))
        if sources != sorted(sources):
            state = _reordered(optimizer, state, sources)
        # A subclass may take entries out of the state.
        entries = [state["state"].get(numbers[source]) for source in sources]
        entries = [dict(entry) if isinstance(entry, dict) else entry for entry in entries]
        # Newer versions of torch would warn of the rounding that is undone below.
        with getattr(torch.optim, "preserve_state_dtype_on_load", contextlib.nullcontext)(False):  # noqa: FBT003
            result = original(state, **more)
        for weight, source, entry in zip(weights, sources, entries, strict=True):
            if weight in optimizer.state:
                loaded = optimizer.state[weight]
                optimizer.state[weight] = _unrounded(loaded, entry, weight, saved[source][1])
        return result

    return replaced(optimizer, "load_state_dict", load)


def _weights(optimizer: torch.optim.Optimizer) -> list[torch.Tensor]:
    return [weight for group in optimizer.param_groups for weight in group["params"]]


def _names(modules: Mapping[str, object]) -> dict[int, str]:
    """Return the names of weights by their ids. Of several names, the order does not matter."""
    named = [
        (f"{part}.{name}", id(weight))
        for part, module in modules.items()
        if isinstance(module, torch.nn.Module)
        for name, weight in module.named_parameters(remove_duplicate=False)
    ]
    return {weight: name for name, weight in sorted(named, reverse=True)}


def _numbers(state: Any) -> list[int]:  # noqa: ANN401
    """Return the keys of the weights in a state that has torch's format, or else none."""
    if not (isinstance(state, dict) and state.keys() >= {"state", "param_groups"}):
        return []
    numbers = [number for group in state["param_groups"] for number in group.get("params", ())]
    return numbers if all(isinstance(number, int) for number in numbers) else []


def _sources(
    saved: list[str | None], weights: list[torch.Tensor], names: dict[int, str]
) -> list[int]:
    """Return the saved position of each weight. Unnamed and renamed ones keep their order."""
    present = [names.get(id(weight)) for weight in weights]
    if untrained := set(names.values()).intersection(saved).difference(present):
        _refuse(f"was saved with {min(untrained)}, and trains another weight in its place")
    common = set(saved).intersection(present) - {None}
    places = {name: at for at, name in enumerate(saved) if name in common}
    others = (at for at, name in enumerate(saved) if name not in common)
    if present == saved:
        return list(range(len(saved)))
    return [places[name] if name in common else next(others) for name in present]


def _reordered(
    optimizer: torch.optim.Optimizer, state: dict[str, Any], sources: list[int]
) -> dict[str, Any]:
    if isinstance(optimizer, torch.optim.LBFGS):
        _refuse("has one history for all its weights, and was saved with another order of them")
    groups, numbers = state["param_groups"], _numbers(state)
    options = [
        {key: it for key, it in group.items() if key not in _NOT_OPTIONS} for group in groups
    ]
    group_at = [at for at, group in enumerate(groups) for _ in group["params"]]
    for now, then in {(group_at[at], group_at[source]) for at, source in enumerate(sources)}:
        # Schedulers and programs know a group by its position.
        if not _image.is_same(options[now], options[then]):
            _refuse(
                f"has a weight in group {now} that was saved in group {then}, with other options"
            )
    moved = (numbers[source] for source in sources)
    groups = [
        {**own, "params": [next(moved) for _ in group["params"]]}
        for own, group in zip(options, groups, strict=True)
    ]
    return {**state, "param_groups": groups}


def _unrounded(loaded: Any, saved: Any, weight: torch.Tensor, saved_dtype: str) -> Any:  # noqa: ANN401
    """Undo torch's conversion. State that had the weight's dtype follows the weight to another."""
    if torch.is_tensor(loaded) and torch.is_tensor(saved):
        was_converted = loaded.dtype == weight.dtype != saved.dtype and loaded.shape == saved.shape
        is_own = str(saved.dtype) != saved_dtype
        return saved.to(loaded.device) if was_converted and is_own else loaded
    if isinstance(loaded, dict) and isinstance(saved, dict):
        # Torch has its own rule for the count of steps.
        for key in loaded.keys() & saved.keys() - {"step"}:
            loaded[key] = _unrounded(loaded[key], saved[key], weight, saved_dtype)
    elif type(loaded) is type(saved) and type(saved) in (list, tuple) and len(loaded) == len(saved):
        pairs = zip(loaded, saved, strict=True)
        return type(saved)(_unrounded(*pair, weight, saved_dtype) for pair in pairs)
    elif isinstance(loaded, str) and isinstance(saved, str):
        # Torch takes a text for a collection, and garbles it.
        return saved
    return loaded


def _refuse(why: str) -> NoReturn:
    message = (
        f"the optimizer {why}: give it the same weights in the same groups and order at each "
        "start, as by sorting their names"
    )
    raise outlive.Invalid(message)
