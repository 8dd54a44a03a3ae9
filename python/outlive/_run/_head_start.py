"""Lets rank 0 begin a new run before it knows whether the other ranks will make it too.

Rank 0 saves by itself, and counts its calls of `save` and `settle` in the job's store. The first
other rank that comes freezes that count. Each late rank makes as many calls by itself, in its own
region, and all ranks meet at the next call. So every step gets the state of every rank.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

import torch.distributed as dist

from outlive._run import _ranks

if TYPE_CHECKING:
    from collections.abc import Sequence

_CALLS, _OPEN = "calls", "open"
# Follows the count once it is frozen.
_FROZEN = b"!"


class HeadStart:
    """One rank's view of the calls that the ranks of a run make apart."""

    def __init__(self, store: Any, members: Sequence[int]) -> None:  # noqa: ANN401
        """`store` is a part of the job's store that only this run uses."""
        self.rank, self.count = members.index(dist.get_rank()), len(members)
        self._store, self._members = store, members
        self._calls = 0
        self._meets_after: int | None = None

    def begin(self, *, is_open: bool) -> None:
        """Tell the late ranks whether they can join. The rank that went ahead calls this."""
        # A rank cannot join without the store, and the run does not need it otherwise.
        with contextlib.suppress(RuntimeError):
            self._store.set(_CALLS, "0")
            self._store.set(_OPEN, str(int(is_open)))

    def join(self, *, may_repeat: bool) -> bool:
        """Join as a late rank, if the run is new. Calls that rank 0 has made need `may_repeat`."""
        self._store.wait([_OPEN], _ranks.patience())
        if not int(self._store.get(_OPEN)):
            return False
        calls = b"0"
        while not calls.endswith(_FROZEN):
            if int(calls) and not may_repeat:
                return False
            calls = bytes(self._store.compare_set(_CALLS, calls, calls + _FROZEN))
        self._meets_after = int(calls.removesuffix(_FROZEN))
        return True

    def count_call(self) -> _ranks.Ranks | None:
        """Return the ranks if they make this call together, and all later ones."""
        if self._meets_after is None:
            with contextlib.suppress(RuntimeError):
                calls = self._store.compare_set(_CALLS, str(self._calls), str(self._calls + 1))
                if bytes(calls).endswith(_FROZEN):
                    self._meets_after = self._calls
        if self._calls == self._meets_after:
            return _ranks.Ranks(self._members, "each must make the run, and this call too")
        self._calls += 1
        return None
