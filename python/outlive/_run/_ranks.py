"""The processes that save one run, or publish one model, together."""

from __future__ import annotations

import contextlib
import threading
import warnings
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeVar

import torch.distributed as dist

import outlive

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

_T = TypeVar("_T")

# The longest that a rank waits for one that is silent; NCCL's default. One that has ended is
# noticed immediately.
_PATIENCE = timedelta(minutes=10)
# When a rank says what it waits for. Programs that used files save on rank 0 only.
_EXPLAIN_AFTER_SECONDS = 20.0


def are_several() -> bool:
    """Tell whether this process is one of several ranks."""
    return bool(dist.is_available() and dist.is_initialized() and dist.get_world_size() > 1)


def members_of(group: Any) -> list[int]:  # noqa: ANN401
    """Return the ranks of the world that are in a process group, which may be None or False."""
    return [] if group is None or group is False else list(dist.get_process_group_ranks(group))


class Ranks:
    """Lets all ranks do something, and tells each the outcome of all."""

    def __init__(self, members: Sequence[int] = (), advice: str = "") -> None:
        """Join these ranks of the world, which all call this. `advice` says so to the user."""
        self.rank, self.count = 0, 1
        self.has_lost_one = False
        """Whether a rank has ended or was silent. Unlike an outage, that does not pass."""
        self._group: Any = None
        self._is_world = False
        self._patience = _PATIENCE
        if len(members) <= 1:
            return
        self.rank, self.count = members.index(dist.get_rank()), len(members)
        self._is_world = self.count == dist.get_world_size()
        self._patience = min(_PATIENCE, _timeout_of_job())
        try:
            # A group of its own never mixes with the collectives of the training, and needs no GPU.
            with _explained(advice, self._patience):
                self._group = dist.new_group(
                    list(members),
                    timeout=self._patience,
                    backend="gloo",
                    use_local_synchronization=not self._is_world,
                )
        except RuntimeError as error:
            message = f"not all {self.count} ranks have come ({error}): {advice}"
            raise outlive.Unreachable(message) from error

    def together(self, call: str, act: Callable[[], _T]) -> list[_T]:
        """Return what `act` returns on each rank. If it raises on one, raise on all.

        `call` names what the user has called, and must be the same on all ranks.
        """
        if self.count == 1:
            return [act()]
        try:
            result = act()
        except Exception as error:
            with contextlib.suppress(outlive.Unreachable):
                self._gather((call, None, (type(error).__name__, str(error))))
            raise
        outcomes = self._gather((call, result, None))
        for rank, (called, _, failure) in enumerate(outcomes):
            if failure is not None:
                kind, text = failure
                message = f"rank {rank} has failed with {kind}: {text}"
                raise getattr(outlive.errors, kind, outlive.Error)(message)
            if called != call:
                message = (
                    f"rank {rank} called {called} and rank {self.rank} called {call}: all ranks "
                    "must make the same calls"
                )
                raise outlive.Invalid(message)
        return [result for _, result, _ in outcomes]

    def close(self) -> None:
        """Leave. A rank that waits for this one gets an error."""
        group, self._group = self._group, None
        # torch would give the name of a destroyed subgroup, and its stale addresses, to the next.
        if group is not None and self._is_world and dist.is_initialized():
            # The program may have destroyed all groups already.
            with contextlib.suppress(ValueError):
                dist.destroy_process_group(group)

    def _gather(self, outcome: object) -> list[Any]:
        outcomes: list[Any] = [None] * self.count
        try:
            with _explained("each must make this call too", self._patience):
                dist.all_gather_object(outcomes, outcome, group=self._group)
        except RuntimeError as error:
            self.has_lost_one = True
            message = f"another rank has ended or is silent: start all ranks again ({error})"
        else:
            return outcomes
        # Not chained: the traceback would keep the group's connections open.
        raise outlive.Unreachable(message)


def _timeout_of_job() -> timedelta:
    """Return the timeout that was given to `init_process_group`. Torch has no public way to ask."""
    world: Any = dist.group.WORLD
    with contextlib.suppress(AttributeError, IndexError, RuntimeError):
        timeout: timedelta = world._get_backend(world._device_types[0]).options._timeout  # noqa: SLF001
        return timeout
    return _PATIENCE


@contextlib.contextmanager
def _explained(advice: str, patience: timedelta) -> Iterator[None]:
    """Warn if the block takes long."""
    message = f"outlive waits up to {patience.seconds} s for the other ranks: {advice}"
    timer = threading.Timer(_EXPLAIN_AFTER_SECONDS, warnings.warn, [message])
    timer.daemon = True
    # An interpreter that is exiting starts no thread.
    with contextlib.suppress(RuntimeError):
        timer.start()
    try:
        yield
    finally:
        timer.cancel()
