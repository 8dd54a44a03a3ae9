"""Checkpoints of several ranks, for `torch.distributed.checkpoint`.

    writer = outlive.dcp.Writer("run-17")  # on every rank, before anything is loaded
    if outlive.dcp.exists("run-17"):
        dcp.load(state, storage_reader=outlive.dcp.Reader("run-17"))
    dcp.save(state, storage_writer=writer.at(step))

Each rank saves into a region of its own. One more region, which has the checkpoint's name, says
which of their snapshots belong together. It changes when all ranks have saved, so a reader gets the
same step from each rank, whatever dies when.
"""

from __future__ import annotations

import dataclasses
import functools
import io
import itertools
import math
import operator
import os
import threading
import warnings
import weakref
from collections import defaultdict, deque
from typing import TYPE_CHECKING, Any, Self, TypeVar

import torch
import torch.distributed as dist
from torch.distributed.checkpoint.metadata import TensorStorageMetadata
from torch.distributed.checkpoint.planner import LoadItemType
from torch.distributed.checkpoint.storage import StorageReader, StorageWriter, WriteResult
from torch.futures import Future

import outlive
from outlive import _exactness, _room
from outlive._checkpoint import _claim, _group, _metadata, _shelf
from outlive._checkpoint._metadata import Place
from outlive._closing import Closing
from outlive._state import _filling, _numbers
from outlive._state._image import Stored
from outlive._state._staging import Staging

if TYPE_CHECKING:
    from collections.abc import Iterator

    from torch.distributed.checkpoint.metadata import Metadata
    from torch.distributed.checkpoint.planner import (
        LoadPlan,
        LoadPlanner,
        ReadItem,
        SavePlan,
        SavePlanner,
    )

    from outlive._checkpoint._manifest import Manifest, Shard

_T = TypeVar("_T")
# Torch tells a writer nothing of a failed save, whose thread ends a moment after its future.
_THREAD_END_SECONDS = 2
# Numbers the calls of `Writer.at`: the threads of overlapping saves may begin in another order.
_turns = itertools.count(1)
# For each name, the thread of the save that this process has yet to commit, whatever its writer.
_uncommitted: weakref.WeakValueDictionary[str, threading.Thread] = weakref.WeakValueDictionary()


def exists(name: str, *, session: outlive.Session | None = None) -> bool:
    """Tell whether there is a complete checkpoint of this name. An outage raises an error.

    If there is none, a `Writer` of this process stops an earlier job, as after a load. The same
    holds for `steps`.
    """
    return bool(steps(name, session=session))


def steps(name: str, *, session: outlive.Session | None = None) -> list[int]:
    """Return the steps that a `Reader` can load, in the order in which they were saved."""
    last = _look_for(session or outlive.connect(), name, take=_this_rank() == 0)
    return [kept.step for kept in last.kept] if last else []


def delete(name: str, *, session: outlive.Session | None = None) -> None:
    """Delete a checkpoint with all its steps and ranks, if there is one.

    While a writer is open, this raises `outlive.Owned`.
    """
    _group.delete(session or outlive.connect(), name)


class _Checkpoint:
    """What reader and writer have in common."""

    def __init__(self, name: str, session: outlive.Session | None) -> None:
        self.name = name
        self.session = session or outlive.connect()

    def reset(self, checkpoint_id: str | os.PathLike[str] | None = None) -> None:
        """Go on with another checkpoint, if one is named."""
        if checkpoint_id is not None:
            self.name = str(checkpoint_id)

    @classmethod
    def validate_checkpoint_id(cls, checkpoint_id: str | os.PathLike[str]) -> bool:
        """Tell whether this may be the name of a checkpoint."""
        return "/" not in str(checkpoint_id)


class _Saving:
    """What a writer shares with those that `Writer.at` returns."""

    def __init__(self, *, is_copy: bool = False) -> None:
        self.steps: _group.Steps | None = None
        self.staging = Staging()
        self.lock = threading.RLock()
        # The thread of the save that began last.
        self.thread = 0
        self.turn = 0
        # The thread of a save that this rank has yet to commit.
        self.committer: threading.Thread | None = None
        # A closed writer gives up its regions after each save. Nobody would close a pickled one.
        self.is_closed = is_copy

    def __getstate__(self) -> dict[str, Any]:
        return {"steps": self.steps}

    def __setstate__(self, state: dict[str, Any]) -> None:
        _Saving.__init__(self, is_copy=True)
        self.steps = state["steps"]


class Writer(_Checkpoint, Closing, StorageWriter):
    """Writes checkpoints for `dcp.save` and `dcp.async_save`, in a thread or in a process.

    The name belongs to the job that opened it last. If an earlier job is alive, it is stopped when
    this one has loaded the checkpoint, learns from `exists` that there is none, or saves. Its saves
    then fail with `outlive.Fenced`. A writer that is made only after the load stops no job that has
    saved meanwhile, and fails itself.

    Wait for each `async_save` before the next: a new save gives up one that is still under way.
    """

    def __init__(  # noqa: PLR0913
        self,
        name: str,
        *,
        session: outlive.Session | None = None,
        copies: int = 0,
        keep: int | None = None,
        older: int | None = None,
        take_over: bool = False,
    ) -> None:
        """Write checkpoints of this name, on so many units as `copies` says.

        The last `keep` steps stay, and so many `older` ones, further apart. Each is 2 for a
        new checkpoint, and otherwise stays as it was. `take_over` replaces the checkpoint even if
        another job has written it since this process loaded or wrote it.

        Without `older`, a unit that is short of room keeps fewer older steps, with a warning.
        """
        super().__init__(name, session)
        self._options = (copies, keep, older, take_over)
        self._step: int | None = None
        # The number and the thread of the call of `at`, until its save begins.
        self._turn: tuple[int, int] | None = None
        self._rank = _this_rank()
        self._saving = _Saving()
        # Without a name, each save brings a `checkpoint_id`.
        if name:
            claim = self._steps().claim
            if self._rank == 0:
                claim.reserve()

    def at(self, step: int) -> Self:
        """Return this writer for a save of `step`. Otherwise a save has the last step plus 1."""
        writer = object.__new__(type(self))
        turn = (next(_turns), threading.get_ident())
        writer.__dict__.update(self.__dict__, _step=operator.index(step), _turn=turn)
        return writer

    def set_up_storage_writer(
        self,
        is_coordinator: bool,  # noqa: FBT001
        *_arguments: object,
        # By this name, torch sees that it may pass them.
        **kwargs: Any,  # noqa: ANN401
    ) -> None:
        """Prepare a save."""
        if not kwargs.get("use_collectives", True):
            message = "without collectives, nobody knows when all ranks have saved"
            raise ValueError(message)
        self._rank = kwargs.get("rank", _this_rank())
        with self._saving.lock:
            self._take_turn()
            self._saving.thread = threading.get_ident()
            claim = self._steps().claim
            if is_coordinator:
                claim.own()
                self._saving.committer = threading.current_thread()
                _warn_if_overtaking(self.name)

    def prepare_local_plan(self, plan: SavePlan) -> SavePlan:
        """Tell the coordinator which rank's plan this is."""
        return dataclasses.replace(plan, storage_data=self._rank)

    def prepare_global_plan(self, plans: list[SavePlan]) -> list[SavePlan]:
        """Tell the ranks whose they are. A planner may cache this, so it is the same each time."""
        ranked = (plan for plan in plans if plan.items and isinstance(plan.storage_data, int))
        self._steps().share_room({plan.storage_data: _tensor_bytes(plan) for plan in ranked})
        process = _claim.process_of(self._steps().claim.job)
        return [dataclasses.replace(plan, storage_data=process) for plan in plans]

    def write_data(self, plan: SavePlan, planner: SavePlanner) -> Future[list[WriteResult]]:
        """Save what this rank has. Each item is copied before the next one is resolved."""
        if not plan.items:
            return _done([])
        kinds: list[tuple[str | None, tuple[int, ...] | None]] = []
        with self._saving.lock:
            self._check_is_latest()
            is_due = self._steps().is_milestone_due(self._step)
            not_finite: set[str] | None = set() if is_due else None
            items = _resolve(plan, planner, kinds, not_finite)
            parts = self._saving.staging.stage_items(items).parts()
            shard, slots = self._steps().save(self._rank, parts, plan.storage_data)
            if self._saving.is_closed:
                self._steps().release_shards()
        lengths = [memoryview(part).nbytes for part in parts]
        begins = itertools.accumulate(lengths[:-1], initial=0)
        return _done(
            [
                WriteResult(
                    item.index, length, (Place(shard, begin, length, *kind), not_finite, slots)
                )
                for item, begin, length, kind in zip(
                    plan.items, begins, lengths, kinds, strict=True
                )
            ]
        )

    def finish(self, metadata: Metadata, results: list[list[WriteResult]]) -> None:
        """Make the snapshots of all ranks count, together."""
        metadata.storage_data = {
            result.index: result.storage_data[0] for of_rank in results for result in of_rank
        }
        found = [of_rank[0].storage_data[1] for of_rank in results if of_rank]
        not_finite = None if None in found else set().union(*found)
        slots = min((of_rank[0].storage_data[2] for of_rank in results if of_rank), default=None)
        shards = {place.shard for place in metadata.storage_data.values()}
        with self._saving.lock:
            self._check_is_latest()
            self._saving.committer = None
            _uncommitted.pop(self.name, None)
            self._steps().commit(
                self._step, sorted(shards), _metadata.encode(metadata), not_finite, slots
            )
            if self._saving.is_closed:
                self._release()

    def close(self) -> None:
        """Let others write the checkpoint, after the commit of an `async_save` that is under way.

        Only the future of that save tells when and how it ends.
        """
        self._saving.is_closed = True
        if thread := self._other_committer():
            thread.join(_THREAD_END_SECONDS)
        with self._saving.lock:
            if self._other_committer() is None:
                self._release()
            elif self._saving.steps is not None:
                self._saving.steps.release_shards()
            self._saving.staging.close()

    def _other_committer(self) -> threading.Thread | None:
        thread = self._saving.committer
        is_other = thread is not threading.current_thread()
        return thread if thread and is_other and thread.is_alive() else None

    def _release(self) -> None:
        if self._saving.steps is not None:
            self._saving.steps.release_shards()
            self._saving.steps.claim.release()

    def _steps(self) -> _group.Steps:
        """Return the steps of the present name, which `reset` may have changed."""
        present = self._saving.steps
        if present is None or present.claim.name != self.name:
            self._release()
            copies, keep, older, take_over = self._options
            claim = _claim.Claim(
                self.session,
                self.name,
                _group.last_job,
                copies=copies,
                take_over=take_over,
                job=present.claim.job if present else None,
            )
            present = self._saving.steps = _group.Steps(claim, keep, older)
        return present

    def _take_turn(self) -> None:
        if self._turn is not None:
            (turn, caller), self._turn = self._turn, None
            if turn < self._saving.turn and caller != threading.get_ident():
                raise self._overtaken()
            self._saving.turn = turn

    def _check_is_latest(self) -> None:
        if self._saving.thread != threading.get_ident():
            raise self._overtaken()

    def _overtaken(self) -> outlive.Invalid:
        message = f"a later save of {self.name} has begun: wait for each save before the next"
        return outlive.Invalid(message)


class Reader(_Checkpoint, StorageReader):
    """Reads a complete checkpoint for `dcp.load`, with any number of ranks.

    If a running job replaces the step meanwhile, the load ends with `outlive.NotFound`: load again.
    """

    def __init__(
        self,
        name: str,
        *,
        session: outlive.Session | None = None,
        step: int | None = None,
        exact: bool = True,
    ) -> None:
        """Read the checkpoint of this name: the step that was saved last, or one of `steps`.

        Torch loads only what the given state already has, and a new optimizer has no moments. So a
        load with an optimizer fails if it would leave out saved values below any of its keys. With
        `exact=False` it only warns.
        """
        super().__init__(name, session)
        self._step, self._exact = step, exact
        self._metadata: Metadata | None = None
        self._last_job = ""
        self._sequence = 0
        self._is_coordinator = False

    def read_metadata(self, *_arguments: object, **_options: object) -> Metadata:
        """Return what the checkpoint contains."""
        self._sequence = _shelf.last_sequence(self.session, self.name)
        manifest = _look_for(self.session, self.name, take=False)
        if manifest is None:
            message = f"there is no complete checkpoint {self.name}"
            raise outlive.NotFound(message)
        self._last_job = manifest.job
        if self._step is not None:
            find = functools.partial(
                _group.manifest_of, name=self.name, last=manifest, step=self._step
            )
            manifest = _room.read(self.session, self.name, find)
        return _metadata.decode(manifest.metadata)

    def set_up_storage_reader(
        self,
        metadata: Metadata,
        is_coordinator: bool,  # noqa: FBT001
        *_arguments: object,
        **_options: object,
    ) -> None:
        """Prepare a load."""
        self._metadata = metadata
        # A rank that loads by itself is the coordinator of that load, and not of its job.
        self._is_coordinator = is_coordinator and _this_rank() == 0

    def prepare_local_plan(self, plan: LoadPlan) -> LoadPlan:
        """Tell the coordinator which commit this rank has found."""
        assert self._metadata is not None  # noqa: S101
        plan.storage_data = min(
            (at.shard for at in self._metadata.storage_data.values()), default=None
        )
        return plan

    def prepare_global_plan(self, plans: list[LoadPlan]) -> list[LoadPlan]:
        """Check that all ranks load the same step. Each has read the manifest by itself."""
        if len({plan.storage_data for plan in plans}) > 1:
            message = f"checkpoint {self.name} was replaced while the ranks opened it: load again"
            raise outlive.NotFound(message)
        assert self._metadata is not None  # noqa: S101
        if left_out := _left_out_of_resume(self._metadata, plans):
            message = (
                f"this load of {self.name} would leave out {len(left_out)} saved values, such as "
                f"{left_out[0]}, since the given state has no place for them: take an optimizer's "
                "state from `torch.distributed.checkpoint.state_dict.get_state_dict`"
            )
            _exactness.object_to(message, exact=self._exact)
        return plans

    def read_data(self, plan: LoadPlan, planner: LoadPlanner) -> Future[None]:
        """Load what this rank needs, and little else."""
        assert self._metadata is not None  # noqa: S101
        of_shards: dict[Shard, deque[ReadItem]] = defaultdict(deque)
        for item in plan.items:
            of_shards[self._metadata.storage_data[item.storage_index].shard].append(item)
        # One reader at a time: ranks times shards are more connections than a unit allows.
        for shard, items in of_shards.items():
            load = functools.partial(self._read_items, shard, items, planner)
            _room.read(self.session, shard.region, load)
        _claim.loaded(
            self.session, self.name, self._last_job, self._sequence, take=self._is_coordinator
        )
        return _done(None)

    def _read_items(
        self, shard: Shard, items: deque[ReadItem], planner: LoadPlanner, reader: outlive.Reader
    ) -> None:
        """Load items and remove them, so that another attempt goes on with the rest."""
        assert self._metadata is not None  # noqa: S101
        sequence = _group.sequence_of(reader, shard)
        while items:
            item = items[0]
            place: Place = self._metadata.storage_data[item.storage_index]
            if item.type == LoadItemType.BYTE_IO:
                data = _filling.read(reader, sequence, place.begin, place.length)
                planner.load_bytes(items.popleft(), io.BytesIO(data))
                continue
            target, rows = planner.resolve_tensor(item).detach(), self._rows(item, place)
            if tuple(item.lengths) != target.shape:
                message = (
                    f"{item.storage_index.fqn} has the shape {tuple(target.shape)}, and "
                    f"{tuple(item.lengths)} is to be loaded"
                )
                raise outlive.Invalid(message)
            if rows.shape == target.shape:
                _filling.fill(reader, sequence, [(rows, target)])
            else:
                part = _filling.read_tensor(reader, sequence, rows)
                for at in range(1, part.dim()):
                    part = part.narrow(at, item.storage_offsets[at], item.lengths[at])
                target.copy_(part)
            planner.commit_tensor(items.popleft(), target)

    def _rows(self, item: ReadItem, place: Place) -> Stored:
        """Return the rows that an item needs of the chunk that was saved at this place."""
        assert self._metadata is not None  # noqa: S101
        if place.dtype is None or place.shape is None:
            saved = self._metadata.state_dict_metadata[item.storage_index.fqn]
            assert isinstance(saved, TensorStorageMetadata)  # noqa: S101
            offset, dtype = item.storage_index.offset, saved.properties.dtype
            sizes = next(tuple(at.sizes) for at in saved.chunks if offset in (None, at.offsets))
        else:
            dtype, sizes = _metadata.dtype_of(place.dtype), place.shape
        ends = list(map(operator.add, item.storage_offsets, item.lengths))
        is_within = len(ends) == len(sizes) and all(map(operator.le, ends, sizes))
        if not is_within or math.prod(sizes) * dtype.itemsize != place.length:
            message = f"the planner saved {item.storage_index.fqn} otherwise than it had planned"
            raise outlive.Invalid(message)
        if not sizes:
            return Stored(place.begin, dtype, ())
        skipped = item.storage_offsets[0] * math.prod(sizes[1:]) * dtype.itemsize
        return Stored(place.begin + skipped, dtype, (item.lengths[0], *sizes[1:]))


def _left_out_of_resume(metadata: Metadata, plans: list[LoadPlan]) -> list[str]:
    """Return what no rank asks for below the loaded keys, if an optimizer is among them."""
    paths = metadata.planner_data if isinstance(metadata.planner_data, dict) else {}
    asked = {item.storage_index.fqn for plan in plans for item in plan.items}
    # Any other load may select what it needs, such as the weights for an evaluation.
    if not any("param_groups" in paths.get(name, ()) for name in asked):
        return []
    keys = {paths[name][0] for name in asked if name in paths}
    return [
        name
        for name, saved in metadata.state_dict_metadata.items()
        if name not in asked and name in paths and paths[name][0] in keys
        # No rank reads a tensor without elements.
        if not isinstance(saved, TensorStorageMetadata) or saved.size.numel()
    ]


def _warn_if_overtaking(name: str) -> None:
    # The earlier save's error is only in its future, which such a program may never read.
    earlier, _uncommitted[name] = _uncommitted.get(name), threading.current_thread()
    if earlier and earlier is not threading.current_thread() and earlier.is_alive():
        message = (
            f"a save of {name} is given up, since the next one has begun. If that repeats, nothing "
            "is kept: wait for the future of each `async_save` before the next"
        )
        warnings.warn(message, stacklevel=2)


def _look_for(session: outlive.Session, name: str, *, take: bool) -> Manifest | None:
    last = _group.last_manifest(session, name)
    if last is None:
        _claim.loaded(session, name, None, 0, take=take)
    return last


def _tensor_bytes(plan: SavePlan) -> int:
    tensors = (item.tensor_data for item in plan.items if item.tensor_data)
    return sum(math.prod(at.chunk.sizes) * at.properties.dtype.itemsize for at in tensors)


def _resolve(
    plan: SavePlan,
    planner: SavePlanner,
    kinds: list[tuple[str | None, tuple[int, ...] | None]],
    not_finite: set[str] | None,
) -> Iterator[torch.Tensor | bytes]:
    """Resolve one item at a time, append its dtype and shape to `kinds`, and fill `not_finite`."""
    for item in plan.items:
        data = planner.resolve_data(item)
        if isinstance(data, io.BytesIO):
            kinds.append((None, None))
            if not_finite is not None:
                # The default planner, and those that derive from it, have the unpickled value.
                value = getattr(planner, "state_dict", {}).get(item.index.fqn)
                not_finite |= _numbers.not_finite(value, item.index.fqn)
            yield data.getvalue()
            continue
        is_plain = type(data.detach()).__torch_dispatch__ is torch.Tensor.__torch_dispatch__
        is_dense = data.layout == torch.strided and not (data.is_quantized or data.is_nested)
        if not is_plain or not is_dense or data.is_meta:
            message = (
                f"{item.index.fqn} cannot be saved by outlive.dcp, which keeps plain dense tensors "
                f"with memory; it is a {type(data).__name__} of {data.dtype}, {data.layout}, "
                f"on {data.device}"
            )
            raise TypeError(message)
        kinds.append((_metadata.dtype_name(data.dtype), tuple(data.shape)))
        if not_finite is not None:
            not_finite |= _numbers.not_finite(data, item.index.fqn)
        yield data
        # Otherwise two resolved items would exist while the next one is made.
        del data


def _this_rank() -> int:
    if dist.is_available() and dist.is_initialized():
        return int(dist.get_rank())
    # The launchers of torch set it before the process group exists.
    rank = os.environ.get("RANK", "")
    return int(rank) if rank.isdecimal() else 0


def _done(value: _T) -> Future[_T]:
    future: Future[_T] = Future()
    future.set_result(value)
    return future
