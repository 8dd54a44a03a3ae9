"""Calls a function when this process ends normally, and lets a lost commit fail the process."""

from __future__ import annotations

import atexit
import contextlib
import ctypes
import multiprocessing
import multiprocessing.util
import os
import sys
import threading
import traceback
from typing import TYPE_CHECKING

from outlive._outlive import _finish_commits

if TYPE_CHECKING:
    from collections.abc import Callable

# By process, since a forked child inherits the parent's.
_due: dict[int, list[Callable[[], object]]] = {}
_failed: dict[int, dict[str, str]] = {}
# Below the priorities of multiprocessing's own finalizers, which flush its queues.
_LAST = -1000


def register(call: Callable[[], object]) -> None:
    """As `atexit.register`, also in a child of `multiprocessing`, which may skip `atexit`."""
    atexit.register(call)
    if multiprocessing.parent_process() is None:
        return
    if os.getpid() not in _due:
        _due[os.getpid()] = []
        multiprocessing.util.Finalize(None, _end_child, exitpriority=0)
        multiprocessing.util.Finalize(None, _fail_child, exitpriority=_LAST)
    _due[os.getpid()].append(call)


def unregister(call: Callable[[], object]) -> None:
    """Undo `register`."""
    atexit.unregister(call)
    if call in (due := _due.get(os.getpid(), [])):
        due.remove(call)


def expect_commits() -> None:
    """Let a child of `multiprocessing` wait for its commits too. Each new owner calls this."""
    is_child = multiprocessing.parent_process() is not None
    if is_child and _finish_commits not in _due.get(os.getpid(), []):
        register(_finish_commits)


def fail(name: str, why: str) -> None:
    """Let this process end with the code 1, since a commit to this region has failed."""
    _failed.setdefault(os.getpid(), {})[name] = why


def forgive(name: str) -> None:
    """Undo `fail`: a new run goes on from what was saved."""
    _failed.get(os.getpid(), {}).pop(name, None)


def _report_failures() -> bool:
    failures = _failed.pop(os.getpid(), {})
    with contextlib.suppress(Exception):
        sys.stderr.writelines(f"outlive: {why}\n" for why in failures.values())
    return bool(failures)


# Registered with the package's import, so it is called after the handlers that use the package.
@atexit.register
def _fail_process() -> None:
    _finish_commits()
    if _report_failures():
        # Python's handlers cannot change the code, and `os._exit` would lose what open files have
        # buffered. Those of C are called when Python has ended, the last one first.
        libc = ctypes.CDLL(None)
        libc["__cxa_atexit"](libc["_exit"], ctypes.c_void_p(1), None)
        libc["__cxa_atexit"](libc["fflush"], None, None)


def _fail_child() -> None:
    # A forked child is about to call `os._exit`, which skips the handlers of C too.
    if not _other_threads() and _report_failures():
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(Exception):
                stream.flush()
        os._exit(1)


def _end_after_threads() -> None:
    _call_all()
    if _failed.get(os.getpid()):
        threading.main_thread().join()
        _fail_child()


def _end_child() -> None:
    if _other_threads():
        # They may still save. The child waits for them later, and for this one too.
        threading.Thread(target=_end_after_threads, name="outlive-exit", daemon=False).start()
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
