"""Tells versions of a service's code apart.

The edition covers the modules that define its class, its base classes and its factory, and the
program's own modules that these import, directly or not. It reads only their files, so it is the
same on every host and whatever has been imported so far. Other installed packages and the standard
library do not count.
"""

from __future__ import annotations

import ast
import sys
import zlib
from contextlib import suppress
from importlib.machinery import PathFinder
from importlib.util import find_spec, resolve_name
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

INSTALLED = {"site-packages", "dist-packages"}


def of(service: object, factory: object) -> int:
    """Return the edition of a service."""
    due = [base.__module__ for base in type(service).__mro__]
    due.append(getattr(factory, "__module__", None) or "builtins")
    own = {_top(name) for name in due}
    seen: set[str] = set()
    sums: set[int] = set()
    while due:
        name = due.pop()
        if name in seen or _top(name) == "outlive":
            continue
        seen.add(name)
        # A name may be no module, and a module may have no source.
        with suppress(ImportError, OSError, SyntaxError, ValueError, KeyError):
            path, package = _locate(name)
            is_library = _top(name) in sys.stdlib_module_names or (
                _top(name) not in own and INSTALLED.intersection(path.parts)
            )
            if not is_library:
                source = path.read_bytes()
                sums.add(zlib.crc32(source))
                due.extend(_imports(source, package))
    return zlib.crc32(f"{type(service).__qualname__}{sorted(sums)}".encode())


def _top(name: str) -> str:
    return name.partition(".")[0]


def _locate(name: str) -> tuple[Path, str | None]:
    """Return the file and the package of a module, without importing anything."""
    if file := getattr(sys.modules.get(name), "__file__", None):
        return Path(file), sys.modules[name].__package__
    spec = find_spec(_top(name))
    for part in name.split(".")[1:]:
        spec = spec and PathFinder.find_spec(
            f"{spec.name}.{part}", spec.submodule_search_locations or []
        )
    if not (spec and spec.has_location and spec.origin):
        raise ModuleNotFoundError(name)
    return Path(spec.origin), spec.parent


def _imports(source: bytes, package: str | None) -> Iterator[str]:
    """Yield every name that a module may import."""
    if package:
        yield package
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and (package or not node.level):
            module = resolve_name("." * node.level + (node.module or ""), package)
            yield module
            yield from (f"{module}.{alias.name}" for alias in node.names)
