"""A server that the programs which name one file start and share.

It is an ordinary `outlive serve` in a session of its own, so no signal for the program reaches it.
Two locks coordinate the programs, and the system releases both however a process ends:

- Each program holds `users.lock` shared, until it ends. The server ends when it gets that lock
  exclusively, and keeps it until it is gone. So a program never finds a server that is leaving.
- One program at a time holds `start.lock`, to find the server or to start it. The others go on
  without it if that program hangs: the file's own lock still admits only one server.

In each program a thread waits for the lock of the file, which it gets when the server has ended.
It then starts another one, to which the sessions reconnect.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import subprocess
import threading
import time
import warnings
from pathlib import Path
from typing import IO, TYPE_CHECKING

from outlive import _command
from outlive._outlive import Session, connect
from outlive.errors import ContextError, Error, TimedOut, Unreachable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

# The catalog takes a 64th of the first size: enough for thousands of regions.
_FIRST_SIZE = "256MiB"
_ANY_PORT = "127.0.0.1:0"
# Seconds for a server to start or to end. Both flush its file.
_PATIENCE = 300
# Seconds after which the holder of `start.lock` is taken to hang.
_TURN = 15
_RETRY_EVERY = 0.05
# A new server counts the owners from before as alive for 2 s, in which they may reconnect.
_RECONNECT_GRACE = 2.5
# A server that ends again and again is left alone until the next call of `embedded`.
_MAX_RESTARTS = 20

# The locks of `users.lock`, by device and inode. They stay until this process ends.
_uses: dict[tuple[int, int], IO[bytes]] = {}
_watchers: dict[Path, threading.Thread] = {}


def embedded(
    file: str | os.PathLike[str],
    *,
    retry_for: float | None = None,
    shared_memory: bool = True,
) -> Session:
    """Connect to a server that keeps its regions in `file`, and start it if none runs.

    The file is created on first use, and grows while its disk has room. All processes of this host
    that name it share one server, which ends after the last of them. If it ends before, they start
    it again. The folder `FILE.trust` holds the server's keys, its log, and `context.json` for
    `outlive --context`. The options are those of `connect`.
    """
    medium = Path(file).expanduser().resolve()
    if medium.is_dir():
        message = f"{medium} is a folder: name a file, for example {medium / 'state.outlive'}"
        raise IsADirectoryError(message)
    folder = medium.with_name(f"{medium.name}.trust")
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    context = folder / "context.json"

    def session() -> Session:
        return connect(context, retry_for=retry_for, shared_memory=shared_memory)

    use = _lock(folder / "users.lock", fcntl.LOCK_SH)
    try:
        with _turn(folder):
            found = _reach(medium, folder, session)
    except BaseException:
        use.close()
        raise
    identity = os.fstat(use.fileno())
    if _uses.setdefault((identity.st_dev, identity.st_ino), use) is not use:
        use.close()
    if medium not in _watchers or not _watchers[medium].is_alive():
        watcher = threading.Thread(
            target=_keep_served, args=(medium, folder), name="outlive embedded", daemon=True
        )
        watcher.start()
        _watchers[medium] = watcher
    return found


def _keep_served(medium: Path, folder: Path) -> None:
    why: object = f"it has ended {_MAX_RESTARTS} times"
    try:
        for _ in range(_MAX_RESTARTS):
            with medium.open("rb") as file:
                fcntl.flock(file, fcntl.LOCK_SH)
                fcntl.flock(file, fcntl.LOCK_UN)
            with _turn(folder):
                if not medium.exists():
                    return
                if not _is_served(medium):
                    _start(medium, folder)
    except FileNotFoundError:
        # The program has deleted its state.
        return
    except (Error, OSError) as error:
        why = error
    message = f"the server for {medium} is not restarted ({why}): call outlive.embedded again"
    warnings.warn(message, stacklevel=1)


@contextlib.contextmanager
def _turn(folder: Path) -> Iterator[None]:
    with (folder / "start.lock").open("ab+") as turn:
        _await_lock(turn, fcntl.LOCK_EX, _TURN)
        try:
            yield
        finally:
            # Closing is not enough if another thread has forked meanwhile.
            fcntl.flock(turn, fcntl.LOCK_UN)


def _reach(medium: Path, folder: Path, session: Callable[[], Session]) -> Session:
    if _is_served(medium):
        try:
            return session()
        except (Unreachable, ContextError) as error:
            # Otherwise the server has just been killed.
            if _is_served(medium):
                message = (
                    f"{medium} is in use by a process that does not answer as its embedded "
                    f"server ({error}): end that process, or use outlive.connect() to reach it"
                )
                raise Unreachable(message) from error
    _start(medium, folder)
    started = session()
    # Otherwise a script that was killed would find its regions still owned by itself.
    deadline = time.monotonic() + _RECONNECT_GRACE
    while time.monotonic() < deadline and any(it.owner_alive for it in started.regions()):
        time.sleep(_RETRY_EVERY)
    return started


def _lock(path: Path, kind: int) -> IO[bytes]:
    """Open and lock a file. The holder of the lock may be stopped, so the wait is bounded."""
    file = path.open("ab+")
    if not _await_lock(file, kind, _PATIENCE):
        file.close()
        message = f"another process has held {path} for {_PATIENCE} s: `fuser -v` names it"
        raise TimedOut(message)
    return file


def _await_lock(file: IO[bytes], kind: int, seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not _try_lock(file, kind):
        if time.monotonic() > deadline:
            return False
        time.sleep(_RETRY_EVERY)
    return True


def _try_lock(file: IO[bytes], kind: int) -> bool:
    try:
        fcntl.flock(file, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _is_served(medium: Path) -> bool:
    """Tell whether a server has the lock of the medium."""
    if not medium.is_file():
        return False
    with medium.open("rb") as file:
        is_free = _try_lock(file, fcntl.LOCK_SH)
        fcntl.flock(file, fcntl.LOCK_UN)
    return not is_free


def _start(medium: Path, folder: Path) -> None:
    context = folder / "context.json"
    command = [
        *(_command.find(), "--context", str(context), "serve", "--detach"),
        *("--media", f"file:{medium},size={_FIRST_SIZE}", "--grow", "--trust", str(folder)),
        *("--while-locked", str(folder / "users.lock"), "--data", _ANY_PORT),
    ]
    # At its previous address, the sessions of a server that was killed find the new one.
    for control in [*_previous_address(context), _ANY_PORT]:
        try:
            started = subprocess.run(  # noqa: S603
                [*command, "--control", control],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                cwd="/",
                timeout=_PATIENCE,
                check=False,
            )
        except subprocess.TimeoutExpired:
            message = f"the server for {medium} did not start within {_PATIENCE} s"
            raise TimedOut(message) from None
        if started.returncode == 0 or _is_served(medium):
            return
    said = started.stderr.decode(errors="replace").strip()
    if (folder / "served.json").exists() and not (medium.exists() and medium.stat().st_size):
        said = (
            f"the file was there before, and is missing or empty now. Put it back, or delete "
            f"{folder} too to begin with an empty one"
        )
    message = f"the server for {medium} cannot start: {said}"
    raise Unreachable(message)


def _previous_address(context: Path) -> list[str]:
    try:
        control = str(json.loads(context.read_text())["control"])
    except (OSError, ValueError, LookupError, TypeError):
        return []
    return [control] if control.startswith("127.0.0.1:") else []
