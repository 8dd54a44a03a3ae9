"""The small files that stand for Lightning's checkpoints. Each names exactly one save."""

from __future__ import annotations

import contextlib
import glob
import json
import os
import secrets
from pathlib import Path
from typing import NamedTuple

import outlive

_HEAD = b"This checkpoint is in Outlive: load it with outlive.lightning.CheckpointIO.\n"


class Marker(NamedTuple):
    """Names a save, wherever the file is copied or moved."""

    key: str
    """The path that was saved."""
    label: str
    is_restored: bool = False
    """Whether it was made from the run's list, and not by a save."""
    run: str = ""


def read(path: str, run: str) -> Marker | None:
    """Return the marker at a path or behind its link. One that names no run is of `run`."""
    with (
        contextlib.suppress(FileNotFoundError, NotADirectoryError),
        Path(path).open("rb") as file,
    ):
        if file.read(len(_HEAD)) == _HEAD:
            try:
                marker = Marker(*json.load(file))
            except (ValueError, TypeError):
                message = f"the marker {path} is damaged: delete it, and it is made again"
                raise outlive.Invalid(message) from None
            return marker._replace(run=marker.run or run)
    return None


def write(path: str, marker: Marker) -> None:
    """Replace the file at a path in one step."""
    _draft(path, marker).replace(path)


def add(path: str, marker: Marker, time: float) -> None:
    """Make a marker with this modification time. `FileExistsError` if the path has a file."""
    draft = _draft(path, marker)
    try:
        os.utime(draft, (time, time))
        try:
            os.link(draft, path)
        except OSError:
            if os.path.lexists(path):
                raise
            # Some file systems have no hard links.
            draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)


def write_beside(marker: Marker) -> str:
    """Make a hidden marker beside its path, and return where it is."""
    path = str(_hidden(marker.key, marker.label.split()[1]))
    write(path, marker)
    return path


def remove_hidden(path: str) -> None:
    """Remove the hidden markers beside a path, and the drafts that killed jobs have left."""
    pattern = _hidden(glob.escape(Path(path).name), "*").name
    for hidden in Path(path).parent.glob(pattern):
        with contextlib.suppress(OSError):
            hidden.unlink()


def _hidden(path: str, token: str) -> Path:
    return Path(path).with_name(f".{Path(path).name}.outlive-{token}")


def _draft(path: str, marker: Marker) -> Path:
    draft = _hidden(path, secrets.token_hex(4))
    draft.parent.mkdir(parents=True, exist_ok=True)
    with draft.open("xb") as file:
        file.write(_HEAD + json.dumps(marker).encode())
        file.flush()
        # A loss of power must not leave an empty file at the path.
        os.fsync(file.fileno())
    return draft
