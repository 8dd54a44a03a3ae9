"""Keeps signal handlers out of code that they must not interrupt."""

from __future__ import annotations

import signal
import threading
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import FrameType

_SIGNALS = sorted(signal.valid_signals())


@contextmanager
def deferred(*, interrupts: bool) -> Iterator[None]:
    """Run Python's signal handlers after the block, so that they may call what the block uses.

    Unless `interrupts` is set, Ctrl-C still raises `KeyboardInterrupt` in the block.
    """
    if threading.current_thread() is not threading.main_thread():
        # Handlers run only in the main thread.
        yield
        return
    with ExitStack() as arrived, ExitStack() as replaced:
        handlers = {
            int(number): handler
            for number in _SIGNALS
            if callable(handler := signal.getsignal(number))
            and (interrupts or handler is not signal.default_int_handler)
        }

        def postpone(number: int, frame: FrameType | None) -> None:
            arrived.callback(handlers[number], number, frame)

        for number, handler in handlers.items():
            replaced.callback(signal.signal, number, handler)
            signal.signal(number, postpone)
        yield
