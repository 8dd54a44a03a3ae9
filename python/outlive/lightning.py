"""Lets the checkpoints of Lightning outlive their host.

    checkpoints = outlive.lightning.CheckpointIO("run-17")
    trainer = lightning.Trainer(plugins=[checkpoints])
    trainer.fit(module, ckpt_path=checkpoints.latest())

Each checkpoint is the file that Lightning would write, since `load_from_checkpoint`, loggers and
people read, copy and rename it without asking a plugin. A region of its own holds the same bytes,
and the region with the run's name lists these. `latest` restores the files from there.

A Trainer with this plugin also gets a callback, which keeps the random numbers and the place in
the data.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import gc
import importlib.util
import inspect
import io
import json
import os
import re
import secrets
import shutil
import sys
import threading
import time
import traceback
import warnings
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, cast

import torch
import torch.distributed as dist

import outlive
from outlive import _room, _versions
from outlive._checkpoint import _claim, _files, _fit, _shelf
from outlive._run import _signals
from outlive._state import _filling

if TYPE_CHECKING:
    from collections.abc import Iterator

# Lightning is published under two names, with the same interface.
if TYPE_CHECKING or importlib.util.find_spec("lightning"):
    import lightning.pytorch as pl
else:
    import pytorch_lightning as pl

# How the list of checkpoints begins, with the version of its format.
_LIST = b"outlive.lightning 2\n"
# A checkpoint's label goes on with its digest.
_LABEL = "lightning "
# In the label of a checkpoint from which a Trainer cannot resume.
_WEIGHTS = " weights"
# Fabric saves any dictionary, so only a comparison with the others shows which are exports. These
# are in the labels of one with an optimizer's state, and of one with nothing but tensors.
_FULL = " full"
_TENSORS = " tensors"
# The checkpoint, and the one that replaces it.
_SLOTS = 2
# One thread may save while another removes or loads.
_CHANGING = threading.RLock()
# How often to load when a living job replaces the checkpoint meanwhile.
_LOAD_ATTEMPTS = 3
# The resolution of the times of snapshots.
_TICK_SECONDS = 0.001
# What Lightning saves only to load it a moment later: in its tuner, and from spawned processes.
_SCRATCH = re.compile(r"\.(lr_find_.*|scale_batch_size_.*|temp)\.ckpt")
# These strategies read and write files themselves, whatever plugin they have.
_SHARDED = {"DeepSpeedStrategy", "FSDPStrategy", "ModelParallelStrategy"}
_ASYNCHRONOUS = "AsyncCheckpointIO"
_NOT_ASYNCHRONOUS = (
    "under AsyncCheckpointIO, Lightning names, links and removes checkpoints before their saves "
    "end, so a kill could leave none: pass outlive.lightning.CheckpointIO itself as the plugin"
)


class _List(NamedTuple):
    """The last commit of the run's region."""

    job: str | None
    labels: dict[str, str]
    """The label of each path's snapshot, in the order in which they were saved."""


class CheckpointIO(pl.plugins.CheckpointIO):
    """Saves, loads and removes checkpoints for a `Trainer` or `Fabric`, by their paths.

    The name belongs to the job that opened it last. Its first save stops an earlier job, whose
    saves then fail with `outlive.Fenced`. A process that only loads stops nobody.
    """

    def __init__(
        self,
        name: str,
        *,
        session: outlive.Session | None = None,
        copies: int = 0,
        take_over: bool = False,
        exact: bool = True,
    ) -> None:
        """Keep checkpoints under this name, on so many units as `copies` says.

        `take_over` writes them even if another job has done so since this process last did, and
        replaces those whose files this host lacks.

        A Trainer that would not go on exactly from its checkpoint, as with another batch size
        within an epoch, raises `outlive.Invalid`. With `exact=False` it only warns.
        """
        _versions.require(pl, _versions.LIGHTNING)
        super().__init__()
        self.name = name
        self.exact = exact
        self.session = session or outlive.connect()
        self._claim = _claim.Claim(
            self.session, name, _last_job, copies=copies, take_over=take_over
        )
        self._take_over = take_over
        # The labels of the saves that this job has loaded from files.
        self._loaded: set[str] = set()
        self._saved: set[str] = set()
        # All labels of the run at the last such load.
        self._resumed_among: set[str] | None = None
        # The path and label that `latest` has given, until the next load or save.
        self._offered: tuple[str | None, str | None] | None = None
        # Where both packages are installed, the program may use `pytorch_lightning`.
        if twin := sys.modules.get("lightning_fabric.plugins"):
            twin.CheckpointIO.register(CheckpointIO)
        for package in filter(None, (pl, sys.modules.get("pytorch_lightning"))):
            if not _versions.is_before(package, "2.2"):
                _equip(package.Trainer)
        if not getattr(pl.utilities.rank_zero_only, "rank", 0):
            self._claim.reserve()

    def paths(self) -> list[str]:
        """Return the paths of the checkpoints, in the order in which they were saved."""
        return list(_read_list(self.session, self.name).labels)

    def latest(self) -> str | None:
        """Return the last save from which a job can resume, for `ckpt_path`; None for a new run.

        Under Fabric, it is the last with an optimizer, or else the last with more than tensors.
        It first restores all files of the run that this host lacks. Where a path has another file,
        that moves into a folder beside it, with a warning.
        It raises `outlive.Invalid` under FSDP and DeepSpeed, for which Lightning bypasses plugins,
        and within `AsyncCheckpointIO`.

        If an earlier job saves between the calls of two ranks, a Trainer's load or first save
        raises, unless that was the run's first save and rank 0 is the later caller. Under Fabric,
        this check needs a `fabric.barrier()` between this call and the load.
        """
        holders = self._holders()
        if _ASYNCHRONOUS in holders:
            raise outlive.Invalid(_NOT_ASYNCHRONOUS)
        if bypass := self._bypass(holders):
            raise outlive.Invalid(bypass)
        with _changing():
            _restore_files(self.session, self.name, replace=True)
            labels = _read_list(self.session, self.name).labels
            keys = [key for key in reversed(labels) if _WEIGHTS not in labels[key]]
            key = _latest(labels)
            self._offered = (key, labels.get(key or ""))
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
            return key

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
            pl.plugins.TorchCheckpointIO().save_checkpoint(checkpoint, key)
            return
        # The folder comes first: Lightning may put a link there during the save.
        Path(key).parent.mkdir(parents=True, exist_ok=True)
        # This also raises for a name that is too long, which the run must not list either.
        if Path(key).is_dir():
            raise IsADirectoryError(errno.EISDIR, "a checkpoint needs the path of a file", key)
        with _changing():
            serialized = io.BytesIO()
            torch.save(checkpoint, serialized)
            data = serialized.getvalue()
            label = _LABEL + _files.digest(data) + _kind(checkpoint)
            self._check_ranks_agree(None)
            self._protect_absent(key)
            self._own_and_drop_drafts(key)
            draft = _files.draft(self.name, key, label)
            try:
                draft.write_bytes(data)
                self._save_bytes(key, data, label)
            except BaseException:
                draft.unlink(missing_ok=True)
                raise
            labels = _read_list(self.session, self.name).labels
            labels.pop(key, None)
            self._commit({**labels, key: label})
            self._saved.add(key)
            try:
                draft.replace(key)
            except FileNotFoundError:
                # A successor in the same folder has removed it, which this raises as `Fenced`.
                self._claim.own()
                raise

    def load_checkpoint(
        self,
        path: str | os.PathLike[str],
        map_location: Any = None,  # noqa: ANN401
        weights_only: bool | None = None,  # noqa: FBT001
    ) -> dict[str, Any]:
        """Load a checkpoint to the CPU, or to `map_location`.

        A file is loaded as it is. If it is missing, the run's missing files are restored first.
        """
        key = _key(path)
        if weights_only is None and _versions.is_before(pl, "2.6"):
            # Such a Trainer has no `weights_only`, and expects its hyperparameters to be unpickled.
            weights_only = False
        with _changing():
            self._check_ranks_agree(key)
            for _ in range(_LOAD_ATTEMPTS - 1):
                with contextlib.suppress(outlive.NotFound, FileNotFoundError):
                    return self._load(key, map_location, weights_only)
            return self._load(key, map_location, weights_only)

    def remove_checkpoint(self, path: str | os.PathLike[str]) -> None:
        """Remove a file or folder, here and from the run. `latest` undoes any other removal."""
        key = _key(path)
        with _changing():
            if _is_scratch(key) or not (os.path.lexists(key) or key in self.paths()):
                # That needs no claim, which would stop another job, or outlast `teardown`.
                _remove(key)
                return
            if not (self._saved or self._loaded or self._take_over):
                self._claim.refuse_if_in_use()
            # Before the check, so that none of them was made by a successor.
            regions = _regions(self.session, self.name)
            self._own_and_drop_drafts(key)
            labels = _read_list(self.session, self.name).labels
            # Those within a folder go with it, or the next job would restore them.
            within = [at for at in labels if Path(at).is_relative_to(key)]
            if gone := labels.keys() & ([key] if Path(key).is_symlink() else within):
                labels = {at: label for at, label in labels.items() if at not in gone}
                self._commit(labels)
            _remove(key)
            # Also what a job left that died between a region and the list.
            listed = {_region_of(self.name, kept) for kept in labels}
            unused = [at for at in regions if at.name not in listed and not at.owner_alive]
            _shelf.delete_annexes(self.session, unused, _LABEL)

    def teardown(self) -> None:
        """Let others write the run. A later save takes it again, unless a later job has."""
        self._claim.release()
        self._offered = None
        # `latest` may have been called before the Trainer was made, or never.
        if bypass := self._bypass(self._holders()):
            warnings.warn(bypass, stacklevel=2)

    def _holders(self) -> set[str]:
        """Name the classes and bases of the strategies and wrappers that have this plugin."""
        # Lightning does not tell a plugin of them. They hold it directly or in a dict.
        near = gc.get_referrers(self)
        return {
            kind
            for holder in near + gc.get_referrers(*near)
            if (kinds := _kinds(holder)) & {*_SHARDED, _ASYNCHRONOUS}
            and vars(holder).get("_checkpoint_io") is self
            for kind in kinds
        }

    def _bypass(self, holders: set[str]) -> str | None:
        if not (sharded := holders & _SHARDED):
            return None
        return (
            f"{min(sharded)} bypasses plugins, so run {self.name} cannot be resumed: use DDP, or "
            "outlive.torch.Run or outlive.dcp in a loop"
        )

    def _check_ranks_agree(self, key: str | None) -> None:
        """Ranks call `latest` before they meet, and load after it. Nothing may come in between."""
        offered, self._offered = self._offered, None
        has_ranks = dist.is_available() and dist.is_initialized() and dist.get_world_size() > 1
        if not has_ranks or offered is None or offered[0] != key:
            return
        labels = _read_list(self.session, self.name).labels
        if labels.get(_latest(labels) or "") != offered[1]:
            message = (
                f"run {self.name} has saved again since `latest()`, so the ranks may differ in "
                "what they load: start again when the earlier job has ended"
            )
            raise outlive.NotFound(message)

    def _protect_absent(self, key: str) -> None:
        """Keep a save from replacing or hiding one that Lightning cannot see on this host."""
        if self._take_over:
            return
        labels = _read_list(self.session, self.name).labels
        # A job that has not resumed would become the latest, whatever its path.
        concerned = {key} if self._loaded else {key, _latest(labels), *list(labels)[-1:]}
        for at, label in labels.items():
            if at not in concerned or self._has_seen(at, label):
                continue
            if self._resumed_among is not None and label not in self._resumed_among:
                self._claim.own()
                message = f"this job replaces {at}, which an earlier one saved after it had resumed"
                warnings.warn(message, stacklevel=3)
                continue
            message = (
                f"{at} is missing on this host, or is not what run {self.name} has saved there: "
                "`checkpoints.latest()` restores it, and gives the `ckpt_path` to resume. To give "
                "it up, pass take_over=True or call `outlive.lightning.delete`"
            )
            raise outlive.Exists(message)

    def _has_seen(self, key: str, label: str) -> bool:
        is_known = key in self._saved or label in self._loaded
        return is_known or _has_file(key, label) or _was_cut_short(self.name, key, label)

    def _own_and_drop_drafts(self, key: str) -> None:
        # Before the claim, so that none of them was made by a successor.
        drafts = _files.drafts_beside(self.name, key)
        self._claim.own()
        labels = _read_list(self.session, self.name).labels
        committed = {_files.draft(self.name, *save): save for save in labels.items()}
        for left in drafts:
            if left not in committed or _has_file(*committed[left]):
                left.unlink(missing_ok=True)

    def _load(self, key: str, map_location: Any, weights_only: bool | None) -> dict[str, Any]:  # noqa: ANN401, FBT001
        labels = _read_list(self.session, self.name).labels
        target = _follow(key)
        if not Path(key).exists():
            if target not in labels:
                message = f"run {self.name} has no checkpoint {key}; it has {list(labels)}"
                raise FileNotFoundError(message)
            # All of them: Lightning goes by the folder when it names its next checkpoints.
            _restore_files(self.session, self.name, replace=False)
        source: str | io.BytesIO = key
        loaded = []
        if not Path(key).exists():
            source = io.BytesIO(_read_save(self.session, self.name, target, labels[target])[0])
            loaded = [labels[target]]
        elif target in labels and not _has_file(key, labels[target]):
            message = (
                f"{key} is loaded as it is on this host, but run {self.name} has last saved "
                "another checkpoint at that path: `checkpoints.latest()` restores that one"
            )
            warnings.warn(message, stacklevel=3)
        elif target != key and labels and not _has_file(key, list(labels.values())[-1]):
            message = (
                f"the link {key} does not lead to the last save of run {self.name}, and may be "
                "from before the run went on elsewhere: resume from `checkpoints.latest()`"
            )
            warnings.warn(message, stacklevel=3)
        else:
            loaded = [label for label in labels.values() if _has_file(key, label)]
        last = _latest(labels)
        if loaded and last and not (labels[last] in loaded or self._has_seen(last, labels[last])):
            # What chose this file by the folder, as Lightning does under SLURM, chose wrongly.
            message = (
                f"run {self.name} has gone on since {key}, and this host lacks its {last}: call "
                "`checkpoints.latest()` before you resume, which restores it"
            )
            warnings.warn(message, stacklevel=3)
            loaded = []
        checkpoint = torch.load(source, map_location or "cpu", weights_only=weights_only)
        if loaded:
            self._loaded.update(loaded)
            self._resumed_among = set(labels.values())
            self._claim.catch_up()
        return cast("dict[str, Any]", checkpoint)

    def _save_bytes(self, key: str, data: bytes, label: str) -> None:
        session, name = self.session, _region_of(self.name, key)
        self._claim.own()
        found, copies = _shelf.describe(session, name), self._claim.copies_of_annexes()
        _shelf.check_annex(session, found, _LABEL)
        _shelf.set_copies(session, found, copies)
        size = len(data)
        with _shelf.open_annex(
            session,
            name,
            found,
            parent=self.name,
            owner=self._claim.job,
            copies=copies,
            slots=_SLOTS,
            size=size,
        ) as region:
            # Again: a successor that comes after this check takes the region from this job.
            self._claim.own()
            labels = _read_list(session, self.name).labels
            kept = [snapshot.label for snapshot in region.snapshots()]
            held = [old for old in kept if old == labels.get(key)]
            # After a kill, the newest snapshot may be one that the list does not name.
            slots = max(_SLOTS, len({*held, *kept[-1:]}) + 1)
            try:
                _shelf.save(session, region, [data], label=label, slots=slots, held=held)
            except outlive.Full:
                if slots == _SLOTS or size > region.max_snapshot:
                    raise
                message = f"for lack of room, {key} does not keep its checkpoint during this save"
                warnings.warn(message, stacklevel=3)
                self._commit({**labels, key: kept[-1]})
                _shelf.save(session, region, [data], label=label, slots=_SLOTS)

    def _commit(self, labels: dict[str, str]) -> None:
        payload = _LIST + json.dumps(_List(self._claim.job, labels)).encode()
        self._claim.commit(payload, label="", slots=_SLOTS)


class _Callback(_fit.Fit, pl.Callback):  # type: ignore[misc, unused-ignore]
    """What a Trainer with the plugin saves and restores beside Lightning's own state."""


@functools.cache
def _equip(kind: Any) -> None:  # noqa: ANN401
    """Give the callback to each new Trainer that has the plugin, which never sees its Trainer."""
    original = kind.__init__

    @functools.wraps(original)
    def initialize(trainer: Any, *arguments: object, **options: object) -> None:  # noqa: ANN401
        original(trainer, *arguments, **options)
        plugin, kinds = vars(trainer.strategy).get("_checkpoint_io"), set[str]()
        while hasattr(plugin, "_checkpoint_io"):
            plugin, kinds = plugin._checkpoint_io, kinds | _kinds(plugin)  # noqa: SLF001
        if isinstance(plugin, CheckpointIO):
            if _ASYNCHRONOUS in kinds:
                raise outlive.Invalid(_NOT_ASYNCHRONOUS)
            trainer.callbacks.insert(0, _Callback(exact=plugin.exact))

    kind.__init__ = initialize


def delete(name: str, *, session: outlive.Session | None = None) -> None:
    """Delete a run's regions. Its files stay.

    While a job trains it, this raises `outlive.Owned`.
    """
    session = session or outlive.connect()
    listed = _read_list(session, name)
    _claim.release_reserved(session, name)
    with contextlib.suppress(outlive.NotFound):
        _room.delete(session, name)
    _claim.forget(name)
    _shelf.delete_annexes(session, _regions(session, name), _LABEL)
    for key in listed.labels:
        for left in _files.drafts_beside(name, key):
            left.unlink(missing_ok=True)


@contextlib.contextmanager
def _changing() -> Iterator[None]:
    """Keep other threads out, and signal handlers: Lightning's for SLURM saves a checkpoint."""
    _refuse_if_asynchronous()
    with _signals.deferred(interrupts=False), _CHANGING:
        yield


def _refuse_if_asynchronous() -> None:
    # The wrapper does not tell its plugin of itself, and only Fabric gets this far with it.
    for frame, _ in traceback.walk_stack(inspect.currentframe()):
        is_plugin = ".plugins.io." in frame.f_globals.get("__name__", "")
        if is_plugin and _ASYNCHRONOUS in _kinds(frame.f_locals.get("self")):
            raise outlive.Invalid(_NOT_ASYNCHRONOUS)


def _kinds(value: object) -> set[str]:
    return {kind.__name__ for kind in type(value).__mro__}


def _read_list(session: outlive.Session, name: str) -> _List:
    payload = _shelf.last_payload(session, name, _LIST, "outlive.lightning")
    job, labels = (None, {}) if payload is None else json.loads(payload[len(_LIST) :])
    return _List(job, {key: labels[key] for key in labels if not _links_to_later(key, labels)})


def _links_to_later(key: str, labels: dict[str, str]) -> bool:
    """Tell whether `save_last="link"` has replaced this save. Lightning tells no plugin of that."""
    try:
        target = _follow(key)
    except OSError:
        return False
    if target == key or target not in labels:
        return False
    order = list(labels)
    return order.index(target) > order.index(key)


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


def _latest(labels: dict[str, str]) -> str | None:
    keys = [key for key in reversed(labels) if _WEIGHTS not in labels[key]]
    return max(keys, key=lambda at: (_FULL in labels[at], _TENSORS not in labels[at]), default=None)


def _has_progress(checkpoint: dict[str, Any]) -> bool:
    """Tell whether a Trainer can go on from it. Spawned ranks give their parent only weights."""
    optimizers = checkpoint.get("optimizer_states")
    return optimizers is not None and bool(optimizers or checkpoint.get("global_step") != 0)


def _is_scratch(key: str) -> bool:
    return _SCRATCH.fullmatch(Path(key).name) is not None


def _region_of(name: str, key: str) -> str:
    return f"{name}+file-{_files.digest(os.fsencode(key))[:16]}"


def _regions(session: outlive.Session, name: str) -> list[outlive.RegionInfo]:
    return _shelf.matching(session, rf"{re.escape(name)}\+file-[0-9a-f]{{16}}")


def _follow(key: str) -> str:
    """Return the path that a link names. Links among its folders stay, as they do in `_key`."""
    path = Path(key)
    return _key(path.parent / path.readlink()) if path.is_symlink() else key


def _has_file(path: str, label: str) -> bool:
    return _files.digest_at(path) == label.split()[1]


def _was_cut_short(name: str, key: str, label: str) -> bool:
    """Tell whether this host has committed the save, and has not yet given the file its path."""
    return os.path.lexists(_files.draft(name, key, label))


def _read_save(session: outlive.Session, name: str, key: str, label: str) -> tuple[Any, float]:
    """Return its bytes and its time."""

    def read(reader: outlive.Reader) -> tuple[Any, float]:
        snapshot = reader.snapshot(label=label)
        if snapshot is None:
            message = f"run {name} no longer keeps its save of {key}"
            raise outlive.NotFound(message)
        return _filling.read(reader, snapshot.sequence, 0, snapshot.bytes), snapshot.time

    return _room.read(session, _region_of(name, key), read)


def _restore_files(session: outlive.Session, name: str, *, replace: bool) -> None:
    """Give each path its last save, with that save's time: Lightning takes it for their order."""
    later = time.time()
    for key, label in reversed(_read_list(session, name).labels.items()):
        if os.path.lexists(key) and (not replace or _has_file(key, label)):
            continue
        try:
            data, saved_at = _read_save(session, name, key, label)
            later = min(later - _TICK_SECONDS, saved_at)
            _restore_file(session, name, (key, label), data, later)
        except outlive.Unreachable:
            raise
        except (OSError, outlive.NotFound, outlive.Corrupt) as error:
            if not _lacks_file(session, name, key, label):
                continue
            if os.path.lexists(key):
                error.add_note(f"{key} is not the last save of run {name}: move it away")
                raise
            # The plugin loads it all the same, or says then what is wrong.
            warnings.warn(f"the file {key} cannot be restored: {error}", stacklevel=3)


def _restore_file(
    session: outlive.Session, name: str, save: tuple[str, str], data: bytes, saved_at: float
) -> None:
    key, label = save
    draft = _files.draft(name, key, secrets.token_hex(8))
    draft.parent.mkdir(parents=True, exist_ok=True)
    try:
        draft.write_bytes(data)
        os.utime(draft, (saved_at, saved_at))
        # The save was about to replace the one before it.
        is_outdated = _was_cut_short(name, key, label) and any(
            _has_file(key, kept.label) for kept in session.read(_region_of(name, key)).snapshots()
        )
        is_foreign = not is_outdated and os.path.lexists(key)
        if not _lacks_file(session, name, key, label):
            return
        aside = None
        if is_foreign:
            # Another rank on this host may be first.
            with contextlib.suppress(FileNotFoundError):
                aside = _files.set_aside(key)
        draft.replace(key)
    finally:
        draft.unlink(missing_ok=True)
    if aside:
        warnings.warn(f"{key} was not the last save of run {name}: it is now {aside}", stacklevel=4)


def _lacks_file(session: outlive.Session, name: str, key: str, label: str) -> bool:
    """Look again: another rank may have restored it, or a living job replaced or removed it."""
    return not _has_file(key, label) and _read_list(session, name).labels.get(key) == label
