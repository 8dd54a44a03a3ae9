"""A server and a pair of `outlive kv` on loopback."""

import re
import socket
import subprocess
from pathlib import Path

from processes import PATIENCE_SECONDS, Processes

SERVE = "serve --media file:unit.media,size=256MiB --grow --control 127.0.0.1:0 --data 127.0.0.1:0"
# The region is small, so that members also start from snapshots.
KV = "kv --pair jobs --size 16MiB --crash-loop 1000 --suspect-after"
ROLE = re.compile(r"^pair jobs: (\w+).*, generation (\d+)", re.MULTILINE)


class Pair:
    """The members' processes are named by their addresses."""

    def __init__(self, outlive: Path, processes: Processes, suspect_after: str) -> None:
        """Start the server and both members."""
        self._outlive, self._processes = outlive, processes
        # A socket that is bound but does not listen keeps a dead member's port from other use.
        self._ports = [socket.socket(), socket.socket()]
        for port in self._ports:
            port.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            port.bind(("127.0.0.1", 0))
        self.members = [f"127.0.0.1:{port.getsockname()[1]}" for port in self._ports]
        processes.start("server", outlive, *SERVE.split())
        processes.wait("the server", lambda: "ready:" not in processes.log("server").read_text())
        for member in self.members:
            processes.start(member, outlive, *KV.split(), suspect_after, "--listen", member)
        self.await_backup()

    def primary(self) -> tuple[int, str]:
        """Return the latest generation, and the member that served it."""
        return max(
            (
                (int(generation), member)
                for member in self.members
                for role, generation in self._roles(member)
                if role == "primary"
            ),
            default=(0, ""),
        )

    def await_takeover(self, generation: int) -> None:
        """Wait until a member serves a later generation."""
        self._processes.wait("a takeover", lambda: self.primary()[0] <= generation)

    def await_backup(self) -> None:
        """Wait until a backup process follows the latest primary."""

        def is_missing() -> bool:
            wanted = [("backup", str(self.primary()[0]))]
            return all(self._roles(member)[-1:] != wanted for member in self.members)

        self._processes.wait("a backup process", is_missing)

    def switch_over(self) -> None:
        """Let the primary hand over."""
        subprocess.run(  # noqa: S603
            [self._outlive, "switchover", "jobs"],
            env=self._processes.environment,
            stdout=subprocess.DEVNULL,
            check=True,
        )

    def execute(self, *words: str) -> str:
        """Send a command to the primary, and return its reply, which is a status or a number."""
        request = f"*{len(words)}\r\n" + "".join(f"${len(it)}\r\n{it}\r\n" for it in words)
        host, port = self.primary()[1].split(":")
        with socket.create_connection((host, int(port)), PATIENCE_SECONDS) as connection:
            connection.sendall(request.encode())
            reply = connection.makefile().readline()
        if not reply.startswith(("+", ":")):
            raise AssertionError(reply)
        return reply[1:].strip()

    def _roles(self, member: str) -> list[tuple[str, str]]:
        return ROLE.findall(self._processes.log(member).read_text())
