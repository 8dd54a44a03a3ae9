"""What saving and loading cost in Python, beside torch, safetensors and numpy.

`cargo xtask peers python` runs this, and makes a table of its lines. The package must be built with
optimisation, as by `pip install ./python`.
"""

from __future__ import annotations

import argparse
import contextlib
import gc
import itertools
import json
import os
import tempfile
import time
import warnings
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
import safetensors.torch
import torch
import torch.distributed.checkpoint as dcp

import outlive.testing
import outlive.torch
from outlive._run._pace import Pace

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from concurrent.futures import Future

# Rounds that do not count: both slots, and each file, are written for the first time.
WARM_UP = 2
# After `dcp.async_save`, its thread frees the copy and holds the interpreter's lock meanwhile.
PAUSE_SECONDS = 0.5
MB = 1_000_000
# A sleep stands for an accelerator's step, which leaves the processors idle.
STEP_SECONDS = 0.1


class Times:
    """The seconds that each act has taken, round by round."""

    def __init__(self, size: int, subject: str) -> None:
        """All acts concern `size` bytes."""
        self._size, self._subject = size, subject
        self._seconds: dict[str, list[float]] = {}

    @contextlib.contextmanager
    def of(self, act: str) -> Iterator[None]:
        """Time a block."""
        began = time.perf_counter()
        yield
        self._seconds.setdefault(act, []).append(time.perf_counter() - began)

    def compare(self, ours: str, theirs: str, target: float | None = None) -> None:
        """Print the rates of two acts, and the ratio that the first should reach."""
        rates = {
            side: [self._size / seconds for seconds in self._seconds[act][WARM_UP:]]
            for side, act in {"ours": ours, "theirs": theirs}.items()
        }
        report(f"{ours}, {self._subject}", theirs, "bytes_per_second", target, rates)


class PacedDcp:
    """`dcp.async_save` under the rule of `Run.maybe_save`."""

    def __init__(self, model: torch.nn.Module, folder: Path) -> None:
        """Save this model."""
        self.ended: float | None = 0.0
        self._model, self._folder, self._pace = model, folder, Pace()

    def maybe_save(self, _step: int) -> bool:
        """Begin a save if it is due."""
        began = time.perf_counter()
        self._pace.note_step(began, save_ended=self.ended)
        if self.ended is None or not self._pace.is_due(began):
            return False
        self.ended = None
        saving = dcp.async_save(self._model.state_dict(), checkpoint_id=self._folder, no_dist=True)
        saving.add_done_callback(self._end)
        self._pace.note_save(began, time.perf_counter(), 1)
        return True

    def _end(self, saving: Future[object]) -> None:
        self.ended = time.perf_counter()
        saving.result()


def report(
    case: str, peer: str, unit: str, target: float | None, figures: dict[str, list[float]]
) -> None:
    """Print one line. `figures` has "ours" and "theirs"."""
    row = {"case": case, "peer": peer, "unit": unit, "target": target, **figures}
    print(json.dumps(row), flush=True)


def synced(path: Path) -> None:
    """Make a file persistent."""
    with path.open("rb") as file:
        os.fsync(file.fileno())


def model_of(tensors: int, size: int) -> torch.nn.Module:
    """Return a model with so many weights, in layers of at most 100."""
    weights = [torch.randn(size // 4 // tensors) for _ in range(tensors)]
    layers = (weights[at : at + 100] for at in range(0, tensors, 100))
    return torch.nn.ModuleList(map(torch.nn.ParameterList, layers))


def states(
    server: outlive.testing.Server, folder: Path, tensors: int, size: int, rounds: int
) -> None:
    """Compare the saves and loads of one model."""
    model, session = model_of(tensors, size), server.connect()
    times = Times(size, f"{tensors} tensors, {size // MB} MB")
    state, file = model.state_dict(), folder / "weights"
    optimizer = torch.optim.SGD(model.parameters(), lr=0.0)

    def run_of(name: str, *, lend: bool = False) -> outlive.torch.Run:
        options = {"keep": 1, "older": 0, "lend": lend, "session": session}
        return outlive.torch.Run(name, model=model, optimizer=optimizer, **options)

    with run_of("copies") as copies, run_of("lends", lend=True) as lends:
        for step in range(1, WARM_UP + rounds + 1):
            with times.of("Run.save until durable"):
                with times.of("the stall of Run.save"):
                    copies.save(step)
                copies.settle()
            with times.of("the stall with lend=True"):
                lends.save(step)
            lends.settle()
            # A save pauses the collector, whose work must not fall to the next act.
            gc.collect()
            with times.of("a clone of each tensor"):
                clones = {name: tensor.clone() for name, tensor in model.state_dict().items()}
            del clones
            with times.of("safetensors and fsync"):
                safetensors.torch.save_file(model.state_dict(), file)
                synced(file)
            with times.of("torch.save and fsync"):
                torch.save(model.state_dict(), folder / "pickle")
                synced(folder / "pickle")
            with times.of("dcp.async_save"):
                saving = dcp.async_save(state, checkpoint_id=folder / "dcp", no_dist=True)
            saving.result()
            time.sleep(PAUSE_SECONDS)
    sessions = {
        "load_into": session,
        "load_into over TCP": outlive.connect(server.context, shared_memory=False),
    }
    for _ in range(WARM_UP + rounds):
        for act, through in sessions.items():
            with times.of(act):
                outlive.torch.load_into({"parts": {"model": state}}, "copies", session=through)
        with times.of("safetensors"):
            for name, found in safetensors.torch.load_file(file).items():
                state[name].copy_(found)
        del found
        with times.of("resuming a Run"):
            resumed = run_of("copies")
        resumed.close()
    for name in ("copies", "lends"):
        outlive.torch.delete(name, session=session)
    times.compare("the stall of Run.save", "a clone of each tensor", 0.3)
    times.compare("the stall of Run.save", "dcp.async_save")
    times.compare("the stall with lend=True", "dcp.async_save")
    times.compare("Run.save until durable", "safetensors and fsync", 1)
    times.compare("Run.save until durable", "torch.save and fsync")
    times.compare("load_into", "safetensors", 1)
    times.compare("load_into over TCP", "safetensors")
    times.compare("resuming a Run", "load_into", 0.7)


def train(
    maybe_save: Callable[[int], bool], ended: Callable[[], float | None], rounds: int
) -> tuple[list[float], list[float]]:
    """Return, from each save to the next, the slowdown and the greatest age of a durable step."""
    saves: list[tuple[float, float]] = []
    durable: list[float] = []
    useful = 0.0
    for step in itertools.count(1):
        began = time.perf_counter()
        time.sleep(STEP_SECONDS)
        now = time.perf_counter()
        useful += now - began
        if len(durable) < len(saves) and (at := ended()) is not None:
            durable.append(at)
        if len(durable) > WARM_UP + rounds:
            break
        if maybe_save(step):
            # The save before may have ended only during this step's call.
            durable += [now] * (len(saves) - len(durable))
            saves.append((now, useful))
    pairs = list(itertools.pairwise(saves[WARM_UP : len(durable)]))
    slowdowns = [100 * ((b - a) / (then - before) - 1) for (a, before), (b, then) in pairs]
    ends = durable[WARM_UP + 1 :]
    return slowdowns, [1e6 * (end - a) for ((a, _), _), end in zip(pairs, ends, strict=True)]


def trainings(server: outlive.testing.Server, folder: Path, size: int, rounds: int) -> None:
    """Compare trainings that save as often as is due."""
    model, session = model_of(100, size), server.connect()
    with outlive.torch.Run("paced", model=model, keep=1, older=0, session=session) as run:
        background = run._saver.history.background  # noqa: SLF001
        ours = train(lambda step: run.maybe_save(step, last=None), lambda: background.ended, rounds)
    outlive.torch.delete("paced", session=session)
    peer = PacedDcp(model, folder / "dcp")
    theirs = train(peer.maybe_save, lambda: peer.ended, rounds)
    cases = {"a training's slowdown": "percent", "the age of its durable step": "microseconds"}
    for (case, unit), own, other in zip(cases.items(), ours, theirs, strict=True):
        figures = {"ours": own, "theirs": other}
        report(f"{case}, {size // MB} MB", "dcp.async_save", unit, 0.5, figures)


def large(server: outlive.testing.Server, folder: Path, size: int, rounds: int) -> None:
    """Compare a large save with the disk, and its resume with safetensors."""
    model, session, file = model_of(100, size), server.connect(), folder / "weights"
    times, options = Times(size, f"{size // MB} MB"), {"keep": 1, "older": 0, "session": session}
    file.write_bytes(b"")
    with outlive.torch.Run("large", model=model, **options) as run:
        for step in range(1, WARM_UP + rounds + 1):
            with times.of("Run.save until durable"):
                run.save(step)
                run.settle()
            with times.of("write and fsync"), file.open("r+b", buffering=0) as raw:
                raw.writelines(weight.numpy().data for weight in model.state_dict().values())
                os.fsync(raw.fileno())
    safetensors.torch.save_file(model.state_dict(), file)
    synced(file)
    for _ in range(WARM_UP + rounds):
        with times.of("resuming a Run"):
            resumed = outlive.torch.Run("large", model=model, **options)
        resumed.close()
        with times.of("safetensors"):
            model.load_state_dict(safetensors.torch.load_file(file))
    outlive.torch.delete("large", session=session)
    times.compare("Run.save until durable", "write and fsync", 0.9)
    times.compare("resuming a Run", "safetensors", 0.9)


def arrays(server: outlive.testing.Server, folder: Path, size: int, rounds: int) -> None:
    """Compare the loads of one array."""
    array, session = np.random.default_rng(0).random(size // 8), server.connect()
    times, file = Times(size, f"{size // MB} MB"), folder / "array.npy"
    np.save(file, array)
    synced(file)
    with session.open("array", size=2 * size + MB, max_snapshot=size, slots=2) as region:
        region.save(array)
    with session.heap("heap", size=size + MB) as heap:
        heap.array("array", array.shape)[:] = array
        heap.commit()

    def open_heap() -> outlive.Heap:
        return session.heap("heap", size=size + MB)

    acts: dict[str, Callable[[], object]] = {
        "session.load": lambda: session.load("array"),
        "numpy.load": lambda: np.load(file),
        "opening a heap": open_heap,
        "numpy.fromfile": lambda: np.fromfile(file),
    }
    for _ in range(WARM_UP + rounds):
        for act, load in acts.items():
            with times.of(act):
                loaded = load()
            if isinstance(loaded, outlive.Heap):
                loaded.close()
            del loaded
    for name in ("array", "heap"):
        session.delete(name)
    times.compare("session.load", "numpy.load", 0.6)
    times.compare("opening a heap", "numpy.fromfile", 0.5)


def main() -> None:
    """Compare everything, on small and large inputs."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--divide", type=int, default=1, help="make all inputs so much smaller")
    parser.add_argument(
        "cases", nargs="*", help="states, trainings, large or arrays; by default all"
    )
    arguments = parser.parse_args()
    rounds, divide = arguments.rounds, arguments.divide
    warnings.filterwarnings("ignore", module="torch.distributed.checkpoint")
    warnings.filterwarnings("ignore", "run paced ends without step")
    with (
        tempfile.TemporaryDirectory(dir=".") as name,
        outlive.testing.server(f"{9000 // divide}MiB", file=Path(name) / "unit") as server,
    ):
        folder, wanted = Path(name), arguments.cases or ["states", "trainings", "large", "arrays"]
        if "states" in wanted:
            for tensors, size in ((20_000, 40 * MB), (400, 200 * MB), (64, 1000 * MB)):
                states(server, folder, tensors // divide, size // divide, rounds)
        for measure, sizes in (
            (trainings, (100, 1000, 4000)),
            (large, (4000,)),
            (arrays, (10, 500)),
        ):
            for size in sizes if measure.__name__ in wanted else ():
                measure(server, folder, size * MB // divide, rounds)


if __name__ == "__main__":
    main()
