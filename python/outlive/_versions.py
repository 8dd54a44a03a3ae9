"""The oldest versions of frameworks that are not refused.

The extras in `pyproject.toml` ask for later ones: the oldest that pass the tests.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import outlive

if TYPE_CHECKING:
    from types import ModuleType

TRANSFORMERS = "4.50"
LIGHTNING = "2.0"


def require(package: ModuleType, oldest: str) -> None:
    """Refuse a package that is too old."""
    if is_before(package, oldest):
        name = package.__name__.partition(".")[0]
        message = (
            f"outlive needs {name} {oldest} or newer, and {package.__version__} is installed: "
            f"run `pip install '{name}>={oldest}'`"
        )
        raise outlive.Invalid(message)


def is_before(package: ModuleType, version: str) -> bool:
    """Compare the major and minor versions. A prerelease counts as its release."""
    return _numbers(package.__version__) < _numbers(version)


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:2]]
