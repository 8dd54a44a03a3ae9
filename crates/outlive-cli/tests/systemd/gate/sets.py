"""Web applications for gunicorn that keep a set of numbers, and never ask for a sync.

`PUT /7` adds the number 7. `GET /7` answers 200 if the set has it, and else 404. The files are in
the working directory.
"""

import sqlite3
from collections.abc import Callable
from pathlib import Path
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

import plyvel


def sqlite() -> WSGIApplication:
    """Keep rows of SQLite in WAL mode with NORMAL. Each worker has its own connection."""
    database = sqlite3.connect("numbers.db", isolation_level=None, timeout=30)
    database.execute("pragma journal_mode = wal")
    database.execute("pragma synchronous = normal")
    database.execute("create table if not exists numbers (number integer primary key)")
    find = "select count(*) from numbers where number = ?"
    return application(
        lambda number: database.execute("insert into numbers values (?)", [number]),
        lambda number: database.execute(find, [number]).fetchall() == [(1,)],
    )


def leveldb() -> WSGIApplication:
    """Keep keys of LevelDB, which only one process may open."""
    database = plyvel.DB("numbers", create_if_missing=True)
    return application(
        lambda number: database.put(number.encode(), _contents(number)),
        lambda number: database.get(number.encode()) == _contents(number),
    )


def uploads() -> WSGIApplication:
    """Keep a file for each number. It is not renamed into place, since that waits for a commit."""
    return application(
        lambda number: Path(number).write_bytes(_contents(number)),
        lambda number: Path(number).exists() and Path(number).read_bytes() == _contents(number),
    )


def _contents(number: str) -> bytes:
    return number.encode() * 100


def application(add: Callable[[str], object], has: Callable[[str], bool]) -> WSGIApplication:
    """Answer requests with these two functions."""

    def serve(request: WSGIEnvironment, respond: StartResponse) -> list[bytes]:
        number = request["PATH_INFO"].removeprefix("/")
        if request["REQUEST_METHOD"] == "PUT":
            add(number)
            status = "200 OK"
        else:
            status = "200 OK" if has(number) else "404 Not Found"
        respond(status, [("Content-Length", "0")])
        return []

    return serve
