"""Keeps the start of a run from disturbing torchdata's `StatefulDataLoader`.

Its `state_dict()` begins an epoch if none is under way, which then misses `sampler.set_epoch`. And
the epoch that it continues draws a seed, which an undisturbed run has drawn before the save.
"""

from __future__ import annotations

import contextlib
import functools
import sys
import threading
from typing import TYPE_CHECKING, Any

from outlive._run import _parts

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextlib.contextmanager
def undisturbed() -> Iterator[None]:
    """Avoid both for this thread's calls. It changes the class, since any part may hide one."""
    kind = getattr(sys.modules.get("torchdata.stateful_dataloader"), "StatefulDataLoader", None)
    if kind is None:
        yield
        return
    read, write = kind.state_dict, kind.load_state_dict
    thread: int | None = threading.get_ident()

    def state_dict(loader: Any) -> object:  # noqa: ANN401
        is_idle = thread == threading.get_ident() and loader._iterator is None  # noqa: SLF001
        return {} if is_idle else read(loader)

    def load_state_dict(loader: object, state_dict: object) -> None:
        write(loader, state_dict)
        if state_dict and thread == threading.get_ident():
            vars(loader)["_get_iterator"] = functools.partial(_continue_epoch, loader)

    kind.state_dict, kind.load_state_dict = state_dict, load_state_dict
    try:
        yield
    finally:
        kind.state_dict, kind.load_state_dict, thread = read, write, None


def _continue_epoch(loader: Any) -> object:  # noqa: ANN401
    del vars(loader)["_get_iterator"]
    with _parts.same_random():
        return loader._get_iterator()  # noqa: SLF001
