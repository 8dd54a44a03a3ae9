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
import warnings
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
# After `dcp.async_save`, its thread frees the copy and holds the interpreter's lock meanwhile.
PAUSE_SECONDS = 0.5

Cases = dict[str, "Callable[[], tuple[float, ...]]"]
"""Each case returns its times, in seconds."""


def timed(act: Callable[[], object]) -> float:
    """Return how long something takes, in seconds."""
    began = time.perf_counter()
    act()
    return time.perf_counter() - began


def synced(path: Path) -> None:
    """Make a file persistent."""
    with path.open("rb") as file:
        os.fsync(file.fileno())


def saves(runs: dict[str, outlive.torch.Run], model: torch.nn.Module, folder: Path) -> Cases:
    """Measure how long a loop stands still for a save, and when that survives a loss of power."""
    state = model.state_dict()

    def ours(run: outlive.torch.Run) -> Callable[[], tuple[float, float]]:
        def save() -> tuple[float, float]:
            stood = timed(lambda: run.save(run.step + 1))
            return stood, stood + timed(run.settle)

        return save

    def asynchronous() -> tuple[float, float]:
        begun = []
        options = {"checkpoint_id": folder / "async", "no_dist": True}
        stood = timed(lambda: begun.append(dcp.async_save(model.state_dict(), **options)))
        rest = timed(begun.pop().result)
        time.sleep(PAUSE_SECONDS)
        return stood, stood + rest

    def file(name: str, save: Callable[[Path], object]) -> tuple[float, float]:
        stood = timed(lambda: save(folder / name))
        return stood, stood + timed(lambda: synced(folder / name))

    # As with Outlive's two slots, a crash during a save leaves the state before it.
    slots = itertools.cycle(["by-hand-0", "by-hand-1"])

    def by_hand(path: Path) -> None:
        with path.open("r+b" if path.exists() else "wb") as to:
            for tensor in state.values():
                to.write(tensor.view(torch.uint8).numpy())

    return {
        **{name: ours(run) for name, run in runs.items()},
        "dcp.async_save": asynchronous,
        "torch.save, fsync": lambda: file("torch", lambda path: torch.save(state, path)),
        "safetensors, fsync": lambda: file(
            "safetensors", lambda path: safetensors.torch.save_file(state, path)
        ),
        "write, fsync": lambda: file(next(slots), by_hand),
    }


def loads(state: dict[str, torch.Tensor], server: outlive.testing.Server, folder: Path) -> Cases:
    """Measure a load into a model that is there."""
    session, remote = server.connect(), outlive.connect(server.context, shared_memory=False)

    def load_into(session: outlive.Session) -> tuple[float]:
        wanted = {"parts": {"model": state}}
        return (timed(lambda: outlive.torch.load_into(wanted, "copies", session=session)),)

    def copy(load: Callable[[], dict[str, torch.Tensor]]) -> tuple[float]:
        return (timed(lambda: [state[name].copy_(found) for name, found in load().items()]),)

    return {
        "outlive.torch.load_into": lambda: load_into(session),
        "the same over TCP": lambda: load_into(remote),
        "outlive.torch.load, copied": lambda: copy(
            lambda: outlive.torch.load("copies", session=session)["parts"]["model"]
        ),
        "safetensors, from the page cache": lambda: copy(
            lambda: safetensors.torch.load_file(folder / "safetensors")
        ),
    }


def compare(columns: list[str], cases: Cases, rounds: int) -> dict[str, list[float]]:
    """Let the cases take turns. Print and return the medians of each."""
    times = [{name: case() for name, case in cases.items()} for _ in range(WARM_UP + rounds)]
    print(f"\n{'':34}" + "".join(f"{column:>30}" for column in columns))
    medians = {}
    for name in cases:
        series = list(zip(*(of_round[name] for of_round in times[WARM_UP:]), strict=True))
        medians[name] = [statistics.median(column) for column in series]
        cells = (
            f"{median * 1e3:.1f} ms ({min(column) * 1e3:.0f} to {max(column) * 1e3:.0f})"
            for median, column in zip(medians[name], series, strict=True)
        )
        print(f"{name:34}" + "".join(f"{cell:>30}" for cell in cells), flush=True)
    return medians


def main() -> None:
    """Compare everything for one size."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024, help="size of the model")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    warnings.filterwarnings("ignore", module="torch.distributed.checkpoint")
    elements = arguments.mib * (1 << 20) // 4 // TENSORS
    model = torch.nn.Module()
    for at in range(TENSORS):
        model.register_parameter(f"w{at}", torch.nn.Parameter(torch.randn(elements)))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.0)
    room = f"{arguments.mib * 6 + 512}MiB"
    with (
        tempfile.TemporaryDirectory(dir=".") as folder,
        outlive.testing.server(room, file=Path(folder) / "unit") as server,
    ):
        print(f"{arguments.mib} MiB, medians of {arguments.rounds} rounds (least to most)")
        options = {"model": model, "optimizer": optimizer, "keep": 1, "older": 0}
        with (
            outlive.torch.Run("copies", session=server.connect(), **options) as copies,
            outlive.torch.Run("lends", session=server.connect(), lend=True, **options) as lends,
        ):
            cases = saves({"Run": copies, "Run, lend=True": lends}, model, Path(folder))
            saved = compare(["the loop stands still", "persistent"], cases, arguments.rounds)
        for name in ("Run", "Run, lend=True"):
            stood = saved[name][0] / saved["dcp.async_save"][0]
            faster = saved["torch.save, fsync"][1] / saved[name][1]
            print(
                f"{name} stands still {stood:.4f} times as long as dcp.async_save, and is "
                f"{faster:.2f} times as fast as torch.save with fsync"
            )
        cases = loads(model.state_dict(), server, Path(folder))
        compare(["loaded into a model"], cases, arguments.rounds)


if __name__ == "__main__":
    main()
