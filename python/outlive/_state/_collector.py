"""Pauses Python's collector of cycles while a state is taken apart or put together.

That makes several small objects for each tensor, and no cycles. The collector would walk through
all objects of the process again and again, which doubles the time for a state of many tensors.
"""

from __future__ import annotations

import contextlib
import gc
import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

_is_paused = False


@contextlib.contextmanager
def paused() -> Iterator[None]:
    """Pause it in a block or a function, unless it is paused already."""
    global _is_paused  # noqa: PLW0603
    if not gc.isenabled():
        yield
        return
    try:
        _is_paused = True
        gc.disable()
        yield
    finally:
        _resume()


def _resume() -> None:
    global _is_paused  # noqa: PLW0603
    if _is_paused:
        _is_paused = False
        gc.enable()


# The thread that would end the pause does not exist in the child.
os.register_at_fork(after_in_child=_resume)
