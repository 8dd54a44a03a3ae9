"""The processes that save one run, or publish one model, together."""

from __future__ import annotations

import collections
import contextlib
import functools
import operator
import pickle
import threading
import warnings
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeVar

import torch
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
# How many groups this process has made with each set of ranks. That tells their addresses apart.
_groups: collections.Counter[str] = collections.Counter()


def are_several() -> bool:
    """Tell whether this process is one of several ranks."""
    return bool(dist.is_available() and dist.is_initialized() and dist.get_world_size() > 1)


def members_of(group: Any) -> list[int]:  # noqa: ANN401
    """Return the ranks of the world that are in a process group, which may be None or False."""
    return [] if group is None or group is False else list(dist.get_process_group_ranks(group))


def patience() -> timedelta:
    """Return how long a rank waits for another."""
    return min(_PATIENCE, _timeout_of_job())


def store_of(members: Sequence[int], topic: object) -> Any:  # noqa: ANN401
    """Return a part of the job's store that only these ranks use, for one purpose."""
    c10d: Any = dist.distributed_c10d
    prefix = f"outlive/{','.join(map(str, members))}/{topic}"
    return c10d.PrefixStore(prefix, c10d._get_default_store())  # noqa: SLF001


class Ranks:
    """Lets all ranks do something, and tells each the outcome of all."""

    def __init__(self, members: Sequence[int] = (), advice: str = "") -> None:
        """Join these ranks of the world, which all call this. `advice` says so to the user."""
        self.rank, self.count = 0, 1
        self.has_lost_one = False
        """Whether a rank has ended or was silent. Unlike an outage, that does not pass."""
        self._group: Any = None
        # The collective that is under way, and the tensors that it fills.
        self._votes: tuple[Any, list[torch.Tensor]] | None = None
        self._patience = _PATIENCE
        if len(members) <= 1:
            return
        self.rank, self.count = members.index(dist.get_rank()), len(members)
        self._patience = patience()
        try:
            with explained(advice, self._patience):
                self._group = _own_group(members, self.rank, self._patience)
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

    def vote(self, flags: int) -> None:
        """Send flags to all ranks, without waiting for them."""
        # Negative, so that a rank which is in another call does not take it for a size.
        self._votes = self._begin_gather(torch.tensor([~int(flags)], device="cpu"))

    def count_votes(self) -> int | None:
        """Return the flags that any rank has set in its last vote, the first time."""
        votes, self._votes = self._votes, None
        if votes is None:
            return None
        found = self._await(lambda: [~int(it) for it in _end_gather(*votes)], votes[0])
        _refuse_negative(found)
        return functools.reduce(operator.or_, found)

    def close(self) -> None:
        """Leave. A rank that waits for this one gets an error."""
        self._group = self._votes = None

    def _gather(self, outcome: object) -> list[Any]:
        outcomes = self._await(lambda: self._gather_bytes(pickle.dumps(outcome)))
        # They come from ranks of this job, as in torch's own `all_gather_object`.
        return [pickle.loads(outcome) for outcome in outcomes]  # noqa: S301

    def _await(self, wait: Callable[[], _T], work: Any = None) -> _T:  # noqa: ANN401
        # The explanation needs a thread, which is too slow for each step.
        is_done = work is not None and work.is_completed()
        advice = "each must make this call too"
        try:
            with contextlib.nullcontext() if is_done else explained(advice, self._patience):
                return wait()
        except RuntimeError as error:
            self.has_lost_one = True
            message = f"another rank has ended or is silent: start all ranks again ({error})"
        # Not chained: the traceback would keep the group's connections open.
        raise outlive.Unreachable(message)

    def _gather_bytes(self, own: bytes) -> list[bytes]:
        def gather(tensor: torch.Tensor) -> list[torch.Tensor]:
            return _end_gather(*self._begin_gather(tensor))

        sizes = [int(size) for size in gather(torch.tensor([len(own)], device="cpu"))]
        _refuse_negative(sizes)
        padded = torch.frombuffer(bytearray(own.ljust(max(sizes))), dtype=torch.uint8)
        return [bytes(it[:size].tolist()) for it, size in zip(gather(padded), sizes, strict=True)]

    def _begin_gather(self, tensor: torch.Tensor) -> tuple[Any, list[torch.Tensor]]:
        gathered = [torch.empty_like(tensor) for _ in range(self.count)]
        return self._group.allgather([gathered], [tensor]), gathered


def _end_gather(work: Any, gathered: list[torch.Tensor]) -> list[torch.Tensor]:  # noqa: ANN401
    work.wait()
    return gathered


def _refuse_negative(numbers: list[int]) -> None:
    if min(numbers) < 0:
        message = "only some ranks called maybe_save: all ranks must make the same calls"
        raise outlive.Invalid(message)


def _own_group(members: Sequence[int], rank: int, patience: timedelta) -> object:
    """Make a group that never mixes with the collectives of the training, and needs no GPU.

    Not with `new_group`, which names groups by a count that must be equal in the whole world: after
    a group of some ranks, the program's next one would never meet.
    """
    name = ",".join(map(str, members))
    _groups[name] += 1
    c10d: Any = dist.distributed_c10d
    return c10d.ProcessGroupGloo(store_of(members, _groups[name]), rank, len(members), patience)


def _timeout_of_job() -> timedelta:
    """Return the timeout that was given to `init_process_group`. Torch has no public way to ask."""
    world: Any = dist.group.WORLD
    with contextlib.suppress(AttributeError, IndexError, RuntimeError):
        timeout: timedelta = world._get_backend(world._device_types[0]).options._timeout  # noqa: SLF001
        return timeout
    return _PATIENCE


@contextlib.contextmanager
def explained(advice: str, patience: timedelta) -> Iterator[None]:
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
