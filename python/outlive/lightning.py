"""Keeps the checkpoints of Lightning in regions.

    checkpoints = outlive.lightning.CheckpointIO("run-17")
    trainer = lightning.Trainer(plugins=[checkpoints])
    trainer.fit(module, ckpt_path=checkpoints.latest())

Each checkpoint has a region of its own, and the region with the run's name lists them. Lightning
looks for checkpoints in the file system, so each path gets a small marker file, and a host that
lacks one gets it again. The file at a path alone decides what is loaded: a marker gives the one
save that it names or an error, and any other file is loaded as it is. Lightning's own scratch
files are no progress of the run, so they stay ordinary files.
"""

from __future__ import annotations

import contextlib
import hashlib
import inspect
import io
import json
import os
import re
import secrets
import shutil
import threading
import time
import traceback
import warnings
from pathlib import Path
from typing import Any, NamedTuple, cast

import torch
from lightning.pytorch import plugins
from lightning.pytorch.utilities import rank_zero_only

import outlive
from outlive import _room
from outlive._checkpoint import _claim, _markers, _shelf
from outlive._checkpoint._markers import Marker
from outlive._state import _filling, _image

# How the list of checkpoints begins, with the version of its format.
_LIST = b"outlive.lightning 1\n"
_LABEL = "lightning "
# Ends the label of a checkpoint in the format of `torch.save`.
_PICKLED = " pickled"
# In the label of a checkpoint from which a Trainer cannot resume.
_WEIGHTS = " weights"
# Fabric saves any dictionary, so only a comparison with the others shows which are exports. These
# are in the labels of one with an optimizer's state, and of one with nothing but tensors.
_FULL = " full"
_TENSORS = " tensors"
# The checkpoint, and the one that replaces it.
_SLOTS = 2
# Under `AsyncCheckpointIO`, one thread saves while another removes or loads.
_CHANGING = threading.RLock()
# How often to load when a living job replaces the checkpoint meanwhile.
_LOAD_ATTEMPTS = 3
# The resolution of the times of snapshots.
_TICK_SECONDS = 0.001
# What Lightning saves only to load it a moment later: in its tuner, and from spawned processes.
_SCRATCH = re.compile(r"\.(lr_find_.*|scale_batch_size_.*|temp)\.ckpt")


class _List(NamedTuple):
    """The last commit of the run's region."""

    job: str | None
    labels: dict[str, str]
    """The label of each path's snapshot, in the order in which they were saved."""


class CheckpointIO(plugins.CheckpointIO):
    """Saves, loads and removes checkpoints for a `Trainer` or `Fabric`, by their paths.

    The name belongs to the job that started last. Its first save stops an earlier job, whose saves
    then fail with `outlive.Fenced`. A process that only loads stops nobody.
    """

    def __init__(
        self,
        name: str,
        *,
        session: outlive.Session | None = None,
        copies: int = 0,
        take_over: bool = False,
    ) -> None:
        """Keep checkpoints under this name, on so many units as `copies` says.

        `take_over` writes them even if another job has done so since this process last did, and
        replaces those of another host without having loaded one.
        """
        super().__init__()
        self.name = name
        self.session = session or outlive.connect()
        self._claim = _claim.Claim(
            self.session, name, _last_job, copies=copies, take_over=take_over
        )
        self._may_replace = take_over
        self._replaceable: set[str] = set()
        _restore_markers(self.session, name)
        if not getattr(rank_zero_only, "rank", 0):
            self._claim.reserve()

    def paths(self) -> list[str]:
        """Return the paths of the checkpoints, in the order in which they were saved."""
        return list(_read_list(self.session, self.name).labels)

    def latest(self) -> str | None:
        """Return the last save from which a job can resume, for `ckpt_path`; None for a new run.

        Under Fabric, it is the last with an optimizer, or else the last with more than tensors.
        If its path has another file on this host, this is a hidden marker beside that file.
        """
        with _CHANGING:
            labels = _read_list(self.session, self.name).labels
            keys = [key for key in reversed(labels) if _WEIGHTS not in labels[key]]
            key = max(keys, key=lambda key: _fullness(labels[key]), default=None)
            if key is None:
                if labels:
                    message = f"run {self.name} has saved only weights, so no job can resume it"
                    warnings.warn(message, stacklevel=2)
                return None
            if key != keys[0]:
                message = (
                    f"latest() gives {key}, since the later {keys[0]} lacks an optimizer: to go "
                    "on from that one, load it by its path"
                )
                warnings.warn(message, stacklevel=2)
            last = Marker(key, labels[key], run=self.name)
            with contextlib.suppress(outlive.Invalid):
                if not os.path.lexists(key) or self._label_at(key) == last.label:
                    return key
            path = _markers.write_beside(last)
        message = f"the file {key} is not the last save of run {self.name}: latest() gives {path}"
        warnings.warn(message, stacklevel=2)
        return path

    def save_checkpoint(
        self,
        checkpoint: dict[str, Any],
        path: str | os.PathLike[str],
        storage_options: object = None,
    ) -> None:
        """Save a checkpoint, and wait for its commit. Until then the path keeps what it had."""
        if storage_options is not None:
            message = "outlive.lightning.CheckpointIO takes no storage_options"
            raise TypeError(message)
        key = _key(path)
        if _is_scratch(key):
            plugins.TorchCheckpointIO().save_checkpoint(checkpoint, key)
            return
        _warn_if_asynchronous()
        # As with a file, the folder comes first: Lightning may put a link there during the save.
        Path(key).parent.mkdir(parents=True, exist_ok=True)
        label = _LABEL + secrets.token_hex(8) + _kind(checkpoint)
        with _CHANGING:
            if not self._may_replace and key not in self._replaceable:
                self._refuse_to_replace(key, _read_list(self.session, self.name))
            try:
                parts = _image.encode(checkpoint)
            except TypeError:
                # Hyperparameters and callbacks may hold any object.
                parts, label = [_pickle(checkpoint).getbuffer()], label + _PICKLED
            self._save_file(key, parts, label)
            labels = _read_list(self.session, self.name).labels
            labels.pop(key, None)
            self._commit({**labels, key: label})
            self._replaceable.add(key)
            _markers.write(key, Marker(key, label, run=self.name))
            _markers.remove_hidden(key)

    def load_checkpoint(
        self,
        path: str | os.PathLike[str],
        map_location: Any = None,  # noqa: ANN401
        weights_only: bool | None = None,  # noqa: FBT001
    ) -> dict[str, Any]:
        """Load a checkpoint to the CPU, or to `map_location`.

        The file at the path decides: a marker gives the save that it names, and another file is
        loaded as it is. Without a file, it is the run's last save of that path.
        """
        key = _key(path)
        with _CHANGING:
            for _ in range(_LOAD_ATTEMPTS - 1):
                with contextlib.suppress(outlive.NotFound, FileNotFoundError):
                    return self._load(key, map_location, weights_only)
            return self._load(key, map_location, weights_only)

    def remove_checkpoint(self, path: str | os.PathLike[str]) -> None:
        """Remove a checkpoint and its marker, or an ordinary file or folder."""
        key = _key(path)
        with _CHANGING:
            if _is_scratch(key) or not (os.path.lexists(key) or key in self.paths()):
                # That needs no claim, which would stop another job, or outlast `teardown`.
                _remove(key)
                return
            # Before the check, so that none of them was made by a successor.
            regions = _files(self.session, self.name)
            self._claim.own()
            labels = _read_list(self.session, self.name).labels
            # Those within a folder go with it, or the next job would restore their markers.
            within = [at for at in labels if Path(at).is_relative_to(key)]
            if gone := labels.keys() & ([key] if Path(key).is_symlink() else within):
                labels = {at: label for at, label in labels.items() if at not in gone}
                self._commit(labels)
            _remove(key)
            _markers.remove_hidden(key)
            # Also what a job left that died between a region and the list.
            listed = {_region_of(self.name, kept) for kept in labels}
            unused = [at for at in regions if at.name not in listed and not at.owner_alive]
            _shelf.delete_annexes(self.session, unused, _LABEL)

    def teardown(self) -> None:
        """Let others write the run. A later save takes it again, unless a later job has."""
        self._claim.release()

    def _refuse_to_replace(self, key: str, listed: _List) -> None:
        """Stop a job that begins anew from replacing what was saved on another host."""
        if key not in listed.labels:
            return
        marker = _markers.read(key, self.name)
        if marker is None or marker.is_restored or self._label_at(key) != listed.labels[key]:
            message = (
                f"run {self.name} has the checkpoint {key} of an earlier job: resume with "
                "`ckpt_path=checkpoints.latest()`, or call `outlive.lightning.delete` first"
            )
            raise outlive.Exists(message)

    def _label_at(self, key: str) -> str | None:
        """Return the label that the file names, if it is a marker of this path and this run."""
        marker = _markers.read(key, self.name)
        return marker.label if marker and (marker.run, marker.key) == (self.name, key) else None

    def _load(self, key: str, map_location: Any, weights_only: bool | None) -> dict[str, Any]:  # noqa: ANN401, FBT001
        labels = _read_list(self.session, self.name).labels
        target = _follow(key)
        marker = _markers.read(key, self.name)
        if marker is None and not Path(key).exists():
            if target not in labels:
                message = f"run {self.name} has no checkpoint {key}; it has {list(labels)}"
                raise FileNotFoundError(message)
            marker = Marker(target, labels[target], run=self.name)
        if marker is None:
            checkpoint = torch.load(key, map_location or "cpu", weights_only=weights_only)
        else:
            checkpoint = _load_save(self.session, key, marker, map_location, weights_only)
        if target in labels and (marker is None or marker.label != labels[target]):
            message = (
                f"{key} is loaded as it is on this host, but run {self.name} has last saved "
                "another checkpoint at that path: delete the file to get that one"
            )
            warnings.warn(message, stacklevel=3)
            self._replaceable.add(target)
        if marker is not None and marker.run == self.name:
            self._may_replace = True
            _restore_markers(self.session, self.name)
            self._claim.catch_up()
        return cast("dict[str, Any]", checkpoint)

    def _save_file(self, key: str, parts: list[Any], label: str) -> None:
        session, name = self.session, _region_of(self.name, key)
        self._claim.own()
        found, copies = _shelf.describe(session, name), self._claim.copies_of_annexes()
        _shelf.check_annex(session, found, _LABEL)
        _shelf.set_copies(session, found, copies)
        size = _shelf.size_of(parts)
        with _shelf.open_annex(
            session, name, found, owner=self._claim.job, copies=copies, slots=_SLOTS, size=size
        ) as region:
            # Again: a successor that comes after this check takes the region from this job.
            self._claim.own()
            labels = _read_list(session, self.name).labels
            named = {labels.get(key)}
            with contextlib.suppress(outlive.Invalid):
                named.add(self._label_at(key))
            kept = [snapshot.label for snapshot in region.snapshots()]
            held = [old for old in kept if old in named]
            # After a kill, the newest snapshot may be one that the list or the file does not name.
            slots = max(_SLOTS, len({*held, *kept[-1:]}) + 1)
            try:
                _shelf.save(session, region, parts, label=label, slots=slots, held=held)
            except outlive.Full:
                if slots == _SLOTS or size > region.max_snapshot:
                    raise
                message = f"for lack of room, {key} does not keep its checkpoint during this save"
                warnings.warn(message, stacklevel=3)
                self._commit({**labels, key: kept[-1]})
                _shelf.save(session, region, parts, label=label, slots=_SLOTS)

    def _commit(self, labels: dict[str, str]) -> None:
        payload = _LIST + json.dumps(_List(self._claim.job, labels)).encode()
        self._claim.commit(payload, label="", slots=_SLOTS)


def delete(name: str, *, session: outlive.Session | None = None) -> None:
    """Delete a run's checkpoints, and their markers on this host.

    While a job trains it, this raises `outlive.Owned`. `AsyncCheckpointIO` does not say when a
    job ends: after it, call the `teardown` of the plugin that it wraps.
    """
    session = session or outlive.connect()
    listed = _read_list(session, name)
    with contextlib.suppress(outlive.NotFound):
        _room.delete(session, name)
    _claim.forget(name)
    _shelf.delete_annexes(session, _files(session, name), _LABEL)
    for key in listed.labels:
        _markers.remove_hidden(key)
        with contextlib.suppress(outlive.Invalid):
            if (marker := _markers.read(key, name)) and (marker.run, marker.key) == (name, key):
                Path(key).unlink()


def _warn_if_asynchronous() -> None:
    # The wrapper does not tell its plugin of itself, nor of the saves that it has queued.
    stack = traceback.walk_stack(inspect.currentframe())
    callers = {frame.f_globals.get("__name__") for frame, _ in stack}
    if plugins.AsyncCheckpointIO.__module__ in callers:
        message = (
            "under AsyncCheckpointIO, Lightning names, links and removes checkpoints before their "
            "saves end, so one may replace another, and a kill may leave none: use "
            "outlive.lightning.CheckpointIO without it"
        )
        warnings.warn(message, stacklevel=3)


def _read_list(session: outlive.Session, name: str) -> _List:
    payload = _shelf.last_payload(session, name, _LIST, "outlive.lightning")
    return _List(None, {}) if payload is None else _List(*json.loads(payload[len(_LIST) :]))


def _last_job(session: outlive.Session, name: str) -> str | None:
    return _read_list(session, name).job


def _key(path: str | os.PathLike[str]) -> str:
    """Return the absolute path. Its last part may be a link, as `save_last="link"` makes."""
    if "://" in str(path):
        message = f"{path} is not local: with outlive.lightning, checkpoints have local paths"
        raise outlive.Invalid(message)
    return os.path.abspath(os.path.expanduser(path))  # noqa: PTH100, PTH111


def _remove(key: str) -> None:
    path = Path(key)
    # Sharded strategies save a checkpoint as a folder, and leave its removal to the plugin.
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _kind(checkpoint: dict[str, Any]) -> str:
    """Return what the label says of the contents."""
    if "pytorch-lightning_version" in checkpoint:
        return _FULL if _has_progress(checkpoint) else _WEIGHTS
    kind, seen = _TENSORS, set()
    due: list[object] = [checkpoint]
    while due:
        value = due.pop()
        if isinstance(value, torch.optim.Optimizer) or (
            isinstance(value, dict) and "param_groups" in value
        ):
            return _FULL
        if not isinstance(value, (dict, list, tuple)):
            kind = kind if torch.is_tensor(value) else ""
        elif id(value) not in seen:
            seen.add(id(value))
            due += value.values() if isinstance(value, dict) else value
    return kind


def _fullness(label: str) -> tuple[bool, bool]:
    return _FULL in label, _TENSORS not in label


def _has_progress(checkpoint: dict[str, Any]) -> bool:
    """Tell whether a Trainer can go on from it. Spawned ranks give their parent only weights."""
    optimizers = checkpoint.get("optimizer_states")
    return optimizers is not None and bool(optimizers or checkpoint.get("global_step") != 0)


def _is_scratch(key: str) -> bool:
    return _SCRATCH.fullmatch(Path(key).name) is not None


def _region_of(name: str, key: str) -> str:
    return f"{name}+file-{hashlib.sha256(os.fsencode(key)).hexdigest()[:16]}"


def _files(session: outlive.Session, name: str) -> list[outlive.RegionInfo]:
    return _shelf.matching(session, rf"{re.escape(name)}\+file-[0-9a-f]{{16}}")


def _pickle(checkpoint: dict[str, Any]) -> io.BytesIO:
    data = io.BytesIO()
    torch.save(checkpoint, data)
    data.seek(0)
    return data


def _follow(key: str) -> str:
    """Return the path that a link names. Links among its folders stay, as they do in `_key`."""
    path = Path(key)
    return _key(path.parent / path.readlink()) if path.is_symlink() else key


def _load_save(
    session: outlive.Session,
    path: str,
    marker: Marker,
    map_location: Any,  # noqa: ANN401
    weights_only: bool | None,  # noqa: FBT001
) -> Any:  # noqa: ANN401
    found = _find(session, marker)
    if found is None:
        message = (
            f"{path} is only a marker, and run {marker.run} no longer keeps the save of "
            f"{marker.key} that it names: resume from `checkpoints.latest()`, or delete the marker"
        )
        raise FileNotFoundError(message)
    reader, snapshot = found
    if marker.label.endswith(_PICKLED):
        data = io.BytesIO(_filling.read(reader, snapshot.sequence, 0, snapshot.bytes))
        return torch.load(data, map_location or "cpu", weights_only=weights_only)
    checkpoint = _filling.load_state(reader, snapshot)
    if map_location is None:
        return checkpoint
    return torch.load(_pickle(checkpoint), map_location, weights_only=False)


def _find(
    session: outlive.Session, marker: Marker
) -> tuple[outlive.Reader, outlive.SnapshotInfo] | None:
    with contextlib.suppress(outlive.NotFound):
        reader = session.read(_region_of(marker.run, marker.key))
        if snapshot := reader.snapshot(label=marker.label):
            return reader, snapshot
    return None


def _restore_markers(session: outlive.Session, name: str) -> None:
    """Make the markers that this host lacks, with the times of their saves.

    Lightning takes those for their order. A file that exists is left as it is.
    """
    later = time.time()
    for key, label in reversed(_read_list(session, name).labels.items()):
        if os.path.lexists(key):
            continue
        marker = Marker(key, label, is_restored=True, run=name)
        later -= _TICK_SECONDS
        # A damaged checkpoint gets its marker too, and its load says what is wrong.
        with contextlib.suppress(outlive.Corrupt):
            if found := _find(session, marker):
                later = min(later, found[1].time)
        # A host that only loads needs no markers, and may not be allowed to make them.
        with contextlib.suppress(OSError):
            _markers.add(key, marker, later)
