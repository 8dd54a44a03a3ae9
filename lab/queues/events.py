"""What the clients have seen. They append it to one file, which does not depend on the pair.

Each line is `LIBRARY KIND NAME [THREAD]`, with one of these kinds:

- `acknowledged`: the call that enqueued this job has returned.
- `scheduled`: the call that enqueued this delayed job has returned.
- `ran`: a worker has run this job.
- `granted`: a client got this lock, counter value or hit. Each may be granted once.
- `used`: a further feature worked, such as a result, a delayed job or the release of a lock.
- `missed`: this result was stored, but its notification did not reach the client that waited.
- `wrong`: such a feature gave a wrong answer.
"""

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path


class Tail:
    """Follows a file that other processes append to."""

    def __init__(self, path: Path) -> None:
        """Begin at the file's start."""
        path.touch()
        self._path, self._offset = path, 0

    def lines(self) -> Iterator[str]:
        """Yield the complete lines that are new."""
        with self._path.open("rb") as file:
            file.seek(self._offset)
            for line in file:
                if not line.endswith(b"\n"):
                    return
                self._offset += len(line)
                yield line.decode()


class Events:
    """The events so far."""

    def __init__(self, path: Path) -> None:
        """Follow this file."""
        self._tail = Tail(path)
        self._names: dict[tuple[str, str], list[str]] = defaultdict(list)
        # The thread that ran each job of each library, or "" where one thread fetches all jobs.
        self.threads: dict[str, dict[str, str]] = defaultdict(dict)

    def names(self, library: str, kind: str) -> list[str]:
        """Return the names in these events, oldest first."""
        for line in self._tail.lines():
            source, what, name, *thread = line.split()
            self._names[source, what].append(name)
            if what == "ran":
                self.threads[source][name] = "".join(thread)
        return list(self._names[library, kind])
