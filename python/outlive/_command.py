"""Finds the `outlive` command, which is installed with this package."""

from __future__ import annotations

import os
import shutil
from importlib import metadata
from pathlib import Path


def find() -> str:
    """Return the command's path: $OUTLIVE_COMMAND, this package's own, or the one on the PATH."""
    command = os.environ.get("OUTLIVE_COMMAND") or _installed() or shutil.which("outlive")
    if command is None:
        message = (
            "the command `outlive` is neither installed with this package nor on the PATH: "
            "install the package again with pip, or set OUTLIVE_COMMAND"
        )
        raise FileNotFoundError(message)
    return os.path.abspath(shutil.which(command) or command)  # noqa: PTH100


def _installed() -> str | None:
    try:
        files = metadata.files("outlive") or []
    except metadata.PackageNotFoundError:
        files = []
    places = [Path(file.locate()) for file in files if file.name == "outlive"]
    # `pip install --target` moves the command after it has recorded its place.
    places.insert(0, Path(__file__).parent.parent / "bin" / "outlive")
    return next((str(place) for place in places if place.is_file()), None)
