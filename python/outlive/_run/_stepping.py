"""Follows the steps of a run's optimizers, through their hooks."""

from __future__ import annotations

import weakref
from typing import TYPE_CHECKING, Any

import torch

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable


class Stepping:
    """It keeps no optimizer alive, so a run that is dropped frees them."""

    def __init__(self) -> None:
        self.before_step: Callable[[], None] | None = None
        """Called once, before the next step of an optimizer."""
        self._hooks: list[Any] = []
        self._followed: weakref.WeakSet[torch.optim.Optimizer] = weakref.WeakSet()
        self._unfinished: set[int] = set()

    @property
    def is_within_step(self) -> bool:
        """Whether an optimizer is in its step, or has left its last one by an exception."""
        return bool(self._unfinished)

    def follow(self, optimizers: Iterable[torch.optim.Optimizer]) -> list[torch.optim.Optimizer]:
        """Follow these optimizers too. Return those that have hooks, as torch's own do."""
        hooked = [it for it in optimizers if hasattr(it, "_optimizer_step_pre_hooks")]
        for optimizer in hooked:
            if optimizer not in self._followed:
                self._followed.add(optimizer)
                # A compiled step must call them each time, and not trace them.
                begin, end = map(torch.compiler.disable, (self._begin, self._end))
                self._hooks.append(optimizer.register_step_pre_hook(begin))
                self._hooks.append(optimizer.register_step_post_hook(end))
        return hooked

    def close(self) -> None:
        """Remove the hooks."""
        self.before_step = None
        while self._hooks:
            self._hooks.pop().remove()

    def _begin(self, optimizer: object, *_: object) -> None:
        while (call := self.before_step) is not None:
            call()
            # A signal handler may have saved again meanwhile.
            if self.before_step is call:
                self.before_step = None
        self._unfinished.add(id(optimizer))

    def _end(self, optimizer: object, *_: object) -> None:
        self._unfinished.discard(id(optimizer))
