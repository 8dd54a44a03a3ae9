"""Web applications for gunicorn that keep a set of numbers, as those of `gate/sets.py` do."""

import subprocess
from pathlib import Path
from wsgiref.types import WSGIApplication

from sets import application


def wiki() -> WSGIApplication:
    """Keep a row in PostgreSQL and an attachment for each number."""

    def add(number: str) -> None:
        Path("/uploads", number).write_text(number)
        _run("psql", "-c", f"insert into pages values ({int(number)})")  # noqa: S608

    def has(number: str) -> bool:
        pages = _run("psql", "-Atc", "select * from pages").split()
        return number in pages and Path("/uploads", number).exists()

    return application(add, has)


def queue() -> WSGIApplication:
    """Queue each number in Redis. It counts once a worker has moved it on."""
    return application(
        lambda number: _run("redis-cli", "-e", "-h", "broker", "lpush", "jobs", number),
        lambda number: (
            number in _run("redis-cli", "-h", "broker", "lrange", "done", "0", "-1").split()
        ),
    )


def _run(*command: str) -> str:
    return subprocess.check_output(command, text=True)  # noqa: S603
