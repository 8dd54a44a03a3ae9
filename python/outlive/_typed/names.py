"""Names a program's classes and functions, and finds them again. It imports nothing."""

from __future__ import annotations

import dataclasses
import sys
import zlib
from contextlib import suppress
from functools import reduce
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any, get_args, get_origin, get_type_hints

from outlive._edition import INSTALLED

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


class Names:
    """A name is `MODULE:QUALIFIED NAME`, and that of the state's class is empty.

    The state's own module is empty too, and its package is a leading dot. So the names hold if that
    module runs as `__main__`, and if a test imports two versions of a program side by side.

    A library's class has the name of the public module that exports it. Private modules come and go
    between versions, as `pathlib._local` has in Python 3.13.
    """

    def __init__(self, state: type, annotations: Iterable[object]) -> None:
        self._state = state
        self._module = _imported_name(state.__module__)
        self._package = self._module.partition(".")[0]
        self._annotated = list(self._reached([state, *annotations]))

    def is_library(self, item: Any) -> bool:  # noqa: ANN401
        """Tell whether a class or a function is none of the program's own."""
        package = _imported_name(item.__module__ or "builtins").partition(".")[0]
        file = getattr(sys.modules.get(item.__module__), "__file__", None) or ""
        is_installed = not INSTALLED.isdisjoint(Path(file).parts)
        return package != self._package and (is_installed or package in sys.stdlib_module_names)

    def checksum_of_fields(self) -> int:
        """Return a checksum of the names of the fields in all annotated classes."""
        fields = (
            getattr(it, "__dataclass_fields__", None) or field_types(it) for it in self._annotated
        )
        return zlib.crc32(repr(sorted(map(sorted, fields))).encode())

    def of(self, item: Any) -> str:  # noqa: ANN401
        """Return the name under which `find` returns this class or function."""
        module = _imported_name(item.__module__)
        if module == self._module:
            module = ""
        elif module.startswith(f"{self._package}."):
            module = module.removeprefix(self._package)
        elif self.is_library(item) and item in _exported(_public(module), item.__qualname__):
            module = _public(module)
        name = "" if item is self._state else f"{module}:{item.__qualname__}"
        with suppress(TypeError):
            found = self.find(name)
            # A script that imports itself has each of its classes twice.
            if found is item or "__main__" in {found.__module__} ^ {item.__module__}:
                return name
        message = (
            f"`{item.__qualname__}` cannot be stored, because another process could not find it: "
            "define it at the top level of a module"
        )
        raise TypeError(message)

    def find(self, name: str) -> Any:  # noqa: ANN401
        """Return what has this name in the modules that the program has imported."""
        if not name:
            return self._state
        module, _, qualified = name.partition(":")
        module = self._package + module if module.startswith(".") else module or self._module
        # A pydantic model with type arguments exists only once the program has used these.
        for wanted in qualified, qualified.partition("[")[0]:
            if (found := next(self._candidates(module, wanted), None)) is not None:
                return found
        message = (
            f"the data has a `{qualified}` of the module `{module}`, which this program lacks: "
            f"import it before the pair is joined, or write `{qualified} = ITS_NEW_NAME` there"
        )
        raise TypeError(message)

    def _candidates(self, module: str, qualified: str) -> Iterator[Any]:
        def named(classes: Iterable[type]) -> list[type]:
            return [it for it in dict.fromkeys(classes) if it.__qualname__ == qualified]

        def in_module(classes: Iterable[type]) -> list[type]:
            return [it for it in named(classes) if _imported_name(it.__module__) == module]

        yield from in_module(self._annotated)
        for imported in self._state.__module__, module, "__main__":
            if _imported_name(imported) == module:
                yield from _exported(imported, qualified)
        # A class that a function has defined is in no module. The newest one counts.
        yield from reversed(in_module(_subclasses([object])))
        yield from _exported(_public(module), qualified)
        if len(moved := named(_subclasses(self._annotated))) == 1:
            yield moved[0]

    def _reached(self, due: list[Any]) -> dict[type, None]:
        """Find the program's own classes in these annotations, and in those of their fields."""
        classes: dict[type, None] = {}
        # It holds the annotations, so that no later one gets the same id.
        seen: dict[int, object] = {}
        while due:
            it = due.pop()
            if id(it) in seen:
                continue
            seen[id(it)] = it
            due += [get_origin(it), *get_args(it)]
            if isinstance(it, type) and not self.is_library(it):
                classes[it] = None
                due += field_types(it).values()
        return classes


def field_types(kind: Any) -> dict[str, Any]:  # noqa: ANN401
    """Return the annotations of a class's fields, as far as they can be evaluated."""
    if hasattr(kind, "model_fields"):
        return {name: it.annotation for name, it in kind.model_fields.items()}
    with suppress(NameError, TypeError):
        hints = get_type_hints(kind)
        if dataclasses.is_dataclass(kind):
            return {it.name: hints[it.name] for it in dataclasses.fields(kind)}
        return hints
    return {}


def _imported_name(module: str) -> str:
    """Return the name that a module has if it is imported, and not run as a script."""
    if module != "__main__":
        return module
    main = sys.modules[module]
    return main.__spec__.name if main.__spec__ else Path(getattr(main, "__file__", module)).stem


def _public(module: str) -> str:
    """Return the public module to which a private one belongs by its name."""
    top, *parts = module.split(".")
    return ".".join([top.lstrip("_"), *takewhile(lambda it: not it.startswith("_"), parts)])


def _exported(module: str, qualified: str) -> list[Any]:
    """Return what has this name in a module that is imported, or nothing."""
    try:
        return [reduce(lambda it, part: vars(it)[part], qualified.split("."), sys.modules[module])]
    except (KeyError, TypeError):
        return []


def _subclasses(classes: Iterable[type]) -> Iterator[type]:
    for it in classes:
        yield it
        yield from _subclasses(type.__subclasses__(it))
