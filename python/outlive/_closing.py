"""Objects that a `with` statement closes."""

from __future__ import annotations

import warnings
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Self

from outlive.errors import Error

if TYPE_CHECKING:
    from types import TracebackType


def is_normal_end(error: BaseException | None) -> bool:
    """Tell whether a `with` block that has raised `error` has succeeded."""
    is_success = isinstance(error, SystemExit) and error.code in (None, 0)
    return error is None or is_success or isinstance(error, GeneratorExit)


class Closing(ABC):
    """Closes itself at the end of the block."""

    @abstractmethod
    def close(self) -> None:
        """Close it."""

    def __enter__(self) -> Self:
        """Begin the block."""
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close it."""
        try:
            self.close()
        except Error as failure:
            # The exception of the block says more, unless it stands for a normal end.
            if is_normal_end(error):
                raise
            # Not a note, which nobody sees if the program catches Ctrl-C.
            if type(failure) is not type(error):
                why = " ".join([f"{failure}.", *getattr(failure, "__notes__", ())])
                warnings.warn(f"closing the {type(self).__name__} failed: {why}", stacklevel=2)
