"""Loads a service's snapshots, and tries them where `restore` cannot reach the serving state.

No copy of an object is safe for that: it shares closures, global variables and files with the
original. So a member's trial runs in a confined copy of the whole process. That is not safe for
every library either, so a service has to ask for it.
"""

from __future__ import annotations

import gc
import logging
import pickle
import sys
import traceback
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar, cast

from outlive import _attributes
from outlive._outlive import _confined
from outlive.errors import Forked

if TYPE_CHECKING:
    from collections.abc import Callable

    from outlive.service import Service

_T = TypeVar("_T")
# A trial is given up after this time, and a second for each MiB of its snapshot.
_PATIENCE_S = 10
# A warning has to fit into a member's report.
_MOST_NAMES = 5


class Snapshots:
    """The snapshots of one member's service."""

    def __init__(self, make: Callable[[], Service], first: Service) -> None:
        self._make = make
        asked = getattr(first, "try_snapshots", None)
        self.has_trials = None if asked is None else bool(asked)
        # It never serves. Trials restore into it, because the factory may be slow.
        self._blank = first if asked else None
        self._initial: bytes | None = None
        # Each instance of a typed state is a new one.
        if not hasattr(first, "outlive_retention"):
            with suppress(Exception):
                self._initial = first.snapshot()
        # What the constructor has given the serving object, such as the time of its start.
        self._constants: dict[str, object] = {}
        self.omitted: list[str] = []

    def load(self, snapshot: bytes | None) -> Service:
        """Return a new instance with this state, or with the one before the first request."""
        service = self._make()
        given = _attributes.of(service).items()
        self._constants = {name: it for name, it in given if _attributes.is_constant(it)}
        self.omitted = []
        if snapshot is not None:
            service.restore(snapshot)
        elif self._initial is not None and not _has_snapshot(service, self._initial):
            # A factory may return the same object again, or one whose state is in its class.
            service.restore(self._initial)
        return service

    def try_snapshot(self, service: Service, snapshot: bytes) -> bool | str:
        """Renew `omitted`. Return whether the trial was possible, or how `restore` has failed."""
        result = _in_copy(lambda: self._trial(service, snapshot), snapshot)
        if isinstance(result, list):
            self.omitted = result
            return True
        return result or False

    def omission(self) -> str | None:
        """Return the warning about `omitted`."""
        if not self.omitted:
            return None
        until = "It is lost with a deploy, or when three quarters of the journal are used"
        return f"{describe_omission(self.omitted)}. {until}"

    def rewrite(self, snapshot: bytes) -> bytes | None:
        """Return the snapshot of an instance that has loaded this one."""
        return _in_copy(lambda: self.load(snapshot).snapshot(), snapshot)

    def saves_any(self, service: Service, names: list[str]) -> bool:
        """Tell whether requests have changed one of these attributes, and a snapshot has that."""
        snapshot = service.snapshot()

        def saves() -> bool:
            changed = self._changed(service, names)
            omitted = self._trial(service, snapshot)
            return isinstance(omitted, list) and not changed.issubset(omitted)

        return bool(_in_copy(saves, snapshot))

    def rescue(self, service: Service, names: list[str]) -> bytes | None:
        """Return those of these attributes that requests have changed, as a pickled dict."""
        values = {name: getattr(service, name) for name in self._changed(service, names)}
        try:
            return pickle.dumps(values) if values else None
        except Exception:  # noqa: BLE001
            return pickle.dumps({name: repr(value) for name, value in values.items()})

    def untouched(self, service: Service) -> set[str]:
        """Name the constants that the last instance to be loaded still has from its constructor."""
        return {name for name, it in self._constants.items() if getattr(service, name, None) is it}

    def _changed(self, service: Service, names: list[str]) -> set[str]:
        return set(names).intersection(_attributes.differing(service, self._blank))

    def _trial(self, service: Service, snapshot: bytes) -> list[str] | str:
        given = self.untouched(service)
        try:
            restored = cast("Service", self._blank)
            restored.restore(snapshot)
        except Exception:  # noqa: BLE001
            # The factory may reset global variables, so only the failure of a real load counts.
            try:
                restored = self.load(snapshot)
            except (MemoryError, Forked):
                raise
            except Exception as error:  # noqa: BLE001
                return _located(error)
        return _attributes.differing(service, restored, given)

    @staticmethod
    def describe(error: BaseException) -> str:
        """Say why `load` has failed. The text of a `KeyError` may be the key of a user's map."""
        return _located(error) + ("" if isinstance(error, KeyError) else f": {error}")


def describe_omission(omitted: list[str]) -> str:
    """Say that a snapshot does not bring these attributes back, and what to do."""
    names = ", ".join(f"`{name}`" for name in omitted[:_MOST_NAMES])
    return (
        f"`snapshot` and `restore` lose or change the value of {names}. Correct them, minding "
        "types and numeric keys, or list what need not survive in the service's `transient`"
    )


def _has_snapshot(service: Service, snapshot: bytes) -> bool:
    with suppress(Exception):
        return service.snapshot() == snapshot
    return False


def _located(error: BaseException) -> str:
    """Name an exception and its line in `restore`, without the data that its text may hold."""
    frames = traceback.extract_tb(error.__traceback__)
    theirs = (it for it in frames if Path(__file__).parent not in Path(it.filename).parents)
    places = (f" in {Path(it.filename).name}, line {it.lineno}" for it in theirs)
    return type(error).__name__ + next(places, "")


def _in_copy(work: Callable[[], _T], snapshot: bytes) -> _T | None:
    """Return the result of `work` in a confined copy of this process, or None if it has none."""

    def confined() -> bytes:
        # Otherwise a finalizer or an import could end the copy with a write.
        gc.disable()
        sys.dont_write_bytecode = True
        return pickle.dumps(work())

    result = _confined(confined, _PATIENCE_S + (len(snapshot) >> 20))
    if result is None:
        logging.getLogger("outlive").info(
            "a snapshot could not be tried, as when `restore` writes a file or uses a connection"
        )
        return None
    return cast("_T", pickle.loads(result))  # noqa: S301
