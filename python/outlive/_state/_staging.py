"""Fixes a state at one moment, so that training can go on while it is sent.

Large tensors are copied into memory that the next save uses again. Those that the caller lends are
sent from where they lie; if one of them is seen to change, the save fails before its commit.
Tensors on a GPU are copied into pinned memory on a stream of their own, while the host goes on.
They are never lent: a replayed CUDA graph changes them without an optimizer's hook, and unseen.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import threading
import weakref
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

import numpy as np
import torch

import outlive
from outlive._outlive import Memory, Registered
from outlive._state import _collector, _exposing, _image, _memory, _shards

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

# So many places of a lent tensor are compared, since not every write moves its version counter.
_SAMPLES = 16
# A copy into memory that is not aligned to this can take a quarter longer.
_CACHE_LINE_BYTES = 64


class Saving(Protocol):
    """A save on its way."""

    def wait(self, timeout: Any = None) -> Any:  # noqa: ANN401
        """Return its receipt, or None if the timeout was too short."""


class Lane:
    """Copies from one GPU to the host, beside the stream that computes."""

    def __init__(self, device: torch.device, runtime: Any = torch.cuda) -> None:  # noqa: ANN401
        self._device = device
        self._runtime = runtime
        self._stream = runtime.Stream(device)

    def allocate(self, length: int) -> torch.Tensor:
        """Return memory that the device can write while the host goes on."""
        return torch.empty(length, dtype=torch.uint8, device="cpu", pin_memory=True)

    def copy(self, target: torch.Tensor, source: torch.Tensor) -> None:
        """Copy what `source` holds after the work that is queued so far."""
        self._stream.wait_stream(self._runtime.current_stream(self._device))
        with self._runtime.stream(self._stream):
            self.enqueue(target, source)

    def enqueue(self, target: torch.Tensor, source: torch.Tensor) -> None:
        """Queue a copy on the lane's stream, which is the current one."""
        target.copy_(source, non_blocking=True)
        # Otherwise torch could give the memory of a freed source to another tensor too early.
        source.record_stream(self._stream)

    def mark(self) -> Any:  # noqa: ANN401
        """Return an event that follows the copies so far."""
        return self._stream.record_event(self._runtime.Event(blocking=True))

    def hold(self, event: Any) -> None:  # noqa: ANN401
        """Make later work on the device wait for an event. The host does not wait."""
        self._runtime.current_stream(self._device).wait_event(event)


class _Block(NamedTuple):
    memory: torch.Tensor
    lease: weakref.ref[Any]
    """The array that was handed out. It lives while anything can read the memory."""
    registered: Registered | None
    """Lets an RDMA adapter send the memory again without registering it again."""


class _Lent(NamedTuple):
    """Views of a lent tensor's memory. Making them takes longer than all else in its save."""

    memory: Any
    places: Any
    """Those that are compared."""
    storage: torch.UntypedStorage


class _Loan(NamedTuple):
    name: str
    tensor: torch.Tensor
    version: int
    places: Any
    sample: bytes

    def has_changed(self) -> bool:
        return self.places.tobytes() != self.sample or _version(self.tensor) != self.version


class Staging:
    """The memory for one saver's copies. One thread uses it at a time."""

    def __init__(self, lane_of: Callable[[torch.Tensor], Lane | None] | None = None) -> None:
        """`lane_of` lets a test play a GPU."""
        self._lane_of = lane_of or self._cuda_lane
        self._lanes: dict[torch.device, Lane] = {}
        self._used: dict[tuple[int, Lane | None], list[_Block]] = {}
        self._spare: dict[tuple[int, Lane | None], list[_Block]] = {}
        # By address and length.
        self._lent: dict[tuple[int, int], _Lent] = {}

    @_collector.paused()
    def stage(
        self,
        state: object,
        lend: Callable[[torch.Tensor], bool] | None = None,
        *,
        devices: Mapping[str, list[str]] | None = None,
    ) -> Staged:
        """Fix the image of a state. Tensors on the host for which `lend` is true may be read later.

        The image records the tensors' devices, or else those in `devices`.
        """
        header, entries = _image.plan(state, devices=True if devices is None else devices)
        staged = self._begin()
        parts: list[Any] = [None] * len(entries)
        versions = _versions(entries)
        known, self._lent = self._lent, {}
        for at, entry in enumerate(entries):
            tensor = entry.origin
            is_small = 0 < entry.nbytes < _memory.SMALL_BYTES
            if is_small and tensor is not None and self._is_flat_on_host(tensor):
                parts[at] = _exposing.borrow_bytes(tensor)
            elif tensor is None or lend is None or not _can_lend(tensor) or not lend(tensor):
                parts[at] = self._copy(entry.data, staged)
            elif self._is_flat_on_host(tensor) and _exposing.can_own(tensor):
                key = tensor.data_ptr(), entry.nbytes
                lent = self._lent[key] = _lend(tensor, known.get(key))
                parts[at] = lent.memory
                staged.borrow(entry.name, tensor, lent.places)
            else:
                parts[at] = self._copy(tensor, staged)
        staged.hold_devices()
        staged.copy_queued()
        parts = _with_small_ones_joined(parts)
        self._spare = {}
        for entry, version in versions:
            if entry.data._version != version:  # noqa: SLF001
                message = (
                    f"{entry.name} changed while the state was copied, so nothing was saved: stop "
                    "the thread that changes it until the call returns"
                )
                raise outlive.Changed(message)
        return staged.complete([header, *parts])

    def stage_items(self, items: Iterable[Any]) -> Staged:
        """Copy tensors and buffers, each into one part, and each before the next is asked for."""
        staged = self._begin()
        parts = []
        for item in items:
            is_tensor = isinstance(item, torch.Tensor)
            data = item.detach().resolve_conj().resolve_neg() if is_tensor else item
            parts.append(self._copy(data, staged))
            staged.copy_queued()
            staged.hold_devices()
        self._spare = {}
        return staged.complete(parts)

    def close(self) -> None:
        """Free the memory, as soon as no save reads it."""
        self._used, self._spare, self._lent = {}, {}, {}

    def _is_flat_on_host(self, tensor: torch.Tensor) -> bool:
        return _memory.is_flat(tensor) and self._lane_of(tensor) is None

    def _begin(self) -> Staged:
        self._spare, self._used = self._used, {}
        return Staged()

    def _copy(self, data: Any, staged: Staged) -> Any:  # noqa: ANN401
        if not isinstance(data, torch.Tensor):
            source = _memory.as_bytes(data)
            memory, _ = self._take(len(source), None)
            memory[:] = source
            return memory
        lane, source = self._lane_of(data), _memory.bits(data)
        memory, block = self._take(source.nbytes, lane)
        if not len(memory):
            return memory
        # A view of the block, so that torch keeps pinned memory until its copy has ended.
        target = block.view(source.dtype).view(source.shape)
        if lane is None:
            staged.queue(target, source)
        else:
            lane.copy(target, source)
            staged.expect(lane)
        return memory

    def _take(self, length: int, lane: Lane | None) -> tuple[Any, torch.Tensor]:
        """Return memory as array and as tensor: that of the last save, if nothing reads it."""
        spare = self._spare.get((length, lane), [])
        while spare and spare[-1].lease() is not None:
            spare.pop()
        if spare:
            memory, _, registered = spare.pop()
        else:
            # Torch would refuse to write it again outside of inference mode.
            with torch.inference_mode(mode=False):
                memory = _allocate(length) if lane is None else lane.allocate(length)
            array: Any = memory.numpy()
            registered = Registered(array) if length >= _memory.SMALL_BYTES else None
        lease = memory.numpy()
        block = _Block(memory, weakref.ref(lease), registered)
        self._used.setdefault((length, lane), []).append(block)
        return lease, memory

    def _cuda_lane(self, tensor: torch.Tensor) -> Lane | None:
        if not tensor.is_cuda:
            return None
        if tensor.device not in self._lanes:
            self._lanes[tensor.device] = Lane(tensor.device)
        return self._lanes[tensor.device]


class Staged:
    """A state at one moment. One call of `begin_save` or `parts` takes its memory."""

    def __init__(self) -> None:
        self.size = 0
        self._parts: _image.Parts | None = None
        self._queued: list[tuple[torch.Tensor, torch.Tensor]] = []
        self._unmarked: set[Lane] = set()
        self._events: dict[Lane, Any] = {}
        self._loans: list[_Loan] = []
        self._saving: Saving | None = None

    @property
    def has_loans(self) -> bool:
        """Whether a change needs `before_change`."""
        return bool(self._loans)

    def begin_save(self, region: outlive.Region, *, label: str = "", pin: bool = False) -> Saving:
        """Begin to save the state in a region, whose other calls must wait for that save."""
        parts = self._take_parts()
        loans = self._loans

        def unchanged() -> bool:
            _refuse_change(_first_changed(loans))
            return True

        def begin() -> outlive.Commit:
            try:
                self._await_devices()
                return region.begin_save(
                    *parts, copy=False, label=label, pin=pin, unchanged=unchanged if loans else None
                )
            finally:
                # A traceback would keep the memory from being used again.
                parts.clear()

        self._saving = _Sender(begin) if self._events or loans else begin()
        return self._saving

    def before_change(self) -> None:
        """Return when lent tensors may change. An error of the save is left to its `wait`."""
        if self._loans and self._saving is not None:
            with contextlib.suppress(outlive.Error):
                self._saving.wait()

    def parts(self) -> _image.Parts:
        """Return the buffers. Nothing watches lent tensors from here on."""
        self._await_devices()
        return self._take_parts()

    def borrow(self, name: str, tensor: torch.Tensor, places: Any) -> None:  # noqa: ANN401
        """Watch a lent tensor. `places` views some of its memory."""
        self._loans.append(_Loan(name, tensor, _version(tensor), places, places.tobytes()))

    def queue(self, target: torch.Tensor, source: torch.Tensor) -> None:
        """Put off a copy on the host: each empties the caches, which slows the code after it."""
        self._queued.append((target, source))

    def copy_queued(self) -> None:
        """Make the copies on the host."""
        for target, source in self._queued:
            target.copy_(source)
        self._queued.clear()

    def expect(self, lane: Lane) -> None:
        """Note that a lane has a copy queued."""
        self._unmarked.add(lane)

    def hold_devices(self) -> None:
        """Make later work on the GPUs wait for the copies that are queued."""
        for lane in self._unmarked:
            self._events[lane] = lane.mark()
            lane.hold(self._events[lane])
        self._unmarked.clear()

    def complete(self, parts: _image.Parts) -> Staged:
        """End the staging."""
        self._parts, self.size = parts, sum(map(len, parts))
        return self

    def _take_parts(self) -> _image.Parts:
        parts, self._parts = self._parts, None
        if parts is None:
            message = "the staged state was sent already"
            raise RuntimeError(message)
        return parts

    def _await_devices(self) -> None:
        for event in self._events.values():
            event.synchronize()


class _Sender:
    """A save that a thread begins: that waits for the GPUs' copies, and sends the first chunks."""

    def __init__(self, begin: Callable[[], Saving]) -> None:
        self._process = os.getpid()
        self._begun: Saving | BaseException | None = None
        # Not an `Event`: a signal handler that waits too could find its inner lock taken.
        self._beginning = threading.Lock()
        self._beginning.acquire()
        try:
            threading.Thread(target=self._run, args=(begin,), name="outlive-save").start()
        except RuntimeError:
            # The interpreter is exiting, or has no thread left.
            self._run(begin)

    def wait(self, timeout: float | None = None) -> Any:  # noqa: ANN401
        """Return the receipt, or None if the timeout was too short. Raise what the save raised."""
        if os.getpid() != self._process:
            message = "the save belongs to the process that this one was forked from"
            raise outlive.Forked(message)
        seconds = -1 if timeout is None else timeout
        if self._begun is None and self._beginning.acquire(timeout=seconds):
            self._beginning.release()
        if isinstance(begun := self._begun, BaseException):
            raise begun
        return None if begun is None else begun.wait(timeout)

    def _run(self, begin: Callable[[], Saving]) -> None:
        try:
            self._begun = begin()
        except BaseException as error:  # noqa: BLE001
            self._begun = error
        finally:
            self._beginning.release()


def among(tensors: Iterable[torch.Tensor]) -> Callable[[torch.Tensor], bool]:
    """Return a `lend` that is true for these tensors, and for aliases as `state_dict` makes."""
    # The tensors are kept, so that no other one gets one of their addresses.
    known = {}
    for tensor in tensors:
        local = _shards.local(tensor) if _shards.is_sharded(tensor) else tensor
        if type(local) in (torch.Tensor, torch.nn.Parameter) and local.layout == torch.strided:
            known[local.data_ptr(), local.nbytes] = local
    return lambda tensor: (tensor.data_ptr(), tensor.nbytes) in known


def _allocate(length: int) -> torch.Tensor:
    # Unlike torch, numpy asks for huge pages, which makes the first copy faster.
    memory = np.empty(length + _CACHE_LINE_BYTES, dtype=np.uint8)
    begin = -memory.ctypes.data % _CACHE_LINE_BYTES
    return torch.from_numpy(memory[begin : begin + length])


def _can_lend(tensor: torch.Tensor) -> bool:
    # A tensor that was made in inference mode has no version counter.
    return tensor.nbytes >= _memory.SMALL_BYTES and not tensor.is_inference()


def _version(tensor: torch.Tensor) -> int:
    return int(tensor._version)  # noqa: SLF001


def _versions(entries: list[_memory.Entry]) -> list[tuple[_memory.Entry, int]]:
    counted = (it for it in entries if it.origin is not None and not it.origin.is_inference())
    return [(entry, entry.data._version) for entry in counted]  # noqa: SLF001


def _with_small_ones_joined(parts: _image.Parts) -> _image.Parts:
    """Copy each run of small tensors at once. A call of torch for each would take far longer."""
    joined: _image.Parts = []
    for kind, run in itertools.groupby(parts, type):
        buffers = list(run)
        joined += [b"".join(buffers)] if kind is Memory else buffers
    return joined


def _lend(tensor: torch.Tensor, known: _Lent | None) -> _Lent:
    storage = tensor.untyped_storage()
    # Another storage may have got the address, and the old views would not keep that one alive.
    if known is not None and known.storage is storage:
        return known
    memory = _exposing.own_bytes(tensor)
    words = memory[: len(memory) // 8 * 8].view(np.uint64)
    return _Lent(memory, words[:: len(words) // _SAMPLES], storage)


def _first_changed(loans: list[_Loan]) -> str | None:
    return next((loan.name for loan in loans if loan.has_changed()), None)


def _refuse_change(name: str | None) -> None:
    if name is not None:
        message = (
            f"{name} was lent to a save and changed before it was sent, so that save was not "
            "committed and the one before it stays: wait for a save before such a change, or do "
            "not lend"
        )
        raise outlive.Changed(message)
