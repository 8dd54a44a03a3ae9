"""Calls a function when this process ends normally."""

from __future__ import annotations

import atexit
import multiprocessing
import multiprocessing.util
import os
import threading
import traceback
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

# By process, since a forked child inherits the parent's.
_due: dict[int, list[Callable[[], object]]] = {}


def register(call: Callable[[], object]) -> None:
    """As `atexit.register`, also in a child of `multiprocessing`, which may skip `atexit`."""
    atexit.register(call)
    if multiprocessing.parent_process() is None:
        return
    if os.getpid() not in _due:
        _due[os.getpid()] = []
        multiprocessing.util.Finalize(None, _end_child, exitpriority=0)
    _due[os.getpid()].append(call)


def unregister(call: Callable[[], object]) -> None:
    """Undo `register`."""
    atexit.unregister(call)
    if call in (due := _due.get(os.getpid(), [])):
        due.remove(call)


def _end_child() -> None:
    if _other_threads():
        # They may still save. The child waits for them later, and for this one too.
        threading.Thread(target=_call_all, name="outlive-exit", daemon=False).start()
    else:
        _call_all()


def _call_all() -> None:
    while threads := _other_threads():
        threads[0].join()
    due = _due[os.getpid()]
    while due:
        try:
            due.pop()()
        except Exception:  # noqa: BLE001
            traceback.print_exc()


def _other_threads() -> list[threading.Thread]:
    own = (threading.current_thread(), threading.main_thread())
    return [at for at in threading.enumerate() if at.is_alive() and not (at.daemon or at in own)]
