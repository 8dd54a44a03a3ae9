"""Prints the licence notices of the crates that are linked into the `outlive` command.

Usage: notices.py TARGET... A text that several crates share is printed once.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

NOTICE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
# This crate runs only during the build, but the Lua interpreter in it is linked.
LUA = "lua-src"


def cargo(*arguments: str) -> str:
    """Return what cargo prints."""
    line = ["cargo", *arguments, "--locked"]
    return subprocess.run(line, stdout=subprocess.PIPE, text=True, check=True).stdout


def linked(targets: list[str]) -> list[dict[str, Any]]:
    """Return the crates of others, without those that run only during the build."""
    only = ["--package", "outlive-cli", "--edges", "normal,no-proc-macro"]
    tree = cargo("tree", *only, *(f"--target={it}" for it in targets), "--prefix", "none")
    wanted = {tuple(line.split()[:2]) for line in tree.splitlines()}
    platforms = (f"--filter-platform={it}" for it in targets)
    metadata = json.loads(cargo("metadata", "--format-version", "1", *platforms))
    crates = [it for it in metadata["packages"] if (it["name"], f"v{it['version']}") in wanted]
    crates.append(next(it for it in metadata["packages"] if it["name"] == LUA))
    return sorted((it for it in crates if it["source"]), key=lambda it: (it["name"], it["version"]))


def texts(crate: dict[str, Any]) -> list[str]:
    """Return the crate's notices, including those of code that it bundles."""
    folder = Path(crate["manifest_path"]).parent
    if crate["name"] == LUA:
        return [lua_notice(folder)]
    files = sorted(folder.rglob("*"))
    notices = [it for it in files if NOTICE.match(it.name) and it.is_file() and it.suffix != ".rs"]
    return [it.read_text(encoding="utf-8", errors="replace").strip() for it in notices]


def lua_notice(folder: Path) -> str:
    """Return the licence of Lua 5.1, which is the last comment of its header."""
    (header,) = folder.glob("lua-5.1.*/lua.h")
    text = header.read_text(encoding="utf-8")
    comment = text[text.rindex("* Copyright") : text.rindex("*/")]
    return "\n".join(line.lstrip("* ") for line in comment.splitlines()).strip()


def main(targets: list[str]) -> None:
    """Print the list of crates, then their notices."""
    users: dict[str, list[str]] = {}
    print("The outlive command contains these crates. Their notices follow the list.\n")
    for crate in linked(targets):
        name = f"{crate['name']} {crate['version']}"
        found = dict.fromkeys(texts(crate))
        for text in found:
            users.setdefault(text, []).append(name)
        print(f"{name}: {crate['license']}")
        if not found:
            authors = ", ".join(crate["authors"]) or "its contributors"
            print(f"    It ships no notice. By {authors}; see {crate['repository']}")
    for text, names in users.items():
        print(f"\n{'=' * 72}\n{', '.join(names)}\n{'=' * 72}\n\n{text}")


if __name__ == "__main__":
    main(sys.argv[1:])
