"""A service that counts words, and survives its process.

Start it twice, with two ports. Clients send lines, for example with `nc`:

    python counter.py words --port 7001
    python counter.py words --port 7002

A line `word` counts it, `? word` asks. The member that does not serve names the one that does.
"""

import argparse
import asyncio
import json
import sys

import outlive


class Counter(outlive.Service):
    """How often each word was sent."""

    def __init__(self) -> None:
        """Begin with no words."""
        self.counts: dict[str, int] = {}

    def apply(self, request: bytes, at: float) -> bytes:
        """Count a word."""
        del at
        word = request.decode()
        self.counts[word] = self.counts.get(word, 0) + 1
        return str(self.counts[word]).encode()

    def is_read_only(self, request: bytes) -> bool:
        """Tell whether this is a question."""
        return request.startswith(b"? ")

    def query(self, request: bytes, at: float) -> bytes:
        """Say how often a word was counted."""
        del at
        return str(self.counts.get(request[2:].decode(), 0)).encode()

    def snapshot(self) -> bytes:
        """Return all counts."""
        return json.dumps(self.counts).encode()

    def restore(self, snapshot: bytes) -> None:
        """Go on with these counts."""
        self.counts = json.loads(snapshot)


async def main() -> str | None:
    """Serve until the member stops. Return its failure, or None after `outlive stop`."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pair", help="the pair's name")
    parser.add_argument("--port", type=int, required=True)
    arguments = parser.parse_args()
    address = f"127.0.0.1:{arguments.port}"
    member = outlive.connect().join(arguments.pair, Counter, address=address, size="16MiB")

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async for line in reader:
            try:
                reply = await member.call(line.strip())
            except outlive.Error as error:
                reply = f"! {error}".encode()
            writer.write(reply + b"\n")
            await writer.drain()
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", arguments.port)
    print(await member.settled(), flush=True)
    await member.ended()
    server.close()
    return member.stopped


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
