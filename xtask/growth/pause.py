"""Measures how long a client waits while a typed state in Python is written as a snapshot.

It needs the installed package with pydantic. The state has 100,000 accounts with three entries
each, and large commands fill the journal until it has been replaced several times.
"""

import gc
import time

from pydantic import BaseModel

import outlive
import outlive.testing

ACCOUNTS, COMMANDS = 100_000, 2600


class Entry(BaseModel):
    """A line of an account."""

    cents: int
    text: str


class Account(BaseModel):
    """A customer's account."""

    email: str
    balance: int
    entries: list[Entry]


class Books(BaseModel):
    """The state."""

    accounts: dict[int, Account] = {}

    @outlive.command
    def fill(self) -> None:
        """Open all accounts."""
        for it in range(ACCOUNTS):
            entries = [Entry(cents=it + month, text=f"month {month}") for month in range(3)]
            self.accounts[it] = Account(email=f"{it}@example.com", balance=it, entries=entries)

    @outlive.command
    def note(self, text: str) -> None:
        """Take room in the journal."""


def main() -> None:
    """Print the five longest waits."""
    with (
        outlive.testing.server("1GiB") as server,
        outlive.Pair("books", Books, address="a", session=server.connect()) as books,
    ):
        books.call(Books.fill).wait()
        gc.collect()
        waits = []
        for _ in range(COMMANDS):
            began = time.monotonic()
            books.call(Books.note, "x" * 100_000).wait()
            waits.append(time.monotonic() - began)
    print("the longest waits in seconds:", *(f"{it:.2f}" for it in sorted(waits)[-5:]))


if __name__ == "__main__":
    main()
