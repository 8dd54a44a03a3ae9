"""Runs a run's calls of the server beside the training, one piece of work at a time."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

# How long a signal handler waits while the work is awaited.
_SLICE_SECONDS = 0.05


class Background:
    """The work keeps its own outcome, and raises nothing."""

    def __init__(self) -> None:
        self.ended: float | None = 0.0
        """When the last work has ended, by `time.perf_counter`; None while it runs."""
        self._thread: threading.Thread | None = None
        # Not an `Event`: a signal handler that waits too could find its inner lock taken.
        self._running = threading.Lock()

    @property
    def is_current(self) -> bool:
        """Whether the caller is the work."""
        return self._thread is threading.current_thread()

    def start(self, work: Callable[[], None]) -> None:
        """Begin the work. The one before it must have ended."""
        self._running = running = threading.Lock()
        running.acquire()
        self._thread = threading.Thread(target=self._run, args=(work, running), name="outlive-run")
        self.ended = None
        try:
            self._thread.start()
        except RuntimeError:
            # The interpreter is exiting, or has no thread left.
            self._thread = threading.current_thread()
            self._run(work, running)

    def wait(self) -> None:
        """Return when no work runs, or at once within the work."""
        while self.ended is None and not self.is_current:
            if (running := self._running).acquire(timeout=_SLICE_SECONDS):
                running.release()

    def _run(self, work: Callable[[], None], running: threading.Lock) -> None:
        try:
            work()
        finally:
            self._thread, self.ended = None, time.perf_counter()
            running.release()
