"""Checkpoints of several ranks, for `torch.distributed.checkpoint`.

    writer = outlive.dcp.Writer("run-17")  # on every rank, before anything is loaded
    dcp.load(state, storage_reader=outlive.dcp.Reader("run-17"))
    dcp.save(state, storage_writer=writer)

Each rank saves into a region of its own. One more region, which has the checkpoint's name, says
which of their snapshots belong together. It changes when all ranks have saved, so a reader gets the
same step from each rank, whatever dies when.
"""

from __future__ import annotations

import functools
import io
import math
from typing import TYPE_CHECKING, Any, TypeVar

import torch.distributed as dist
from torch.distributed.checkpoint.metadata import TensorStorageMetadata
from torch.distributed.checkpoint.planner import LoadItemType
from torch.distributed.checkpoint.storage import StorageReader, StorageWriter, WriteResult
from torch.futures import Future

import outlive
from outlive import _filling, _image, _metadata
from outlive._closing import Closing
from outlive._image import Stored
from outlive._metadata import Place

if TYPE_CHECKING:
    import os

    from torch.distributed.checkpoint.metadata import Metadata
    from torch.distributed.checkpoint.planner import (
        LoadPlan,
        LoadPlanner,
        ReadItem,
        SavePlan,
        SavePlanner,
    )

_T = TypeVar("_T")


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

    def prepare_local_plan(self, plan: Any) -> Any:  # noqa: ANN401
        """Leave the plan as it is."""
        return plan

    def prepare_global_plan(self, plans: list[Any]) -> list[Any]:
        """Leave the plans as they are."""
        return plans


class Writer(_Checkpoint, Closing, StorageWriter):
    """Writes checkpoints for `dcp.save` and `dcp.async_save`.

    The first save takes the regions from another job that still uses them, and stops it.
    """

    def __init__(
        self, name: str, *, session: outlive.Session | None = None, copies: int = 0
    ) -> None:
        """Write checkpoints of this name, on so many units as `copies` says."""
        super().__init__(name, session)
        self._copies = copies
        self._rank: outlive.Rank | None = None
        self._coordinator: outlive.Coordinator | None = None
        self._is_unfinished = False

    def reset(self, checkpoint_id: str | os.PathLike[str] | None = None) -> None:
        """Go on with another checkpoint, if one is named."""
        if checkpoint_id is not None and str(checkpoint_id) != self.name:
            self.close()
        super().reset(checkpoint_id)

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
        group = self.session.group(self.name, copies=self._copies)
        self._rank = self._rank or group.rank(kwargs.get("rank", _this_rank()))
        if is_coordinator:
            if self._coordinator is None:
                self._coordinator = group.coordinator()
            elif self._is_unfinished:
                self._coordinator.abandon()
            self._is_unfinished = True

    def write_data(self, plan: SavePlan, planner: SavePlanner) -> Future[list[WriteResult]]:
        """Save what this rank has."""
        assert self._rank is not None  # noqa: S101
        results: list[WriteResult] = []
        if not plan.items:
            return _done(results)
        parts = [
            data.getbuffer() if isinstance(data, io.BytesIO) else _image.raw(data)
            for data in map(planner.resolve_data, plan.items)
        ]
        shard, begin = self._rank.save(*parts), 0
        for item, part in zip(plan.items, parts, strict=True):
            length = memoryview(part).nbytes
            results.append(WriteResult(item.index, length, Place(shard, begin, length)))
            begin += length
        return _done(results)

    def finish(self, metadata: Metadata, results: list[list[WriteResult]]) -> None:
        """Make the snapshots of all ranks count, together."""
        if self._coordinator is None:
            message = "only the coordinator finishes a checkpoint"
            raise RuntimeError(message)
        metadata.storage_data = {
            result.index: result.storage_data for of_rank in results for result in of_rank
        }
        shards = {place.shard for place in metadata.storage_data.values()}
        self._coordinator.commit(sorted(shards), _metadata.encode(metadata))
        self._is_unfinished = False

    def close(self) -> None:
        """Let others write the checkpoint."""
        for handle in (self._rank, self._coordinator):
            if handle is not None:
                handle.close()
        self._rank = self._coordinator = None


class Reader(_Checkpoint, StorageReader):
    """Reads the last complete checkpoint for `dcp.load`, with any number of ranks.

    A load that takes longer than two saves of a running job can end with `outlive.NotFound`: load
    again.
    """

    def __init__(self, name: str, *, session: outlive.Session | None = None) -> None:
        """Read the checkpoint of this name."""
        super().__init__(name, session)
        self._metadata: Metadata | None = None

    def read_metadata(self, *_arguments: object, **_options: object) -> Metadata:
        """Return what the checkpoint contains."""
        manifest = self.session.group(self.name).manifest()
        if manifest is None:
            message = f"there is no complete checkpoint {self.name}"
            raise outlive.NotFound(message)
        return _metadata.decode(manifest[1])

    def set_up_storage_reader(
        self,
        metadata: Metadata,
        is_coordinator: bool,  # noqa: ARG002, FBT001
        *_arguments: object,
        **_options: object,
    ) -> None:
        """Prepare a load."""
        self._metadata = metadata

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
        return plans

    def read_data(self, plan: LoadPlan, planner: LoadPlanner) -> Future[None]:
        """Load what this rank needs, and little else."""
        assert self._metadata is not None  # noqa: S101
        reader_of = functools.cache(self.session.read)
        for item in plan.items:
            (region, sequence, _), begin, length = self._metadata.storage_data[item.storage_index]
            reader = reader_of(region)
            if item.type == LoadItemType.BYTE_IO:
                planner.load_bytes(item, io.BytesIO(_filling.read(reader, sequence, begin, length)))
                continue
            target, rows = planner.resolve_tensor(item).detach(), self._rows(item, begin)
            if rows.shape == target.shape:
                _filling.fill(reader, sequence, [(rows, target)])
            else:
                part = _filling.read_tensor(reader, sequence, rows)
                for at in range(1, part.dim()):
                    part = part.narrow(at, item.storage_offsets[at], item.lengths[at])
                target.copy_(part)
            planner.commit_tensor(item, target)
        return _done(None)

    def _rows(self, item: ReadItem, begin: int) -> Stored:
        """Return the rows that an item needs of the chunk that was saved at this offset."""
        assert self._metadata is not None  # noqa: S101
        saved = self._metadata.state_dict_metadata[item.storage_index.fqn]
        assert isinstance(saved, TensorStorageMetadata)  # noqa: S101
        offset, dtype = item.storage_index.offset, saved.properties.dtype
        sizes = next(chunk.sizes for chunk in saved.chunks if offset in (None, chunk.offsets))
        if not sizes:
            return Stored(begin, dtype, ())
        skipped = item.storage_offsets[0] * math.prod(sizes[1:]) * dtype.itemsize
        return Stored(begin + skipped, dtype, (item.lengths[0], *sizes[1:]))


def _this_rank() -> int:
    return dist.get_rank() if dist.is_available() and dist.is_initialized() else 0


def _done(value: _T) -> Future[_T]:
    future: Future[_T] = Future()
    future.set_result(value)
    return future
