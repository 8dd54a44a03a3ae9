"""A member of a pair that answers the requests on its standard input.

This file is the pair's edition, so the archive has a copy of it.
"""

import json
import sys

import outlive

FEE = 0


class Accounts(outlive.Service):
    def __init__(self) -> None:
        self.balances: dict[str, int] = {}

    def apply(self, request: bytes, at: float) -> bytes:
        name = request.decode()
        self.balances[name] = self.balances.get(name, 0) + 10 - FEE
        # The reply shows no state, so only the journal's checksums can reveal another fee.
        return b"ok"

    def is_read_only(self, request: bytes) -> bool:
        return request == b"?"

    def query(self, request: bytes, at: float) -> bytes:
        return self.snapshot()

    def snapshot(self) -> bytes:
        return json.dumps(self.balances).encode()

    def restore(self, snapshot: bytes) -> None:
        self.balances = json.loads(snapshot)


member = outlive.connect().join("accounts", Accounts, address="accounts", size="1MiB")
if member.serving().wait() != "primary":
    sys.exit(member.stopped)
for line in sys.stdin:
    print(member.call(line.strip().encode()).wait().decode(), flush=True)
