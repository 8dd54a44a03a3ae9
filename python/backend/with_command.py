"""The package's build backend: maturin builds the wheel, and this adds the `outlive` command.

Maturin puts either a module or a program into a wheel. The command is built from the same checkout,
unless one is given: `pip install ./python --config-settings command=PATH`.

`python with_command.py WHEEL COMMAND [NOTICE...]` adds a command, and its licence notices, to a
wheel that maturin has built. For a static command, `--dynamic PATH` adds the build that it starts
for RDMA.
"""

from __future__ import annotations

import argparse
import base64
import hashlib
import json
import os
import shutil
import stat
import subprocess
import sys
import zipfile
from pathlib import Path
from typing import Any

Settings = dict[str, Any] | None

_PROJECT = Path(__file__).resolve().parents[2]


def __getattr__(hook: str) -> object:
    """Leave all other hooks to maturin."""
    os.environ["MATURIN_NO_MISSING_BUILD_BACKEND_WARNING"] = "1"
    import maturin  # noqa: PLC0415

    return getattr(maturin, hook)


def _with_command(hook: str) -> object:
    def build(
        wheel_directory: str,
        config_settings: Settings = None,
        metadata_directory: str | None = None,
    ) -> str:
        command = Path((config_settings or {}).get("command") or _build_command())
        name = __getattr__(hook)(wheel_directory, config_settings, metadata_directory)
        add_command(Path(wheel_directory) / name, command)
        return name

    return build


build_wheel = _with_command("build_wheel")
build_editable = _with_command("build_editable")


def _build_command() -> str:
    if not (_PROJECT / "crates" / "outlive-cli").is_dir():
        sys.exit("the `outlive` command is built from a whole checkout: install from one")
    cargo = shutil.which("cargo") or sys.exit("a build needs Rust: install it, or use a wheel")
    build = [cargo, "build", "--release", "--locked", "--package", "outlive-cli"]
    build += ["--bin", "outlive", "--message-format", "json-render-diagnostics"]
    said = subprocess.run(build, cwd=_PROJECT, stdout=subprocess.PIPE, check=True)  # noqa: S603
    built = (json.loads(line).get("executable") for line in said.stdout.splitlines())
    return next(filter(None, built))


def add_command(wheel: Path, command: Path, *notices: Path, dynamic: Path | None = None) -> None:
    """Rewrite `wheel` so that pip installs `command` beside the interpreter, as `outlive`."""
    added = [(".data/scripts/outlive", command, 0o755)]
    if dynamic:
        added += [(".data/scripts/outlive-rdma", dynamic, 0o755)]
    added += [(f".dist-info/licenses/{notice.name}", notice, 0o644) for notice in notices]
    rewritten = wheel.with_suffix(".part")
    with zipfile.ZipFile(wheel) as old, zipfile.ZipFile(rewritten, "w") as new:
        record = next(it for it in old.infolist() if it.filename.endswith(".dist-info/RECORD"))
        lines = ""
        for place, path, mode in added:
            content = path.read_bytes()
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=")
            name = record.filename.replace(".dist-info/RECORD", place)
            entry = zipfile.ZipInfo(name, record.date_time)
            entry.external_attr = (stat.S_IFREG | mode) << 16
            new.writestr(entry, content, zipfile.ZIP_DEFLATED)
            lines += f"{name},sha256={digest.decode()},{len(content)}\n"
        for entry in old.infolist():
            new.writestr(entry, (lines if entry is record else "").encode() + old.read(entry))
    rewritten.replace(wheel)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="+", type=Path)
    parser.add_argument("--dynamic", type=Path)
    given = parser.parse_args()
    add_command(*given.files, dynamic=given.dynamic)
