"""Checkpoints of torch models, as often as after every step.

    run = outlive.torch.Run("run-17", model=model, optimizer=optimizer)  # loads what is there
    for step in range(run.step, 10_000):
        loss = train(model, next(batches))
        optimizer.step()
        run.save(step + 1)  # returns immediately

A state is kept without pickle, in the layout of safetensors.
"""

from __future__ import annotations

import atexit
import json
import random
from typing import Any, Protocol

import torch

import outlive
from outlive import _image
from outlive._closing import Closing
from outlive._filling import fill_state
from outlive._room import make_room, open_region

# Room for notes.
_NOTES_BYTES = 16 << 20


class Stateful(Protocol):
    """What a run can save: models, optimizers, schedulers, data loaders of torchdata."""

    def state_dict(self) -> dict[str, Any]:
        """Return the state."""

    def load_state_dict(self, state_dict: dict[str, Any], /) -> object:
        """Continue from a state."""


def save(  # noqa: PLR0913
    state: object,
    name: str,
    *,
    session: outlive.Session | None = None,
    keep: int = 1,
    copies: int = 0,
    label: str = "",
) -> outlive.Receipt:
    """Save a state: tensors in dictionaries, lists and tuples, with numbers and texts.

    It replaces the one before as soon as it is committed. The region is made if there is none. It
    then keeps the last `keep` states, on so many units as `copies` says.
    """
    session = session or outlive.connect()
    parts = _image.encode(state)
    size = _image.size(parts)
    # One slot more: the last state stays until the next one is complete.
    with open_region(
        session, name, size, slots=keep + 1, updates=_NOTES_BYTES, copies=copies
    ) as region:
        make_room(region, size)
        return region.save(*parts, label=label)


def load(
    name: str,
    *,
    session: outlive.Session | None = None,
    sequence: int | None = None,
    label: str | None = None,
) -> Any:  # noqa: ANN401
    """Load the state that was saved last, or the one with this sequence or label."""
    reader = (session or outlive.connect()).read(name)
    if label is not None:
        sequence = _find(reader, name, sequence, label).sequence
    snapshot = reader.load(sequence=sequence).snapshot
    if snapshot is None:
        message = f"no state was saved in region {name}"
        raise outlive.NotFound(message)
    return _image.decode(snapshot)


def load_into(
    state: object,
    name: str,
    *,
    session: outlive.Session | None = None,
    sequence: int | None = None,
    label: str | None = None,
) -> outlive.SnapshotInfo:
    """Load into the tensors of `state`, such as `model.state_dict()`, without a second copy.

    Each gets the values of the tensor at the same place in the saved state. Other tensors are not
    transferred. If one is missing or has another shape, none changes. After any other error, such
    as `outlive.NotFound` for a state that was overwritten meanwhile, load them again.
    """
    reader = (session or outlive.connect()).read(name)
    snapshot = _find(reader, name, sequence, label)
    fill_state(reader, snapshot, state)
    return snapshot


def _find(
    reader: outlive.Reader, name: str, sequence: int | None, label: str | None
) -> outlive.SnapshotInfo:
    if sequence is None:
        found = reader.snapshot(label=label)
    elif label is None:
        found = next((kept for kept in reader.snapshots() if kept.sequence == sequence), None)
    else:
        message = "name a sequence or a label, not both"
        raise TypeError(message)
    if found is None:
        message = f"region {name} has no such state; it keeps {reader.snapshots()}"
        raise outlive.NotFound(message)
    return found


class Run(Closing):
    """A training run that goes on where it was, whatever ended it.

    It saves and loads the model, the optimizer, other `parts` such as a scheduler, and the state of
    torch's and Python's random numbers. `step` is how many steps are done.

    A save is sent while the next step is computed. What only `optimizer.step()` changes is sent
    from where it lies, and `optimizer.step()` waits if it must. The rest is copied. Call `settle()`
    before you change weights in another way.

    Starting the same run elsewhere stops this one: its next call raises `outlive.Fenced`.
    """

    def __init__(  # noqa: PLR0913
        self,
        name: str,
        *,
        model: Stateful,
        optimizer: torch.optim.Optimizer,
        keep: int = 2,
        pins: int = 0,
        copies: int = 0,
        session: outlive.Session | None = None,
        **parts: Stateful,
    ) -> None:
        """Begin the run, or go on with it. Its region is made at the first save.

        It keeps the last `keep` steps, and has room for so many `pins`. For each further pinned
        step it is copied to a larger region.
        """
        self.name = name
        self.step = 0
        self.notes: list[dict[str, Any]] = []
        """What was noted since the last save, if the run goes on."""
        self._session = session or outlive.connect()
        self._keep = keep
        self._slots = keep + 1 + pins
        self._pinned: set[int] = set()
        self._held: set[int] = set()
        self._copies = copies
        self._optimizer = optimizer
        self._parts: dict[str, Stateful] = {"model": model, "optimizer": optimizer, **parts}
        self._commit: outlive.Commit | None = None
        self._region: outlive.Region | None = None
        try:
            # First owned, then read: otherwise the former owner could add a step in between.
            self._region = self._session.open(name, take_over=True)
        except outlive.NotFound:
            pass
        else:
            self._resume(self._region)
        self._hook = optimizer.register_step_pre_hook(lambda *_: self._before_step())
        # The last save must not end with the interpreter.
        atexit.register(self.close)

    @property
    def pinned(self) -> list[int]:
        """The steps that are kept until they are unpinned, also across restarts."""
        return sorted(self._pinned)

    def unpin(self, step: int) -> None:
        """Let a pinned step go, from the next save on."""
        self._pinned.discard(step)

    def save(self, step: int, *, pin: bool = False) -> None:
        """Begin to save the state after so many steps. Raise what the save before ended with.

        It gets a label such as "step 1200", by which `load` and `load_into` find it.
        """
        self.settle()
        pinned = self._pinned | {step} if pin else self._pinned
        state = {
            "step": step,
            "pinned": sorted(pinned),
            "parts": {name: part.state_dict() for name, part in self._parts.items()},
            "random": _random(),
        }
        steady = self._steady()
        parts = _image.encode(
            state,
            own=lambda tensor: tensor if tensor.data_ptr() in steady else tensor.clone(),
        )
        size = _image.size(parts)
        if self._region is None:
            self._region = open_region(
                self._session,
                self.name,
                size,
                slots=self._slots,
                updates=_NOTES_BYTES,
                copies=self._copies,
                take_over=True,
            )
        self._hold(self._region, step)
        make_room(self._region, size)
        self._commit = self._region.begin_save(*parts, label=_label(step))
        self._pinned = pinned
        self.step = step

    def settle(self) -> outlive.Receipt | None:
        """Wait until the last save is committed. Return its receipt, the first time."""
        commit, self._commit = self._commit, None
        return commit.wait() if commit else None

    def note(self, **values: object) -> None:
        """Keep a few values, for example the loss, until the next save replaces them."""
        if self._region is None:
            message = "save the run first: notes follow a state"
            raise ValueError(message)
        self._region.append(json.dumps(values).encode())

    def close(self) -> None:
        """Wait for the last save, and let others go on with the run."""
        atexit.unregister(self.close)
        self._hook.remove()
        region, self._region = self._region, None
        if region is not None:
            with region:
                self.settle()

    def _before_step(self) -> None:
        self.settle()

    def _hold(self, region: outlive.Region, step: int) -> None:
        """Protect the pinned steps from the save of this one."""
        if self._held != self._pinned:
            region.hold(*_sequences(region, self._pinned).values())
            slots = self._keep + 1 + len(self._pinned)
            if self._session.describe(self.name).slots < slots:
                region.reshape(slots=slots)
        # If a pinned step is saved again, the new snapshot is the one to hold next time.
        self._held = self._pinned - {step}

    def _steady(self) -> set[int]:
        """Addresses of the tensors that only `optimizer.step()` changes, or nothing does."""
        groups = self._optimizer.param_groups
        weights = [weight for group in groups for weight in group["params"]]
        for part in self._parts.values():
            if isinstance(part, torch.nn.Module):
                # Also those that are not trained.
                weights += part.parameters()
        moments = [
            value
            for state in self._optimizer.state.values()
            for value in state.values()
            if isinstance(value, torch.Tensor)
        ]
        return {tensor.data_ptr() for tensor in weights + moments}

    def _resume(self, region: outlive.Region) -> None:
        found = region.load()
        if found.snapshot is None:
            return
        state = _image.decode(found.snapshot)
        missing = self._parts.keys() ^ state["parts"].keys()
        if missing:
            message = (
                f"run {self.name} was saved with other parts; the difference: {sorted(missing)}"
            )
            raise ValueError(message)
        for name, part in self._parts.items():
            part.load_state_dict(state["parts"][name])
        _set_random(state["random"])
        self.step = state["step"]
        self._pinned = set(_sequences(region, set(state["pinned"])))
        self.notes = [json.loads(bytes(update)) for update in found.updates]


def _label(step: int) -> str:
    return f"step {step}"


def _sequences(region: outlive.Region, steps: set[int]) -> dict[int, int]:
    """Return the newest snapshot of each of these steps that the region keeps."""
    kept = {snapshot.label: snapshot.sequence for snapshot in region.snapshots()}
    return {step: kept[_label(step)] for step in steps if _label(step) in kept}


def _random() -> dict[str, Any]:
    return {
        "torch": torch.get_rng_state(),
        "cuda": torch.cuda.get_rng_state_all() if torch.cuda.is_available() else [],
        "python": random.getstate(),
    }


def _set_random(state: dict[str, Any]) -> None:
    torch.set_rng_state(state["torch"])
    if state["cuda"] and torch.cuda.device_count() == len(state["cuda"]):
        torch.cuda.set_rng_state_all(state["cuda"])
    random.setstate(state["python"])
