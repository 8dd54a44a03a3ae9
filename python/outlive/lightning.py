"""Keeps the checkpoints of Lightning in regions.

    checkpoints = outlive.lightning.CheckpointIO("run-17")
    trainer = lightning.Trainer(plugins=[checkpoints])
    trainer.fit(module, ckpt_path=checkpoints.latest())

Each checkpoint has a region of its own, and the region with the run's name lists them. Lightning
looks for checkpoints in the file system, so each path gets a small marker file. The checkpoints do
not depend on the markers: a host that lacks them gets them again.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import json
import os
import re
import secrets
import threading
import warnings
from pathlib import Path
from typing import Any, NamedTuple, cast

import torch
from lightning.pytorch import plugins
from lightning.pytorch.utilities import rank_zero_only

import outlive
from outlive import _room
from outlive._checkpoint import _claim, _shelf
from outlive._state import _filling, _image

# How the list of checkpoints begins, with the version of its format.
_LIST = b"outlive.lightning 1\n"
_MARKER = b"This checkpoint is in Outlive: load it with outlive.lightning.CheckpointIO.\n"
_LABEL = "lightning "
# Ends the label of a checkpoint in the format of `torch.save`.
_PICKLED = " pickled"
# The checkpoint, and the one that replaces it.
_SLOTS = 2
# Under `AsyncCheckpointIO`, one thread saves while another removes.
_CHANGING = threading.RLock()
# Every file system tells times apart that differ by this.
_TICK_SECONDS = 2


class _Marker(NamedTuple):
    key: str
    label: str
    is_restored: bool = False
    """Whether it was made from the list, and not by a save."""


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
        self._saved: set[str] = set()
        _restore_markers(_read_list(self.session, name))
        if not getattr(rank_zero_only, "rank", 0):
            self._claim.reserve()

    def paths(self) -> list[str]:
        """Return the paths of the checkpoints, in the order in which they were saved."""
        return list(_read_list(self.session, self.name).labels)

    def latest(self) -> str | None:
        """Return the path that was saved last, for `ckpt_path`; None if the run is new."""
        return next(reversed(self.paths()), None)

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
        if not self._may_replace and key not in self._saved:
            self._refuse_to_replace(key, _read_list(self.session, self.name))
        label = _LABEL + secrets.token_hex(8)
        try:
            parts = _image.encode(checkpoint)
        except TypeError:
            # Hyperparameters and callbacks may hold any object.
            parts, label = [_pickle(checkpoint).getbuffer()], label + _PICKLED
        with _CHANGING:
            self._save_file(key, parts, label)
            labels = _read_list(self.session, self.name).labels
            labels.pop(key, None)
            self._commit({**labels, key: label})
            self._saved.add(key)
            _write_marker(key, label)

    def load_checkpoint(
        self,
        path: str | os.PathLike[str],
        map_location: Any = None,  # noqa: ANN401
        weights_only: bool | None = None,  # noqa: FBT001
    ) -> dict[str, Any]:
        """Load a checkpoint to the CPU, or to `map_location`.

        If the run has no checkpoint at this path, an ordinary file is loaded.
        """
        listed = _read_list(self.session, self.name)
        key = _key(path)
        is_file = _is_ordinary_file(key)
        if is_file and key not in listed.labels:
            key = os.path.realpath(key)
        if is_file and key not in listed.labels:
            where = map_location or "cpu"
            return dict(torch.load(key, map_location=where, weights_only=weights_only))
        reader, snapshot = self._find(key, listed)
        if is_file:
            self._pass_over_file(key, snapshot)
        if snapshot.label.endswith(_PICKLED):
            data = io.BytesIO(_filling.read(reader, snapshot.sequence, 0, snapshot.bytes))
            where = map_location or "cpu"
            checkpoint = torch.load(data, map_location=where, weights_only=weights_only)
        else:
            checkpoint = _filling.load_state(reader, snapshot)
            if map_location is not None:
                data = _pickle(checkpoint)
                checkpoint = torch.load(data, map_location=map_location, weights_only=False)
        self._may_replace = True
        _restore_markers(listed)
        self._claim.catch_up()
        return cast("dict[str, Any]", checkpoint)

    def remove_checkpoint(self, path: str | os.PathLike[str]) -> None:
        """Remove a checkpoint and its marker, or an ordinary file."""
        key = _key(path)
        with _CHANGING:
            # Before the check, so that none of them was made by a successor.
            regions = _files(self.session, self.name)
            self._claim.own()
            labels = _read_list(self.session, self.name).labels
            if labels.pop(key, None) is not None:
                self._commit(labels)
            Path(key).unlink(missing_ok=True)
            # Also what a job left that died between a region and the list.
            listed = {_region_of(self.name, kept) for kept in labels}
            unused = [at for at in regions if at.name not in listed and not at.owner_alive]
            _shelf.delete_annexes(self.session, unused, _LABEL)

    def teardown(self) -> None:
        """Let others write the run. A later save takes it again, unless a later job has."""
        self._claim.release()

    def _refuse_to_replace(self, key: str, listed: _List) -> None:
        """Stop a job that begins anew from replacing what was saved on another host."""
        marker = _read_marker(key)
        if key in listed.labels and (marker is None or marker.is_restored):
            message = (
                f"run {self.name} has the checkpoint {key} of an earlier job: resume with "
                "`ckpt_path=checkpoints.latest()`, or call `outlive.lightning.delete` first"
            )
            raise outlive.Exists(message)

    def _pass_over_file(self, key: str, snapshot: outlive.SnapshotInfo) -> None:
        """Prefer the run's checkpoint to an ordinary file at its path, if that is older."""
        if Path(key).stat().st_mtime > snapshot.time:
            message = (
                f"{key} is a checkpoint of run {self.name}, and also a newer ordinary file on this "
                "host: move the file away, and load the one that you mean"
            )
            raise outlive.Exists(message)
        message = f"{key} is loaded from run {self.name}, and not from the older file at that path"
        warnings.warn(message, stacklevel=3)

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
            _shelf.save(session, region, parts, label=label, slots=_SLOTS)

    def _commit(self, labels: dict[str, str]) -> None:
        payload = _LIST + json.dumps(_List(self._claim.job, labels)).encode()
        self._claim.commit(payload, label="", slots=_SLOTS)

    def _find(self, key: str, listed: _List) -> tuple[outlive.Reader, outlive.SnapshotInfo]:
        target = os.path.realpath(key)
        marked_key, marked_label, _ = _read_marker(target) or (key, None, False)
        # A marker that was copied or moved stands for what its path held at that time.
        label = None if marked_key in (key, target) else marked_label
        if marked_key in listed.labels:
            reader = self.session.read(_region_of(self.name, marked_key))
            if snapshot := reader.snapshot(label=label):
                return reader, snapshot
        message = f"run {self.name} has no checkpoint {key}; it has {list(listed.labels)}"
        raise FileNotFoundError(message)


def delete(name: str, *, session: outlive.Session | None = None) -> None:
    """Delete a run's checkpoints, and their markers on this host.

    While a job trains it, this raises `outlive.Owned`.
    """
    session = session or outlive.connect()
    listed = _read_list(session, name)
    with contextlib.suppress(outlive.NotFound):
        _room.delete(session, name)
    _claim.forget(name)
    _shelf.delete_annexes(session, _files(session, name), _LABEL)
    for key in listed.labels:
        if (marker := _read_marker(key)) and marker.key == key:
            Path(key).unlink()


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
    return os.path.abspath(path)  # noqa: PTH100


def _region_of(name: str, key: str) -> str:
    return f"{name}+file-{hashlib.sha256(os.fsencode(key)).hexdigest()[:16]}"


def _files(session: outlive.Session, name: str) -> list[outlive.RegionInfo]:
    return _shelf.matching(session, rf"{re.escape(name)}\+file-[0-9a-f]{{16}}")


def _pickle(checkpoint: dict[str, Any]) -> io.BytesIO:
    data = io.BytesIO()
    torch.save(checkpoint, data)
    data.seek(0)
    return data


def _write_marker(key: str, label: str) -> None:
    path = Path(key)
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_name(f".{path.name}.new")
    draft.write_bytes(_MARKER + json.dumps([key, label]).encode())
    draft.replace(path)


def _restore_markers(listed: _List) -> None:
    """Make the markers that this host lacks. Lightning takes their times for their order."""
    later = None
    for key, label in reversed(listed.labels.items()):
        path = Path(key)
        # A host that only loads needs no markers, and may not be allowed to make them.
        with contextlib.suppress(OSError):
            if not os.path.lexists(path):
                path.parent.mkdir(parents=True, exist_ok=True)
                with path.open("xb") as file:
                    file.write(_MARKER + json.dumps(_Marker(key, label, is_restored=True)).encode())
            if not path.is_symlink() and _read_marker(key):
                if later is not None and path.stat().st_mtime >= later:
                    os.utime(path, (later - _TICK_SECONDS,) * 2)
                later = path.stat().st_mtime


def _read_marker(path: str) -> _Marker | None:
    with contextlib.suppress(FileNotFoundError), Path(path).open("rb") as file:
        if file.read(len(_MARKER)) == _MARKER:
            return _Marker(*json.load(file))
    return None


def _is_ordinary_file(path: str) -> bool:
    # A loss of power may leave a marker empty.
    return Path(path).is_file() and Path(path).stat().st_size > 0 and _read_marker(path) is None
