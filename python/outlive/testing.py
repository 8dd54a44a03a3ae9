"""A server of your own for tests."""

from __future__ import annotations

import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import outlive
from outlive import _command

if TYPE_CHECKING:
    from collections.abc import Iterator

_READY_WITHIN = 60


class Server:
    """A running server. Its unit is in memory, or in a file."""

    def __init__(self, process: subprocess.Popen[bytes], context: Path) -> None:
        """Use `server()` instead."""
        self.process = process
        self.context = context
        """The context file, for `outlive.connect(server.context)`."""

    def connect(self) -> outlive.Session:
        """Connect to it."""
        return outlive.connect(self.context)


@contextmanager
def server(size: str = "256MiB", *, file: Path | None = None) -> Iterator[Server]:
    """Start `outlive serve` on free ports, and end it with the `with` block.

    The command comes with this package; the environment variable OUTLIVE_COMMAND names another.
    `file` is where the unit keeps its bytes; by default they are in memory only.
    """
    command = _command.find()
    with tempfile.TemporaryDirectory(prefix="outlive-") as folder:
        context = Path(folder) / "context.json"
        media = f"file:{file},size={size}" if file else f"memory:size={size}"
        free = ["--control", "127.0.0.1:0", "--data", "127.0.0.1:0"]
        arguments = [command, "serve", "--media", media, *free, "--trust", f"{folder}/trust"]
        process = subprocess.Popen(  # noqa: S603
            [*arguments, "--context", str(context)],
            stdout=subprocess.PIPE,
        )
        try:
            # It prints one line when it is ready, and none if it cannot start.
            assert process.stdout is not None  # noqa: S101
            if not process.stdout.readline():
                message = f"`outlive serve` ended with exit code {process.wait()}"
                raise RuntimeError(message)
            yield Server(process, context)
        finally:
            process.terminate()
            process.wait(_READY_WITHIN)
