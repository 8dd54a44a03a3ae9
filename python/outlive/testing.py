"""A server of your own for tests, rehearsals of a pair, and a check of a service's snapshots."""

from __future__ import annotations

import os
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar, TypeVarTuple

import outlive
from outlive import _attributes, _command
from outlive._closing import Closing
from outlive._snapshots import Snapshots, describe_omission

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

_Reply = TypeVar("_Reply")
_Arguments = TypeVarTuple("_Arguments")
_READY_WITHIN = 60
# The time of the first request, in seconds since 1970. The others follow a second apart.
_BEGIN = 1_800_000_000.0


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
            # A test's temporary folder may be in memory.
            env={**os.environ, "OUTLIVE_VOLATILE_MEDIUM": "1"},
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


class _Rehearsed(outlive.Pair[Any]):
    _is_rehearsed = True


class Rehearsal(Closing):
    """A real pair with a typed state, on a server of its own. Use it in a `with` statement.

    A command fails in it if the state can no longer be stored, or if it has changed the state
    before it raises `Refused`.
    """

    def __init__(self, state: type[Any]) -> None:
        """Start the server and the primary."""
        self._state, self._members = state, 0
        with ExitStack() as stack:
            self._server = stack.enter_context(server())
            self.pair: outlive.Pair[Any] = self._join(state)
            """The present primary."""
            self._stack = stack.pop_all()

    def call(
        self,
        method: Callable[[Any, *_Arguments], _Reply],
        *arguments: *_Arguments,
        key: str | None = None,
    ) -> _Reply:
        """Call a command or a query, and wait for its reply."""
        return self.pair.call(method, *arguments, key=key).wait()

    def events(self, after: int = 0) -> list[outlive.Event[Any]]:
        """Return the events behind this id that have been committed so far."""
        ledger, decode = self.pair._ledger(), self.pair._decode  # noqa: SLF001
        events: list[outlive.Event[Any]] = []
        while page := decode(ledger.first_page(events[-1].id if events else after).wait()):
            events += page
        return events

    def advance(self, by: float | timedelta) -> None:
        """Move the pair's time forward by so many seconds, without waiting.

        Each timer on the way fires at its own time. The clock also keeps running by itself.
        """
        seconds = by.total_seconds() if isinstance(by, timedelta) else by
        self.pair._ledger().advance(seconds).wait()  # noqa: SLF001

    def kill(self) -> None:
        """End the primary as a crash would. A backup takes over with its state from the journal."""
        backup = self._join(self._state)
        self.pair.member._crash().wait()  # noqa: SLF001
        self._go_on_with(backup)

    def deploy(self, state: type[Any]) -> None:
        """Start another version as backup, and stop the primary. A rollback is a deploy, too."""
        backup = self._join(state)
        self.pair.member.leave().wait()
        self._state = state
        self._go_on_with(backup)

    def close(self) -> None:
        """End the pair and its server."""
        with self._stack:
            self.pair.member.leave().wait()

    def _join(self, state: type[Any]) -> outlive.Pair[Any]:
        self._members += 1
        pair = _Rehearsed(
            "rehearsal",
            state,
            address=f"member-{self._members}",
            session=self._server.connect(),
            # A busy machine must not cause a takeover.
            suspect_after=20,
        )
        return pair.__enter__()

    def _go_on_with(self, backup: outlive.Pair[Any]) -> None:
        self.pair = backup
        if backup.member.serving().wait() != "primary":
            message = f"the next member does not serve: {backup.member.stopped}"
            raise outlive.Closed(message)


def check_snapshots(service: Callable[[], outlive.Service], requests: Iterable[bytes]) -> None:
    """Check that `restore` brings back all that these requests have changed. It needs no server.

    `service` is the class or the factory that you pass to `Session.join`. Before the first request
    and after each one, a new instance restores a snapshot, and takes the next request. Its
    attributes must equal those of the previous instance, except for the `transient` ones. Global
    variables, those of the class, and the contents of a database are not compared.

    Raises `AssertionError` with the attributes' names. An exception of the service is passed on.
    """
    snapshots = Snapshots(service, service())

    def restored(serving: outlive.Service, when: str) -> outlive.Service:
        untouched = snapshots.untouched(serving)
        try:
            successor = snapshots.load(_as_bytes(serving.snapshot()))
        except Exception as error:
            error.add_note(f"It concerns the snapshot {when}.")
            raise
        if omitted := _attributes.differing(serving, successor, untouched):
            message = f"{when}, {describe_omission(omitted)}"
            raise AssertionError(message)
        return successor

    serving = restored(snapshots.load(None), "before the first request")
    for number, request in enumerate(requests):
        if not isinstance(request, bytes):
            message = f"request {number} must be bytes, not {type(request).__name__}"
            raise TypeError(message)
        carry_out = serving.query if serving.is_read_only(request) else serving.apply
        carry_out(request, _BEGIN + number)
        serving = restored(serving, f"after request {number}")


def _as_bytes(snapshot: object) -> bytes:
    if not isinstance(snapshot, bytes):
        message = f"`snapshot` must return bytes, not {type(snapshot).__name__}"
        raise TypeError(message)
    return snapshot
