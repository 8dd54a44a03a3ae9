"""Finds out from the pair's journal which jobs were popped, and by which primary.

It replays pushes and pops on a list of its own, so it does not trust the pair's state.
"""

import json
import re
from collections import defaultdict, deque
from pathlib import Path

from events import Tail

# Commands are RESP bulk strings, also in transactions and effects. The jobs are one line of JSON.
COMMAND = re.compile(
    rb"\r\n([lr]push|rpop|hset)\r\n\$\d+\r\n(queue:default|celery|unacked)"
    rb"((?:\r\n\$\d{2,}\r\n[^\r]*)*)",
    re.IGNORECASE,
)
JOB = re.compile(rb"job-\d+")
LIBRARIES = {b"queue:default": "sidekiq", b"celery": "celery", b"unacked": "celery"}


class History:
    """What happened to one queue. Jobs that the test does not track have the name ""."""

    def __init__(self) -> None:
        """Begin with an empty queue."""
        self._waiting: deque[str] = deque()
        # The jobs that the primary of each generation popped, in order.
        self.pops: dict[int, list[str]] = defaultdict(list)
        # The jobs that were popped and not stored again, each with the generation of its pop.
        self.taken: dict[str, int] = {}

    def apply(self, generation: int, command: bytes, job: str) -> None:
        """Replay one command. Celery stores a job with `HSET` when it has received it."""
        self.taken.pop(job, None)
        if command == b"lpush":
            self._waiting.appendleft(job)
        elif command == b"rpush":
            self._waiting.append(job)
        elif command == b"rpop" and self._waiting:
            job = self._waiting.pop()
            self.pops[generation].append(job)
            self.taken[job] = generation


class Journal:
    """The committed sets so far."""

    def __init__(self, path: Path) -> None:
        """Follow the output of `outlive watch --json --payload`."""
        self._tail = Tail(path)
        self._histories: dict[str, History] = defaultdict(History)
        self._sequence = 0
        self.snapshots = 0

    def history(self, library: str) -> History:
        """Return the history of this library's queue. It is empty unless it uses `BRPOP`."""
        for line in self._tail.lines():
            entry = json.loads(line)
            if "sequence" not in entry:
                message = f"the journal was not read completely: {line}"
                raise AssertionError(message)
            if entry["kind"] == "snapshot":
                self.snapshots += 1
                continue
            # A snapshot is completed late, and the updates after it are then printed again.
            if entry["sequence"] <= self._sequence:
                continue
            self._sequence = entry["sequence"]
            payload = bytes.fromhex(entry["hex"]) if "hex" in entry else entry["text"].encode()
            for command, key, values in COMMAND.findall(payload):
                job = found[0].decode() if (found := JOB.search(values)) else ""
                self._histories[LIBRARIES[key]].apply(entry["generation"], command.lower(), job)
        return self._histories[library]
