"""Replaces a method of one object, where a framework has no hook."""

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


@contextlib.contextmanager
def replaced(owner: object, method: str, instead: Callable[..., object]) -> Iterator[None]:
    """Let calls of a method go to `instead`, which gets the original as its first argument."""
    attributes = vars(owner)
    own = attributes.get(method)
    attributes[method] = wrapper = functools.partial(instead, getattr(owner, method))
    try:
        yield
    finally:
        # The program may have put its own wrapper around this one.
        if attributes.get(method) is wrapper:
            del attributes[method]
            attributes.update({} if own is None else {method: own})
