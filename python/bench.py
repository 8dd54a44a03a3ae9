"""What saving and loading a model costs, beside torch and safetensors, in turns in one run.

    target/python/venv/bin/pip install torch numpy safetensors
    OUTLIVE_COMMAND=target/release/outlive target/python/venv/bin/python python/bench.py

The package must be built with optimisation: `maturin develop --release`.
"""

from __future__ import annotations

import argparse
import itertools
import os
import statistics
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING

import safetensors.torch
import torch
import torch.distributed.checkpoint as dcp

import outlive.testing
import outlive.torch

if TYPE_CHECKING:
    from collections.abc import Callable

TENSORS = 64
# Rounds that do not count: both slots, and each file, are written for the first time.
WARM_UP = 2
# Stands for a step on a GPU, during which the host has nothing to do.
STEP_SECONDS = 2.0

Cases = dict[str, "Callable[[], float]"]


def timed(act: Callable[[], object]) -> float:
    """Return how long something takes, in seconds."""
    began = time.perf_counter()
    act()
    return time.perf_counter() - began


def synced(path: Path) -> None:
    """Make a file persistent."""
    with path.open("rb") as file:
        os.fsync(file.fileno())


def blocked(run: outlive.torch.Run, model: torch.nn.Module, folder: Path) -> Cases:
    """Measure how long a training loop is blocked for a save."""

    def ours() -> float:
        stood = timed(lambda: run.save(run.step + 1))
        time.sleep(STEP_SECONDS)
        return stood + timed(run.settle)

    def theirs() -> float:
        saves = []
        state = {"model": model.state_dict()}
        target = folder / "async"
        stood = timed(
            lambda: saves.append(dcp.async_save(state, checkpoint_id=target, no_dist=True))
        )
        saves.pop().result()
        # Its thread now frees the copy, and holds the interpreter's lock meanwhile.
        time.sleep(STEP_SECONDS)
        return stood

    return {"outlive.torch.Run": ours, "dcp.async_save": theirs}


def saved(run: outlive.torch.Run, state: dict[str, torch.Tensor], folder: Path) -> Cases:
    """Measure a save that survives a loss of power."""

    def ours() -> None:
        run.save(run.step + 1)
        run.settle()

    def file(name: str, save: Callable[[Path], object]) -> Callable[[], float]:
        def write() -> None:
            save(folder / name)
            synced(folder / name)

        return lambda: timed(write)

    # As with Outlive's two slots, a crash during a save leaves the state before it.
    slots = itertools.cycle([folder / "by-hand-0", folder / "by-hand-1"])

    def by_hand() -> None:
        path = next(slots)
        with path.open("r+b" if path.exists() else "wb") as to:
            for tensor in state.values():
                to.write(tensor.view(torch.uint8).numpy())
        synced(path)

    return {
        "outlive.torch.Run": lambda: timed(ours),
        "torch.save, fsync": file("torch", lambda path: torch.save(state, path)),
        "safetensors, fsync": file(
            "safetensors", lambda path: safetensors.torch.save_file(state, path)
        ),
        "write, fsync": lambda: timed(by_hand),
    }


def loaded(state: dict[str, torch.Tensor], server: outlive.testing.Server, folder: Path) -> Cases:
    """Measure a load into a model that is there."""
    session, remote = server.connect(), outlive.connect(server.context, shared_memory=False)

    def load_into(session: outlive.Session) -> float:
        wanted = {"parts": {"model": state}}
        return timed(lambda: outlive.torch.load_into(wanted, "run", session=session))

    def copy(found: dict[str, torch.Tensor]) -> None:
        for name, tensor in state.items():
            tensor.copy_(found[name])

    return {
        "outlive.torch.load_into": lambda: load_into(session),
        "the same over TCP": lambda: load_into(remote),
        "outlive.torch.load, copied": lambda: timed(
            lambda: copy(outlive.torch.load("run", session=session)["parts"]["model"])
        ),
        "safetensors, from the page cache": lambda: timed(
            lambda: copy(safetensors.torch.load_file(folder / "safetensors"))
        ),
    }


def compare(title: str, cases: Cases, rounds: int) -> None:
    """Let the first case take turns with each of the others, and print the medians."""
    (our_name, ours), *others = cases.items()
    print(f"\n{title:36} {'theirs':>9}   {our_name}")
    for name, theirs in others:
        rounds_run = [(ours(), theirs()) for _ in range(WARM_UP + rounds)]
        our, their = map(statistics.median, zip(*rounds_run[WARM_UP:], strict=True))
        print(f"  {name:34} {their * 1e3:6.0f} ms {our * 1e3:8.1f} ms {our / their:7.3f}")


def main() -> None:
    """Compare everything for one size."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024, help="size of the model")
    parser.add_argument("--rounds", type=int, default=9)
    arguments = parser.parse_args()
    elements = arguments.mib * (1 << 20) // 4 // TENSORS
    model = torch.nn.Module()
    for at in range(TENSORS):
        model.register_parameter(f"w{at}", torch.nn.Parameter(torch.randn(elements)))
    state = {name: tensor.detach() for name, tensor in model.state_dict().items()}
    room = f"{arguments.mib * 8 + 512}MiB"
    with tempfile.TemporaryDirectory(dir=".") as folder:
        path = Path(folder)
        with outlive.testing.server(room, file=path / "unit") as server:
            session = server.connect()
            print(f"{arguments.mib} MiB, {arguments.rounds} rounds; the ratio is ours to theirs")
            optimizer = torch.optim.SGD(model.parameters(), lr=0.0)
            with outlive.torch.Run(
                "run", model=model, optimizer=optimizer, session=session, keep=1
            ) as run:
                compare("saved, persistent", saved(run, state, path), arguments.rounds)
                compare("the loop is blocked", blocked(run, model, path), arguments.rounds)
                compare("loaded into a model", loaded(state, server, path), arguments.rounds)


if __name__ == "__main__":
    main()
