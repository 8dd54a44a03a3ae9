"""Takes a service's snapshots, and refuses those that would not bring its state back."""

from __future__ import annotations

import copy
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from outlive.service import Service

# Requests wait for the check, so a larger snapshot gets one only until it has passed once.
_CHECKED_BYTES = 1 << 20
# How pickle, gzip, zlib, zip, bzip2, xz and zstd begin. Their bytes differ between equal states.
_UNSTABLE = (b"\x80", b"\x1f\x8b", b"x\x9c", b"x\x01", b"x\xda", b"PK", b"BZh", b"\xfd7z", b"(\xb5")


class Snapshots:
    """Restores snapshots into a copy of the initial state, before they replace the journal."""

    def __init__(self, initial: Service) -> None:
        self.are_stable = bool(getattr(initial, "stable_snapshots", True))
        self._has_passed = False
        self._initial: Service | None = None
        # The service's factory may have side effects. A service with a lock or a file is unchecked.
        with suppress(Exception):
            self._initial = copy.deepcopy(initial)

    def take(self, service: Service) -> bytes:
        """Return the snapshot, or raise if it is of no use."""
        snapshot = service.snapshot()
        self.are_stable &= not snapshot.startswith(_UNSTABLE)
        if self._initial is not None and (len(snapshot) <= _CHECKED_BYTES or not self._has_passed):
            self._has_passed = False
            restored = copy.deepcopy(self._initial)
            try:
                restored.restore(snapshot)
            except Exception as error:
                message = f"`restore` fails at the service's own snapshot: {error!r}"
                raise ValueError(message) from error
            _compare_keys(service, restored)
            self._has_passed = True
        return snapshot


def _compare_keys(service: object, restored: object) -> None:
    """Raise if numbers as keys have become strings. Other differences may be intended."""
    due, seen = [(service, restored)], set()
    while due:
        old, new = due.pop()
        if old is new or isinstance(old, str | int | float) or id(old) in seen:
            continue
        seen.add(id(old))
        if isinstance(old, dict) and isinstance(new, dict):
            for key, value in old.items():
                if key in new:
                    due.append((value, new[key]))
                elif isinstance(key, int | float) and str(key) in new:
                    message = "`restore` must convert the keys of a dict back to numbers"
                    raise ValueError(message)
        elif isinstance(old, list | tuple) and isinstance(new, list | tuple):
            due.extend(zip(old, new, strict=False))
        elif hasattr(old, "__dict__") and hasattr(new, "__dict__"):
            due.append((vars(old), vars(new)))
