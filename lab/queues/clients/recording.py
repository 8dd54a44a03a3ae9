"""What the Python clients share. For the events that they record, see `events.py`."""

import itertools
import sys
import time
from collections.abc import Callable
from pathlib import Path

PAUSE_SECONDS = 0.1


def record(*words: object) -> None:
    """Append one event with a single write."""
    with Path("events").open("a") as file:
        file.write(" ".join(map(str, words)) + "\n")


def repeat(step: Callable[[int], None]) -> None:
    """Take numbered steps for ever. A step that fails is not repeated."""
    for number in itertools.count():
        try:
            step(number)
        except Exception as error:  # noqa: BLE001 - each library wraps errors in its own way
            print(f"{type(error).__name__}: {error}", file=sys.stderr)
        time.sleep(PAUSE_SECONDS)


def produce(library: str, has_room: Callable[[], bool], enqueue: Callable[[str], object]) -> None:
    """Enqueue jobs for ever, while the workers keep up."""

    def step(number: int) -> None:
        if has_room():
            enqueue(f"job-{number}")
            record(library, "acknowledged", f"job-{number}")

    repeat(step)
