"""A Trainer's run, and its parts, which a restart must load more than once."""

from __future__ import annotations

import contextlib
import copy
from typing import TYPE_CHECKING, TypeVar

from torch.utils.data import Sampler

import outlive.torch
from outlive._run import _loaders, _parts
from outlive._run._saver import Obstacle
from outlive._state import _image

if TYPE_CHECKING:
    from collections.abc import Callable

_T = TypeVar("_T")


class TrainerRun(outlive.torch.Run):
    """A run whose callback also needs its parts and its ranks."""

    def _make_parts(self, parts: dict[str, object], *, exact: bool) -> TrainerParts:
        self.parts = TrainerParts(parts, exact=exact)
        return self.parts

    @property
    def has_lost_rank(self) -> bool:
        return self._saver.ranks.has_lost_one

    @property
    def is_server_away(self) -> bool:
        """Whether this rank has met an outage, and has not reached the server since."""
        return self._saver.is_server_away

    def save_if_due(self, step: int, prepare: Callable[[], None]) -> bool:
        """As `maybe_save`. Only a save calls `prepare`."""
        return self._save_if_due(step, prepare)

    def is_busy(self) -> bool:
        """Tell all ranks alike whether a save would wait, without waiting for the server."""
        with self._using(), self._saver.deciding() as obstacles:
            return obstacles == Obstacle.BUSY

    def _warn_of_skipped_end(self) -> None:
        """Say nothing: the callback saves the last step wherever a job can go on from it."""

    def together(self, call: str, act: Callable[[], _T]) -> list[_T]:
        """Return what `act` returns on each rank. If it raises on one, raise on all."""
        return self._saver.ranks.together(call, act)


class TrainerParts(_parts.Parts):
    """Keeps what the user's parts have loaded: callbacks set theirs up when the training begins."""

    # The Trainer loads these from files.
    ON_HOST = ("parts.trainer.",)

    def __init__(self, parts: dict[str, object], *, exact: bool) -> None:
        super().__init__(parts, exact=exact)
        self.loaded: dict[str, object] = {}
        self._as_given = self.copies(self.generators())

    def trains(self) -> bool:
        return True

    def targets(self) -> dict[str, object]:
        return {**super().targets(), "trainer": self._parts["trainer"].model}

    def give(self, key: str, state: object) -> None:
        if key != "trainer":
            # A part may keep the tensors that it gets, and change them.
            self.loaded[key] = copy.deepcopy(state)
        super().give(key, state)

    def load_again(self) -> None:
        self.put(self.loaded)

    def load_changed(self) -> None:
        """Load again within an epoch. A sampler may apply a needless load to its next one."""
        same = set(self.samplers()).difference(self.changed_since_load() if self.loaded else ())
        self.put({key: state for key, state in self.loaded.items() if key not in same})

    def unload_generators(self) -> None:
        """Let the set-up that a restart repeats, such as a `random_split`, draw as it did."""
        self.put(self._as_given)

    def put(self, states: dict[str, object]) -> None:
        for key, state in states.items():
            with _parts.same_random(), _loaders.undisturbed():
                super().give(key, copy.deepcopy(state))

    def generators(self) -> list[str]:
        return [key for key, part in self._given.items() if isinstance(part, _parts.GENERATORS)]

    def samplers(self) -> list[str]:
        return [key for key, part in self._given.items() if isinstance(part, Sampler)]

    def copies(self, keys: list[str]) -> dict[str, object]:
        states = {}
        for key in keys:
            # A sampler may have no state before its first epoch. A restart then warns of it.
            with contextlib.suppress(Exception):
                states[key] = copy.deepcopy(self._parts[key].state_dict())
        return states

    def changed_since_load(self) -> list[str]:
        # Modules are large, and order no data.
        keys = sorted(self.loaded.keys() - self.models())
        with _parts.same_random(), _loaders.undisturbed():
            states = {key: self._parts[key].state_dict() for key in keys}
        return [key for key in keys if not _image.is_same(states[key], self.loaded[key])]
