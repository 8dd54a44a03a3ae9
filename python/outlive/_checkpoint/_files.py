"""The files of Lightning's checkpoints on this host. A file is recognised by its digest."""

from __future__ import annotations

import functools
import hashlib
import os
import secrets
from pathlib import Path

_DIGEST_CHARACTERS = 32
# Each look at a run would otherwise read all of its files again.
_REMEMBERED_FILES = 1024


def digest(data: bytes | memoryview) -> str:
    """Return what `digest_at` gives for a file with these bytes."""
    return hashlib.sha256(data).hexdigest()[:_DIGEST_CHARACTERS]


def digest_at(path: str | Path) -> str | None:
    """Return the digest of the file at a path or behind its link, if it can be read."""
    try:
        found = Path(path).stat()
        return _read_digest(Path(path), (found.st_ino, found.st_size, found.st_ctime_ns))
    except OSError:
        return None


@functools.lru_cache(_REMEMBERED_FILES)
def _read_digest(path: Path, _version: object) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:_DIGEST_CHARACTERS]


def draft(run: str, path: str, token: str) -> Path:
    """Return where a file is written before it gets its path.

    The name has nothing of the path's, since Lightning searches folders for parts of names.
    """
    return Path(path).with_name(_prefix(run) + digest(os.fsencode(path + token)))


def drafts_beside(run: str, path: str) -> set[Path]:
    """Return the drafts of a run in the folder of a path."""
    return set(Path(path).parent.glob(_prefix(run) + "*"))


def set_aside(path: str) -> Path:
    """Move a file into a new folder beside it, and return where it is."""
    folder = Path(path).with_name(f"replaced-{secrets.token_hex(4)}")
    folder.mkdir()
    return Path(path).rename(folder / Path(path).name)


def _prefix(run: str) -> str:
    return f".outlive-{digest(run.encode())}-"
