"""The files of a Trainer's checkpoint: what a run keeps for them, and how they are written."""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import hashlib
import json
import random
import shutil
import tempfile
from pathlib import Path
from typing import IO, Any

import numpy as np
import torch
import transformers
from transformers import GenerationConfig, PreTrainedModel, TrainerState, trainer_callback

import outlive
import outlive.torch
from outlive import _contents, _room, _steps, _versions
from outlive._state import _filling
from outlive._trainer import _adapters, _files, _log, _pretrained

# The files of a Trainer's checkpoint that `torch.save` writes, by the part of the state.
_FILES = {
    "model": "pytorch_model.bin",
    "optimizer": "optimizer.pt",
    "scheduler": "scheduler.pt",
    "scaler": "scaler.pt",
}


class Temporary:
    """The folder from which one rank resumes, of which a killed job leaves next to nothing.

    Its large files are links to temporary files without a name, which end with the process. The
    folder itself is in the Trainer's output folder, where the run's next job removes it.
    """

    def __init__(self, args: Any, run: str) -> None:  # noqa: ANN401
        """Note what earlier jobs have left. Once the run is taken, there may be a successor's."""
        self.name: str | None = None
        self._parent = Path(args.output_dir).absolute()
        # `push_to_hub` leaves names with this first character out.
        digest = hashlib.sha256(run.encode()).hexdigest()[:16]
        self._prefix = f"_outlive-{digest}-{args.process_index}-"
        self._left = list(self._parent.glob(f"{self._prefix}*"))
        self._folder: tempfile.TemporaryDirectory[str] | None = None
        self._unnamed: list[IO[bytes]] = []

    def write(self, saved: dict[str, Any], progress: dict[str, Any]) -> None:
        """Make the folder, and remove those of earlier jobs."""
        for left in self._left:
            shutil.rmtree(left, ignore_errors=True)
        self._parent.mkdir(parents=True, exist_ok=True)
        self._folder = tempfile.TemporaryDirectory(prefix=self._prefix, dir=self._parent)
        self.name = self._folder.name
        for key in _FILES.keys() & saved.keys():
            self._unnamed.append(file := tempfile.TemporaryFile())  # noqa: SIM115
            Path(self.name, _FILES[key]).symlink_to(f"/proc/self/fd/{file.fileno()}")
        write(saved, progress, Path(self.name))

    def remove(self) -> None:
        """Remove the folder, if there is one."""
        folder, self._folder, self.name = self._folder, None, None
        if folder is not None:
            folder.cleanup()
        while self._unnamed:
            with self._unnamed.pop() as file:
                # A loader's forked workers keep it open.
                file.truncate(0)


def contents(trainer: Any, log: _log.Log) -> dict[str, Any]:  # noqa: ANN401
    """Return what `write` and `export` need. Its tensors are those of the Trainer."""
    parts = {
        "model": trainer.model,
        "optimizer": trainer.optimizer,
        "scheduler": trainer.lr_scheduler,
        "scaler": getattr(trainer.accelerator, "scaler", None),
    }
    stream, lines = log.split(trainer.state.log_history)
    return {
        **{key: part.state_dict() for key, part in parts.items() if part is not None},
        "config": _config(trainer.model),
        "generation_config": _generation_config(trainer.model),
        "has_tokenizer": _files.processor_of(trainer) is not None,
        "progress": _progress(trainer, lines),
        "log": stream,
        "ranks": trainer.args.world_size,
        "random_file": _random_file(trainer.args),
        "random": _random(is_distributed=trainer.args.world_size > 1),
    }


def progress_in(saved: dict[str, Any]) -> dict[str, Any]:
    """Return the Trainer's state with its whole log."""
    progress: dict[str, Any] = json.loads(saved["progress"])
    progress["log_history"][:0] = _log.lines_in(saved.get("log", b""))
    return progress


def write(saved: dict[str, Any], progress: dict[str, Any], folder: Path) -> None:
    """Write the files from which one rank resumes."""
    _files.write(added := saved.get("files", {}), folder)
    for key, file in {**_FILES, "random": Path(saved["random_file"]).name}.items():
        if key in saved:
            torch.save(saved[key], folder / file)
    for key in ("config", "generation_config"):
        if saved.get(key) is not None and f"{key}.json" not in added:
            (folder / f"{key}.json").write_text(saved[key], encoding="utf-8")
    (folder / "trainer_state.json").write_text(json.dumps(progress), encoding="utf-8")


def renew_random(args: Any, folder: Path) -> None:  # noqa: ANN401
    """Replace this rank's random numbers in the folder with the present ones."""
    torch.save(_random(is_distributed=args.world_size > 1), folder / _random_file(args))


def export(session: outlive.Session, name: str, step: int | None, folder: Path) -> list[str]:
    """Write the files of all ranks. Return what the user must do about the rest."""
    parts, randoms = _load(session, name, step)
    saved = parts.pop("trainer")
    folder.mkdir(parents=True, exist_ok=True)
    if any(folder.iterdir()):
        # Its weights might be preferred to the exported ones.
        message = f"{folder} is not empty"
        raise FileExistsError(message)
    write(saved, progress_in(saved), folder)
    _adapters.write(saved.get("adapters", {}), folder)
    for file, state in randoms.items():
        torch.save(state, folder / file)
    lacks = []
    if saved.get("config") is not None:
        try:
            _pretrained.add_shards(saved["model"], folder)
        except (AttributeError, LookupError, RuntimeError, TypeError, ValueError) as error:
            lacks.append(
                f"is of a model that transformers cannot build ({error}), so `from_pretrained` may "
                "miss weights: build it, and give `pytorch_model.bin` to its `load_state_dict`"
            )
    ranks = saved.get("ranks", len(randoms) + 1)
    if len(randoms) + 1 < ranks:
        lacks.append(
            f"has the random numbers (rng_state_*.pth) of only {len(randoms) + 1} of {ranks} "
            "ranks: a training that resumes from it is not exact"
        )
    # Runs of earlier versions do not say whether they had one.
    if saved.get("has_tokenizer", saved.get("config") is not None):
        lacks.append(f"has no tokenizer or processor: call its `save_pretrained({str(folder)!r})`")
    if parts:
        torch.save(parts, folder / "parts.pt")
        lacks.append(
            f"has the parts {list(parts)} in parts.pt, which the Trainer does not load: give them "
            "their states from `torch.load`"
        )
    return lacks


def _load(
    session: outlive.Session, name: str, step: int | None
) -> tuple[dict[str, Any], dict[str, object]]:
    """Return the parts of rank 0, and the other ranks' random numbers by their files."""
    # This waits for a save of this process.
    outlive.torch.steps(name, session=session)
    for _ in range(_contents.ATTEMPTS):
        # After a kill, the last step of rank 0 may be one that another rank lacks.
        kept = [at for at in _contents.complete(session, name) if step in (None, at.save.step)]
        if not kept or kept[-1].ranks == 1:
            break
        last = kept[-1]
        # A living job may overwrite the step meanwhile. `export` warns of unreadable ranks.
        with contextlib.suppress(outlive.NotFound, outlive.Corrupt):
            state = outlive.torch.load(name, label=_label(last, 0), session=session)
            parts = _parts_in(state, name)
            return parts, dict(_random_of(session, name, last, at) for at in range(1, last.ranks))
    return _parts_in(outlive.torch.load(name, step=step, session=session), name), {}


def _parts_in(state: dict[str, Any], name: str) -> dict[str, Any]:
    parts: dict[str, Any] = state.get("parts", {})
    if "trainer" not in parts:
        message = f"region {name} holds no run of outlive.transformers"
        raise outlive.Invalid(message)
    return parts


def _label(kept: _steps.Kept, rank: int) -> str:
    return _steps.label(kept.save, rank, kept.ranks)


def _random_of(
    session: outlive.Session, name: str, kept: _steps.Kept, rank: int
) -> tuple[str, object]:
    """Return a rank's file of random numbers, without reading its copy of the weights."""

    def read(reader: outlive.Reader) -> tuple[str, object]:
        snapshot = reader.snapshot(label=_label(kept, rank))
        if snapshot is None:
            message = f"rank {rank} of run {name} no longer keeps step {kept.save.step}"
            raise outlive.NotFound(message)
        file, state = (
            _filling.load_member(reader, snapshot, ("parts", "trainer", key))
            for key in ("random_file", "random")
        )
        return Path(file).name, state

    return _room.read(session, _steps.region_of(name, rank), read)


def _config(model: Any) -> str | None:  # noqa: ANN401
    """Return the configuration with what `save_pretrained` adds to it."""
    # With the base model's configuration, the weights of adapters would load as random ones.
    has_adapters = any(getattr(part, "peft_config", None) for part in model.modules())
    if has_adapters or not hasattr(getattr(model, "config", None), "to_json_string"):
        return None
    config = json.loads(model.config.to_json_string())
    if isinstance(model, PreTrainedModel):
        # `from_pretrained` converts the weights to this type. Before 4.56, it had another key.
        key = "torch_dtype" if _versions.is_before(transformers, "4.56") else "dtype"
        config[key] = str(model.dtype).removeprefix("torch.")
        config["architectures"] = [type(model).__name__]
    return json.dumps(config, indent=2)


def _generation_config(model: Any) -> str | None:  # noqa: ANN401
    config = getattr(model, "generation_config", None)
    if not isinstance(config, GenerationConfig):
        return None
    # As `save_pretrained`, which leaves out what belongs to this process.
    config = copy.copy(config)
    config.compile_config = None
    return str(config.to_json_string())


def _progress(trainer: Any, lines: list[dict[str, Any]]) -> str:  # noqa: ANN401
    """Return the Trainer's state as its own checkpoints have it, with these lines as its log."""
    callbacks = [*trainer.callback_handler.callbacks, trainer.control]
    stateful: Any = [it for it in callbacks if isinstance(it, trainer_callback.ExportableState)]
    progress = {
        field.name: getattr(trainer.state, field.name) for field in dataclasses.fields(TrainerState)
    }
    progress["stateful_callbacks"] = TrainerState(stateful_callbacks=stateful).stateful_callbacks
    return json.dumps({**progress, "log_history": lines})


def _random_file(args: Any) -> str:  # noqa: ANN401
    return f"rng_state_{args.process_index}.pth" if args.world_size > 1 else "rng_state.pth"


def _random(*, is_distributed: bool) -> dict[str, Any]:
    kind, keys, *rest = np.random.get_state()  # noqa: NPY002
    state = {
        "python": random.getstate(),
        "numpy": (kind, np.asarray(keys).tolist(), *rest),
        "cpu": torch.get_rng_state(),
    }
    if torch.cuda.is_available():
        cuda = torch.cuda
        state["cuda"] = cuda.get_rng_state_all() if is_distributed else cuda.get_rng_state()
    return state
