"""What a run keeps of the checkpoints that the Trainer itself writes to the local disk.

Those are the best model, and the files that a callback or a subclass adds.
"""

from __future__ import annotations

import contextlib
import re
import tempfile
import warnings
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import torch

import outlive
import outlive.torch
from outlive import _steps

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from outlive._trainer._parts import TrainerRun

Files = dict[str, torch.Tensor]
"""The bytes of files, by their paths within a folder."""

# The methods with which a Trainer writes and reads its checkpoints.
_CHECKPOINTING = (
    "save_model",
    "_save",
    "_save_checkpoint",
    "_save_optimizer_and_scheduler",
    "_save_rng_state",
    "_save_scaler",
    "_load_from_checkpoint",
    "_load_optimizer_and_scheduler",
    "_load_rng_state",
    "_load_scaler",
)
# The files of a checkpoint that only a training needs.
_OF_TRAINING = re.compile(
    r"(optimizer|scheduler|scaler)\.pt|rng_state(_\d+)?\.pth|trainer_state\.json"
)
# The others that the Trainer writes, except for those of a tokenizer or processor.
_OF_MODEL = re.compile(
    r"(pytorch_)?model(-\d+-of-\d+)?\.(bin|safetensors)(\.index\.json)?|(generation_)?config\.json"
    r"|([^/]+/)?adapter_(config\.json|model\.(bin|safetensors))|training_args\.bin|README\.md|\w+\.py"
)
# The last committed step may still name the best model before the newest.
_KEPT_BEST_MODELS = 2


class Added:
    """The files that a callback or a subclass adds to the Trainer's checkpoints.

    They fit only the step of their checkpoint. So a run that has such code saves no step until the
    first checkpoint shows whether it adds files, and if it does, only the steps of checkpoints.
    """

    def __init__(self, trainer: Any) -> None:  # noqa: ANN401
        self._trainer = trainer
        self._methods = _own_code([(trainer, method) for method in _CHECKPOINTING])
        self._is_watching = False
        # Whether a checkpoint has had added files; None before the first.
        self._adds: bool | None = None
        self._files: Files = {}
        self._step: int | None = None
        self._of_processor: set[str] | None = None
        # When each file of the newest checkpoint had been changed, before the callbacks ran.
        self._before_callbacks: dict[str, int] = {}

    def state(self) -> dict[str, Any]:
        return {"adds_files": self._adds, "files": self._files, "files_step": self._step}

    def load(self, saved: dict[str, Any]) -> None:
        # Runs of earlier versions lack these.
        self._adds, self._step = saved.get("adds_files"), saved.get("files_step")
        self._files = saved.get("files", {})

    def begin_training(self, run: TrainerRun, parts: Collection[object], *, keeps: bool) -> None:
        """Look for code that may add files. The run keeps the state of `parts` anyway."""
        callbacks = self._trainer.callback_handler.callbacks
        others = [it for it in callbacks if not any(it is part for part in parts)]
        code = self._methods + _own_code([(callback, "on_save") for callback in others])
        self._is_watching = keeps and any(run.together("train", lambda: bool(code)))
        if not self._is_watching:
            self.load({})
        elif code and self._adds is not False:
            effect = (
                f"saves only with the Trainer's checkpoints, unless the first shows that "
                f"{', '.join(code)} add nothing to them"
                if self._has_checkpoints
                else f"does not keep what {', '.join(code)} may add to a checkpoint, since the "
                "Trainer writes none"
            )
            message = (
                f"run {run.name} {effect}: pass the state that the training depends on as parts, "
                "and keep_files=False, as in `resume(trainer, name, ema=ema, keep_files=False)`"
            )
            warnings.warn(message, stacklevel=2)

    def before_callbacks(self, run: TrainerRun) -> None:
        """Note the files of the new checkpoint. What callbacks write may have any name."""
        if self._is_watching:
            run.together("checkpoint", lambda: None)

            def note() -> None:
                self._before_callbacks = {it: self._changed_at(it) for it in _names(self._folder)}

            run.together("checkpoint", note)

    def take_from_checkpoint(self, run: TrainerRun) -> None:
        """Read the files of the checkpoint that all ranks have just written."""
        if not self._is_watching:
            return
        step = self._trainer.state.global_step
        run.together("checkpoint", lambda: None)

        def read() -> bool:
            self._files, self._step = _read(self._folder, self._is_added), step
            return bool(self._files)

        self._adds = any(run.together("checkpoint", read)) or bool(self._adds)

    def has_files_of(self, step: int) -> bool:
        """Tell whether checkpoints have added files, and the last one is of this step."""
        return bool(self._adds) and step == self._step

    def lacks_files_of(self, step: int) -> bool:
        """Tell whether checkpoints have added files, and none is of this step."""
        return bool(self._adds) and step != self._step

    def allows(self, step: int) -> bool:
        """Tell whether a job could resume from this step with all that it needs."""
        is_unknown = self._is_watching and self._adds is None and self._has_checkpoints
        return not (is_unknown or self.lacks_files_of(step))

    @property
    def _has_checkpoints(self) -> bool:
        return bool(self._trainer.args.save_strategy != "no")

    @property
    def _folder(self) -> Path:
        return Path(self._trainer.args.output_dir, f"checkpoint-{self._trainer.state.global_step}")

    def _changed_at(self, name: str) -> int:
        return (self._folder / name).stat().st_mtime_ns

    def _is_added(self, name: str) -> bool:
        if self._before_callbacks.get(name) != self._changed_at(name):
            return True
        if self._of_processor is None:
            # Only a processor knows the names of its files.
            with tempfile.TemporaryDirectory(dir=self._trainer.args.output_dir) as scratch:
                if (processor := processor_of(self._trainer)) is not None:
                    processor.save_pretrained(scratch)
                self._of_processor = set(_names(Path(scratch)))
        is_standard = _OF_TRAINING.fullmatch(name) or _OF_MODEL.fullmatch(name)
        return not is_standard and name not in self._of_processor


class Best:
    """The model files of the best checkpoint, in a region of their own with its folder's name.

    They are stored before the first step that names them, and written back when a job resumes.
    """

    def __init__(self, trainer: Any, run: TrainerRun, copies: int) -> None:  # noqa: ANN401
        self._trainer, self._run, self._copies = trainer, run, copies
        self._region = _steps.best_of(run.name)
        self._stored: str | None = None
        # The same on all ranks.
        self._is_due = False
        self._lost: Path | None = None

    def restore(self, progress: dict[str, Any]) -> None:
        """Write the best checkpoint that a saved `TrainerState` names, and correct its path."""
        path = progress.get("best_model_checkpoint")
        label = self._run.together("resume", lambda: path and Path(path).name)[0]
        if not label:
            return
        folder = Path(self._trainer.args.output_dir, label)
        if any(self._run.together("resume", lambda: self._write_back(folder))):
            progress["best_model_checkpoint"] = str(folder)

    def begin_training(self) -> None:
        """Warn if the best checkpoint is missing. One that is only on the disk is stored next."""
        state, args = self._trainer.state, self._trainer.args
        best, self._is_due = state.best_model_checkpoint, state.best_metric is not None
        if not best and state.best_global_step and args.load_best_model_at_end:
            # Some versions of the Trainer have dropped the missing path by now.
            best = Path(args.output_dir, f"checkpoint-{state.best_global_step}")
            state.best_model_checkpoint = str(best) if best.exists() else None
        if best and args.should_save and not Path(best).exists():
            self._lost = Path(best)
            warnings.warn(self._loss(), stacklevel=3)

    def note_checkpoint(self) -> None:
        """Let the next `store` look whether the Trainer's new checkpoint is the best."""
        state = self._trainer.state
        self._is_due = state.best_metric is not None
        if self._stored == f"checkpoint-{state.global_step}":
            self._stored = None

    def store(self) -> None:
        """Store the best checkpoint if it is new. All ranks call this before they save a step."""
        if self._is_due:
            self._run.together("save", self._store_if_new)
            self._is_due = False

    def refuse_if_lost(self) -> None:
        """Raise if the training was to end with a best model that is missing."""
        best = self._trainer.state.best_model_checkpoint
        if (
            self._lost
            and self._trainer.args.load_best_model_at_end
            and not (best and Path(best).exists())
        ):
            message = f"the training has ended with its last weights, because {self._loss()}"
            raise outlive.NotFound(message)

    def _loss(self) -> str:
        return (
            f"the best model of run {self._run.name} was in {self._lost}, which this host lacks, "
            f"and region {self._region} too: put it there, or turn `load_best_model_at_end` off"
        )

    def _write_back(self, folder: Path) -> bool:
        if not self._trainer.args.should_save:
            return False
        session = self._run.session
        try:
            files = outlive.torch.load(self._region, label=folder.name, session=session)
        except (outlive.NotFound, outlive.Corrupt):
            return False
        # A folder of this name may be from a job that was killed while it wrote, or was replaced.
        write(files, folder)
        self._stored, newest = folder.name, session.read(self._region).snapshot()
        if self._trainer.is_world_process_zero() and newest and newest.label != folder.name:
            # Otherwise the models of jobs that die before their first step would displace it.
            self._save(files, folder.name)
        return True

    def _store_if_new(self) -> None:
        best = self._trainer.state.best_model_checkpoint
        if not (best and self._trainer.is_world_process_zero()) or Path(best).name == self._stored:
            return
        if files := _read(Path(best), lambda name: not _OF_TRAINING.fullmatch(name)):
            self._save(files, Path(best).name)

    def _save(self, files: Files, label: str) -> None:
        options = {"keep": _KEPT_BEST_MODELS, "copies": self._copies}
        try:
            outlive.torch.save(
                files, self._region, run=self._run, label=label, session=None, **options
            )
        except outlive.Full as error:
            error.add_note(
                f"Region {self._region} keeps the best model: enlarge the unit, or pass older=0."
            )
            raise
        self._stored = label


def write(files: Files, folder: Path) -> None:
    """Give a folder these files. Those that it has already stay untouched."""
    for name, content in files.items():
        if Path(name).is_absolute() or ".." in Path(name).parts:
            message = f"the saved file {name} would lie outside of {folder}"
            raise outlive.Invalid(message)
        with contextlib.suppress(FileNotFoundError):
            if torch.equal(_content(folder / name), content):
                continue
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content.numpy().data)


def processor_of(trainer: Any) -> Any:  # noqa: ANN401
    """Return the tokenizer or other processor that the Trainer's checkpoints have, or None."""
    own = trainer.processing_class
    return getattr(trainer.data_collator, "tokenizer", None) if own is None else own


def is_standard(method: object) -> bool:
    """Tell whether a method is one of transformers' or of this package."""
    # Not `__module__`, which `functools.wraps` copies.
    module = getattr(method, "__globals__", {}).get("__name__", "")
    return module.partition(".")[0] in ("transformers", "outlive")


def _own_code(hooks: list[tuple[object, str]]) -> list[str]:
    return [
        f"{type(owner).__name__}.{method}"
        for owner, method in hooks
        if hasattr(owner, method) and not is_standard(getattr(owner, method))
    ]


def _names(folder: Path) -> list[str]:
    return sorted(str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file())


def _read(folder: Path, is_wanted: Callable[[str], bool]) -> Files:
    return {name: _content(folder / name) for name in _names(folder) if is_wanted(name)}


def _content(path: Path) -> torch.Tensor:
    return torch.from_numpy(np.fromfile(path, dtype=np.uint8))
