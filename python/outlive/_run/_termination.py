"""Lets a training save the step that it is in before SIGTERM ends its process.

A handler of the program is called at once, as without this module. If there is none, the process
ends by the signal as soon as each watching run has saved, or has let the grace period pass.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import threading
import time
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import FrameType

# Kubernetes and Slurm kill a process 30 s after the signal, which leaves 10 s for the save.
_GRACE_SECONDS = 20.0

_watches: set[Watch] = set()
_is_fatal = False


class Watch:
    """One run's interest in the signal."""

    def __init__(self) -> None:
        self.has_arrived = False
        """Whether the signal has come since the last save for it."""
        self.is_saving = False

    def renew(self) -> None:
        """Watch from now on, also if the program has installed another handler meanwhile."""
        if threading.current_thread() is not threading.main_thread():
            return
        _watches.add(self)
        present = signal.getsignal(signal.SIGTERM)
        # A signal that is ignored, or handled outside of Python, stays so.
        if not isinstance(present, _Handler) and (callable(present) or present == signal.SIG_DFL):
            signal.signal(signal.SIGTERM, _Handler(present))

    @contextlib.contextmanager
    def saving(self) -> Iterator[None]:
        """Save in the block. The process may end after it."""
        self.is_saving = True
        try:
            yield
        finally:
            self.is_saving = self.has_arrived = False
            _end_if_all_saved()

    def close(self) -> None:
        """Stop watching. The process ends if it has only waited for this run."""
        _watches.discard(self)
        _end_if_all_saved()
        if not _watches and threading.current_thread() is threading.main_thread():
            _uninstall()


class _Handler:
    def __init__(self, previous: Any) -> None:  # noqa: ANN401
        self.previous = previous

    def __call__(self, number: int, frame: FrameType | None) -> None:
        global _is_fatal  # noqa: PLW0603
        for watch in list(_watches):
            watch.has_arrived = True
        if callable(self.previous):
            self.previous(number, frame)
        # A later handler of the program may call this one, and then decides itself when to end.
        elif signal.getsignal(signal.SIGTERM) is self and not _is_fatal:
            _is_fatal = True
            _end_if_all_saved()
            try:
                threading.Thread(target=_end_after_grace, name="outlive-term", daemon=True).start()
            except RuntimeError:
                _end()


def _end_if_all_saved() -> None:
    if _is_fatal and not any(watch.has_arrived for watch in list(_watches)):
        _end()


def _end_after_grace() -> None:
    time.sleep(_GRACE_SECONDS)
    # A save that has begun ends the process itself.
    for watch in list(_watches):
        watch.has_arrived = watch.is_saving
    _end_if_all_saved()


def _end() -> None:
    # Python lets only the main thread restore the default action.
    ctypes.CDLL(None).signal(signal.SIGTERM, None)
    os.kill(os.getpid(), signal.SIGTERM)
    # The first process of a container is immune to the default action.
    os._exit(128 + signal.SIGTERM)


def _uninstall() -> None:
    if isinstance(present := signal.getsignal(signal.SIGTERM), _Handler):
        signal.signal(signal.SIGTERM, present.previous)


def _forget_in_child() -> None:
    global _is_fatal  # noqa: PLW0603
    _is_fatal = False
    _watches.clear()
    _uninstall()


os.register_at_fork(after_in_child=_forget_in_child)
