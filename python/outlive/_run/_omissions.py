"""Finds what a training depends on, and none of its run's parts keeps."""

from __future__ import annotations

import contextlib
import gc
from typing import TYPE_CHECKING, Any

from torch.optim.lr_scheduler import LRScheduler, ReduceLROnPlateau

from outlive._run._replacing import replaced

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator

    import torch

LOST_SCHEDULER = (
    "does not keep the scheduler of its optimizer, which would begin anew after a restart: make it "
    "before the run, and pass it as a part, as in `scheduler=scheduler`"
)


def lost_weights(
    optimizers: Iterable[torch.optim.Optimizer], modules: Iterable[torch.nn.Module]
) -> str | None:
    """Describe the weights that an optimizer trains and none of the modules has."""
    held = {
        id(tensor)
        for module in modules
        for tensor in (*module.parameters(recurse=False), *module.buffers(recurse=False))
    }
    groups = (group for optimizer in optimizers for group in optimizer.param_groups)
    weights = (weight for group in groups for weight in group["params"])
    if not (lost := [it for it in weights if it.requires_grad and id(it) not in held]):
        return None
    return (
        f"does not keep {len(lost)} of the weights that its optimizer trains, such as one of the "
        f"shape {tuple(lost[0].size())}: pass their module, or a `ParameterList` of them, as a part"
    )


def other_schedulers(optimizers: Collection[object], parts: Iterable[object]) -> list[Any]:
    """Return the optimizers' schedulers that are neither parts nor within such a scheduler."""
    kept = {id(it) for part in parts for it in _with_inner(part)}

    def find() -> list[Any]:
        # An optimizer does not know its schedulers. They hold it directly, or in a dict.
        near = gc.get_referrers(*optimizers)
        dicts = [it for it in near if type(it) is dict and "optimizer" in it]
        holders = near + (gc.get_referrers(*dicts) if dicts else [])
        return [it for it in holders if is_scheduler(it) and id(it) not in kept]

    if not (optimizers and find()):
        return []
    # One that the program has dropped must not count until the collector happens to come.
    gc.collect()
    found = find()
    inner = {id(it) for outer in found for it in _with_inner(outer) if it is not outer}
    return [it for it in found if id(it) not in inner]


def is_scheduler(value: object) -> bool:
    """Tell whether this is one of torch's schedulers."""
    return issubclass(type(value), (LRScheduler, ReduceLROnPlateau))


@contextlib.contextmanager
def unloaded(schedulers: list[Any]) -> Iterator[list[Any]]:
    """After the block, the list has those that it has neither loaded nor moved to another step."""
    left: list[Any] = []
    steps = {id(it): getattr(it, "last_epoch", None) for it in schedulers}

    def load(original: Callable[..., object], *arguments: object, **options: object) -> object:
        steps.pop(id(getattr(original, "__self__", None)), None)
        return original(*arguments, **options)

    with contextlib.ExitStack() as watching:
        for scheduler in schedulers:
            watching.enter_context(replaced(scheduler, "load_state_dict", load))
        yield left
    left += [
        it
        for it in schedulers
        if id(it) in steps and steps[id(it)] == getattr(it, "last_epoch", None)
    ]


def _with_inner(part: object) -> Iterator[object]:
    yield part
    for inner in getattr(part, "_schedulers", ()) if is_scheduler(part) else ():
        yield from _with_inner(inner)
