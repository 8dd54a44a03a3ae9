"""The Trainer's `log_history`, of which a step encodes only the newest lines.

The earlier ones are one stream of zlib that only grows, with a line of JSON for each batch of them.
"""

from __future__ import annotations

import json
import zlib
from typing import Any

FORMAT_LEVEL = 5
"""Builds of a lower level expect the whole log in the Trainer's state."""

# Only the line that the Trainer logs when a training ends has all of these keys.
SUMMARY = frozenset(("train_runtime", "train_loss", "total_flos"))
# Callbacks may still add to the newest lines, so at least this many stay outside of the stream.
_RECENT_LINES = 32


class Log:
    """Splits a log into the stream and the newest lines."""

    def __init__(self) -> None:
        self.has_stream = False
        """Whether the site's format level allows one."""
        self._forget()

    def split(self, lines: list[dict[str, Any]]) -> tuple[bytes, list[dict[str, Any]]]:
        """Return both, without summaries: a job that resumes logs its own."""
        # This is quick while the list has the same objects.
        if lines[: len(self._lines)] != self._lines:
            self._forget()
        added = lines[len(self._lines) : -_RECENT_LINES] if self.has_stream else []
        if len(added) >= _RECENT_LINES:
            text = json.dumps(_without_summaries(added)) + "\n"
            self._stream += self._zlib.compress(text.encode()) + self._zlib.flush(zlib.Z_SYNC_FLUSH)
            self._lines += added
        return self._stream, _without_summaries(lines[len(self._lines) :])

    def _forget(self) -> None:
        self._lines: list[dict[str, Any]] = []
        self._zlib, self._stream = zlib.compressobj(), b""


def lines_in(stream: bytes) -> list[dict[str, Any]]:
    """Return the lines that `split` has put into a stream."""
    batches = zlib.decompressobj().decompress(stream).splitlines()
    return [line for batch in batches for line in json.loads(batch)]


def _without_summaries(lines: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [line for line in lines if not SUMMARY.issubset(line)]
