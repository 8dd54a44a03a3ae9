"""Lets a `DataLoader` go on in the middle of an epoch, with the random draws that it would make.

Masks and augmentations draw from the global generators of the process that loads the batch. A
worker sends their state along with each batch. Workers take turns, so a resumed epoch skips whole
rounds of them without loading, and starts each worker with the state that it had there.

Without workers, loading shares the generators with the training. That matters only for batches
that were loaded before the save and are loaded again, so the state before each of those is kept.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import itertools
import pickle
import random
import types
import weakref
import zlib
from typing import TYPE_CHECKING, Any

import numpy as np
import torch
from torch.utils.data import DataLoader, IterableDataset

from outlive import _exactness
from outlive._run import _parts
from outlive._run._replacing import replaced
from outlive._state import _image

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import AbstractContextManager

# The attribute of a loader that holds its `Batches`.
_ATTRIBUTE = "_outlive_batches"


def is_plain(loader: object) -> bool:
    """Tell whether a loader iterates as torch's own does, and keeps no place of its own."""
    kind, methods = type(loader), ("__iter__", "_get_iterator")
    is_own = any(getattr(kind, it, None) is not getattr(DataLoader, it) for it in methods)
    return not is_own and not hasattr(loader, "state_dict")


def is_stream(loader: Any) -> bool:  # noqa: ANN401
    """Tell whether a loader can skip batches only by loading them."""
    return isinstance(loader.dataset, IterableDataset)


def of(loader: object) -> Batches | None:
    """Return what follows this loader."""
    found: Batches | None = getattr(loader, _ATTRIBUTE, None)
    return found


class Batches:
    """Follows the epochs of one loader, and continues the saved one."""

    def __init__(self, saved: dict[str, Any] | None, *, ahead: int, exact: bool) -> None:
        """`ahead` is how many batches the training may have fetched and not used at a save."""
        self.is_held = False
        """Whether a new iterator waits for `release`."""
        self.is_training: Callable[[], bool] = lambda: True
        """Tells the training's iterators from others over the same loader."""
        self.next_random: object = None
        """The generators' state for the first batch that is new, if nothing draws before it."""
        self.has_compared_order = False
        """Whether a resumed epoch's first batch was compared with the saved one."""
        self._ahead, self._exact = ahead, exact
        # What a sampler may draw from when it is iterated and at its first batch, and that batch.
        self._order: dict[str, Any] = {}
        self._undo = contextlib.ExitStack()
        # Until the first epoch begins.
        self._saved = saved or {}
        self._position: int | None = None
        self._iterator: Callable[[], _Iterator | None] = lambda: None
        # The saved epoch, while it is continued.
        self._resumed: dict[str, Any] = {}
        self._count = self._skipped = 0
        self._has_old_workers = self._is_stream = False
        self._workers: list[bytes | None] = []
        # By the number of the batch: the states of the workers, or that of this process.
        self._before: dict[int, list[bytes | None]] = {}
        self._replayed: dict[int, list[Any]] = {}
        self._after_replay: bytes | None = None

    def follow(self, loader: Any) -> None:  # noqa: ANN401
        """Make the iterators of a plain loader, until `close`."""

        def iterate(original: Callable[[], object]) -> object:
            if not self.is_training():
                return original()
            iterator = _Iterator(self, loader)
            # Workers end when the training drops their iterator.
            self._iterator = weakref.ref(iterator)
            if not self.is_held:
                iterator.start()
            return iterator

        vars(loader)[_ATTRIBUTE] = self
        self._undo.callback(vars(loader).pop, _ATTRIBUTE, None)
        self._undo.enter_context(replaced(loader, "_get_iterator", iterate))

    def close(self) -> None:
        """Leave the loaders as they were."""
        self._undo.close()

    def go_on_at(self, position: int) -> None:
        """Let the next iterator continue the saved epoch, without so many batches."""
        self._position = position

    def release(self) -> None:
        """Start an iterator that was held."""
        self.is_held = False
        if iterator := self._iterator():
            iterator.start()

    def end_replay(self) -> None:
        """Keep the draws of batches that are new, after a framework has set the saved numbers."""
        if self._after_replay:
            _set_random(_unpacked(self._after_replay))
        self._replayed, self._after_replay = {}, None

    def state(self) -> dict[str, Any]:
        """Return what `saved` takes."""
        if self._saved:
            return self._saved
        return {
            "count": self._count,
            "order": self._order,
            "before": {at: list(map(_unpacked, states)) for at, states in self._before.items()},
            "workers": list(map(_unpacked, self._workers)),
            "has_old_workers": self._has_old_workers,
        }

    def open(self, loader: Any) -> Any:  # noqa: ANN401
        """Return torch's iterator for the next epoch."""
        saved, position, turns = self._saved, self._position, loader.num_workers or 1
        self._saved, self._position = {}, None
        is_within, self._is_stream = position is not None, is_stream(loader)
        self.begin_epoch(loader, saved if is_within else {}, has_old_workers=False)
        self._skipped = 0 if is_stream(loader) else position or 0
        self._count = self._skipped - self._skipped % turns
        twin, workers = copy.copy(loader), None
        if saved and loader.persistent_workers and (not is_within or saved["has_old_workers"]):
            # An undisturbed loader starts no workers here, and so draws no seed for them.
            twin.generator, self._has_old_workers = torch.Generator(), True
            workers = saved["workers"]
        if not is_stream(loader):
            key = "sampler" if loader.batch_sampler is None else "batch_sampler"
            vars(twin)[key] = _Sampler(getattr(loader, key), self._skip)
        self._workers = []
        if loader.num_workers:
            workers = saved.get("before", {}).get(self._count) if is_within else workers
            workers = workers if workers and len(workers) == turns else [None] * turns
            self._workers = [it and pickle.dumps(it) for it in workers]
            self._before[self._count] = list(self._workers)
            worker = _Worker(loader, workers)
            twin.worker_init_fn, twin.collate_fn = worker.start, worker.collate
        inner: Any = DataLoader._get_iterator(twin)  # noqa: SLF001
        if not loader.num_workers and self._ahead:
            self._replayed = dict(self._resumed.get("before", {}))
            if self._resumed and self.next_random:
                self._replayed[self._resumed["count"]] = [self.next_random]
            fetch = functools.partial(self._fetch, inner._dataset_fetcher.fetch)  # noqa: SLF001
            inner._dataset_fetcher = types.SimpleNamespace(fetch=fetch)  # noqa: SLF001
        with contextlib.suppress(StopIteration):
            while self._count < self._skipped:
                self.next(inner)
        return inner

    def begin_epoch(
        self, _loader: object, resumed: dict[str, Any], *, has_old_workers: bool
    ) -> None:
        """Forget the last epoch. `resumed` is the saved one if this continues it."""
        self._resumed, self._has_old_workers = resumed, has_old_workers
        self._order = dict(resumed.get("order", {}))
        self._count = self._skipped = 0
        self._before = {0: list(self._workers)} if has_old_workers else {}

    def next(self, inner: Iterator[Any]) -> Any:  # noqa: ANN401
        """Return the next batch of torch's iterator."""
        batch, turns = next(inner), len(self._workers)
        if turns:
            batch, self._workers[self._count % turns] = batch
        self._count += 1
        if turns and not self._count % turns:
            self._before[self._count] = list(self._workers)
        # A stream is loaded again from its beginning.
        if (old := self._count - self._ahead - turns - 1) or not self._is_stream:
            self._before.pop(old, None)
        return batch

    def _skip(self, indices: Iterator[object]) -> Iterator[object]:
        """Return an epoch's indices from the first batch that is loaded."""
        first = list(itertools.islice(indices, 1))
        # An object that shows its address differs in each process.
        text = repr(first).encode()
        if not self._repeats(None if b" at 0x" in text else zlib.crc32(text), "sampler"):
            self._lose_place()
        indices = itertools.chain(first, indices)
        next(itertools.islice(indices, self._count, self._count), None)
        return indices

    def _repeats(self, first: int | None, source: str) -> bool:
        """Note the checksum of an epoch's first batch. Object if the saved epoch had another."""
        expected, self._order["first"] = self._order.get("first"), first
        self.has_compared_order = expected is not None
        if expected in (None, first):
            return True
        message = (
            f"the {source} does not repeat the order of the saved epoch. Unless it keeps its own "
            "place, this epoch repeats and omits samples: keep the batch size, and let it shuffle "
            "with torch's generator, by `set_epoch`, or with a generator that is saved"
        )
        _exactness.object_to(message, exact=self._exact)
        return False

    def _lose_place(self) -> None:
        """Go on although the order is another one."""

    def _fetch(self, fetch: Callable[[object], object], indices: object) -> object:
        is_new = self._count >= self._resumed.get("count", 0)
        if self._count in self._replayed:
            _set_random(self._replayed[self._count][0])
        before, batch = _get_random(), fetch(indices)
        if (after := _get_random()) != before:
            self._before[self._count] = [before]
            if is_new and self._resumed.get("count") in self._replayed:
                self._after_replay = after
        return batch


class ShuffledBatches(Batches):
    """Also draws the saved epoch's order again, for a framework that leaves that to chance."""

    def __init__(self, saved: dict[str, Any] | None, loader: Any, *, exact: bool) -> None:  # noqa: ANN401
        """Give the generators of the loader and of its sampler their saved states."""
        # Lightning fetches one batch ahead if a loader has no length.
        super().__init__(saved, ahead=int(is_stream(loader)), exact=exact)
        self._pending: list[object] = []
        owners = (loader, loader.sampler, getattr(loader.batch_sampler, "sampler", None))
        found = (getattr(owner, "generator", None) for owner in owners)
        self._generators = [it for it in found if isinstance(it, torch.Generator)]
        self._set_generators(self._saved.get("generators", []))

    def state(self) -> dict[str, Any]:
        own = {"generators": [it.get_state() for it in self._generators]}
        return {**own, **super().state()}

    def open(self, loader: Any) -> Any:  # noqa: ANN401
        position = self._position
        with self._undone(is_replay=position is not None):
            inner = super().open(loader)
            with contextlib.suppress(StopIteration):
                while self._is_stream and self._count < (position or 0) and not self._pending:
                    self._take(inner, is_skipped=True)
        return inner

    def next(self, inner: Iterator[Any]) -> Any:  # noqa: ANN401
        return self._pending.pop() if self._pending else self._take(inner, is_skipped=False)

    def begin_epoch(
        self, loader: object, resumed: dict[str, Any], *, has_old_workers: bool
    ) -> None:
        super().begin_epoch(loader, resumed, has_old_workers=has_old_workers)
        self._pending = []
        self._repeat("iterated")

    def _skip(self, indices: Iterator[object]) -> Iterator[object]:
        with self._undone(is_replay=bool(self._skipped)):
            self._repeat("sampled")
            return super()._skip(indices)

    def _lose_place(self) -> None:
        # A sampler that knows its own place must not skip twice.
        self._count = self._skipped = 0

    def _take(self, inner: Iterator[Any], *, is_skipped: bool) -> object:
        if self._count or not self._is_stream:
            return super().next(inner)
        self._repeat("sampled")
        batch = super().next(inner)
        if not self._repeats(_checksum(batch), "stream") and is_skipped:
            # Nor must such a stream.
            self._pending.append(batch)
        return batch

    def _repeat(self, moment: str) -> None:
        """Return to the numbers that this moment of the epoch had, or else note them."""
        if noted := self._order.get(moment):
            _set_random(noted["random"])
            self._set_generators(noted["generators"])
        else:
            generators = [it.get_state() for it in self._generators]
            self._order[moment] = {"random": _unpacked(_get_random()), "generators": generators}

    def _set_generators(self, states: list[torch.Tensor]) -> None:
        for generator, state in zip(self._generators, states, strict=False):
            generator.set_state(state)

    @staticmethod
    def _undone(*, is_replay: bool) -> AbstractContextManager[None]:
        return _parts.same_random() if is_replay else contextlib.nullcontext()


class _Iterator:
    """Takes the place of torch's iterator, which it makes when it starts."""

    def __init__(self, batches: Batches, loader: DataLoader[Any]) -> None:
        self._batches = batches
        # A loader with persistent workers keeps this object.
        self._loader: DataLoader[Any] | None = loader
        self._inner: Any = None

    def start(self) -> None:
        loader, self._loader = self._loader, None
        if loader is not None:
            self._inner = self._batches.open(loader)

    def __iter__(self) -> _Iterator:
        return self

    def __next__(self) -> object:
        if self._batches.is_held and self._loader is not None:
            # Lightning fetches ahead before it knows its place, and then makes another iterator.
            raise StopIteration
        self.start()
        return self._batches.next(self._inner)

    def _reset(self, loader: object) -> None:
        """Begin the next epoch of persistent workers. `DataLoader` calls this."""
        if self._inner is not None:
            self._batches.begin_epoch(loader, {}, has_old_workers=True)
            self._inner._reset(loader)  # noqa: SLF001


class _Sampler:
    """Passes a sampler's indices through `skip`, at the moment when the first are needed."""

    def __init__(self, sampler: Any, skip: Callable[[Iterator[object]], Iterator[object]]) -> None:  # noqa: ANN401
        self._sampler, self._skip = sampler, skip

    def __iter__(self) -> Iterator[object]:
        return itertools.chain.from_iterable(map(self._skip, [iter(self._sampler)]))

    def __len__(self) -> int:
        return len(self._sampler)


class _Worker:
    """What runs in a loader's workers. Each has a copy of it."""

    def __init__(self, loader: Any, states: list[Any]) -> None:  # noqa: ANN401
        self._start, self._collate = loader.worker_init_fn, loader.collate_fn
        self._states, self._is_persistent = states, loader.persistent_workers
        self._seeded: bytes | None = None

    def start(self, number: int) -> None:
        if self._start is not None:
            self._start(number)
        if state := self._states[number]:
            _set_random(state)
        elif not self._is_persistent:
            # The epoch's seed gives this state again, so it need not be saved.
            self._seeded = _get_random()

    def collate(self, samples: object) -> tuple[object, bytes | None]:
        batch, state = self._collate(samples), _get_random()
        return batch, None if state == self._seeded else state


def _checksum(batch: object) -> int | None:
    try:
        return functools.reduce(lambda crc, part: zlib.crc32(part, crc), _image.encode(batch), 0)
    except TypeError:
        return None


def _get_random() -> bytes:
    """Return the state of the generators on the CPU, as bytes that are quick to compare."""
    of_numpy = np.random.get_state(legacy=False)  # noqa: NPY002
    return pickle.dumps((torch.get_rng_state().numpy(), random.getstate(), of_numpy))


def _unpacked(state: bytes | None) -> Any:  # noqa: ANN401
    # These bytes come from this process or its workers, and never from a save.
    return state and pickle.loads(state)  # noqa: S301


def _set_random(state: Any) -> None:  # noqa: ANN401
    of_torch, of_python, of_numpy = state
    torch.set_rng_state(torch.as_tensor(of_torch, device="cpu"))
    random.setstate(of_python)
    np.random.set_state(of_numpy)  # noqa: NPY002
