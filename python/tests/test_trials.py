"""A trial changes nothing outside its own process, and finds what a snapshot omits."""

import dataclasses
import datetime as dt
import decimal
import enum
import logging
import mmap
import os
import pathlib
import random
import socket
import subprocess
import threading
import uuid
from collections import defaultdict, deque
from types import SimpleNamespace

import numpy as np
import pydantic
import pytest

import outlive
from outlive._outlive import _confined
from outlive._snapshots import Snapshots
from outlive.testing import check_snapshots


def test_a_copy_computes_reads_and_logs_without_effect(tmp_path):
    def work():
        state.append(1)
        log.emit(logging.makeLogRecord({"msg": "restoring"}))
        log.close()  # The next file must not pass for an inherited one.
        return (tmp_path / "prices").read_bytes() * len(state)

    (tmp_path / "prices").write_text("7")
    state, log = [0], logging.FileHandler(tmp_path / "log")
    assert _confined(work, 60) == b"77"
    log.close()
    assert (state, (tmp_path / "log").read_text()) == ([0], "")


def test_a_copy_that_reaches_outside_has_no_effect_and_no_result(tmp_path):
    def attempt(action):
        try:
            action()
        except Exception:  # noqa: BLE001
            return b"an exception would pass for a faulty `restore`"
        return b"done"

    path, shared, held = tmp_path / "state", mmap.mmap(-1, 4), threading.Lock()
    path.write_text("kept")
    ours, theirs = socket.socketpair()
    with ours, theirs, held, path.open("r+") as file:
        for action in [
            lambda: path.write_text("lost"),
            path.unlink,
            file.read,
            file.truncate,
            lambda: shared.write(b"lost"),
            lambda: ours.send(b"lost"),
            lambda: subprocess.run(["rm", path], check=False),
            threading.Thread().start,
            held.acquire,
        ]:
            assert _confined(lambda action=action: attempt(action), 3600) is None
        ours.send(b"kept")
        assert (file.read(), shared[:], theirs.recv(9)) == ("kept", bytes(4), b"kept")
    assert path.read_text() == "kept"


def test_a_copy_that_never_ends_is_ended():
    children = pathlib.Path("/proc/thread-self/children")
    before = children.exists() and children.read_text()
    assert _confined(lambda: any(iter(int, 1)), 1) is None
    assert before == (children.exists() and children.read_text())


def test_a_hook_that_starts_a_thread_after_forks_prevents_no_trial():
    threads = [threading.Thread()]
    os.register_at_fork(after_in_child=lambda: [thread.start() for thread in threads])
    result = _confined(lambda: b"tried", 60)
    threads.clear()
    assert result == b"tried"


@dataclasses.dataclass(slots=True)
class Slotted:
    number: int


class Guarded:
    def __init__(self, number):
        self.lock, self.number = threading.Lock(), number


class Model(pydantic.BaseModel):
    number: int


Colour = enum.Enum("Colour", "RED GREEN")
KINDS = {
    "slots": Slotted,
    "object with a lock": Guarded,
    "pydantic": lambda n: Model(number=n),
    "namespace": lambda n: SimpleNamespace(number=n),
    "date": lambda n: dt.date(2027, 1, n),
    "uuid": lambda n: uuid.UUID(int=n),
    "decimal": decimal.Decimal,
    "enum": Colour,
    "path": lambda n: pathlib.Path(str(n)),
    "set": lambda n: {n, "x"},
    "set of objects": lambda n: {Guarded(0) for _ in range(n)},
    "deque": lambda n: deque([n]),
    "numpy": lambda n: np.array([n, np.nan]),
    "random": random.Random,
    "numeric keys": lambda n: {7 if n == 2 else "7": 0},
    "defaultdict": lambda n: defaultdict(int) if n == 2 else {},
    "deleted key": lambda n: {} if n == 2 else {"default": 0},
}


@pytest.mark.parametrize("kind", KINDS)
def test_an_attribute_is_named_exactly_if_it_does_not_come_back(kind):
    class Service:
        __slots__ = ("lost", "saved")
        try_snapshots = True

        def __init__(self):
            self.lost, self.saved = make(1), make(1)

        def restore(self, snapshot):
            self.saved = make(int(snapshot))

    make = KINDS[kind]
    snapshots = Snapshots(Service, Service())
    serving = snapshots.load(None)
    serving.lost, serving.saved = make(2), make(2)
    assert snapshots.try_snapshot(serving, b"2") is True
    assert snapshots.omitted == ["lost"]


def test_a_failure_names_its_line_and_no_key():
    class Service:
        try_snapshots = True

        def restore(self, snapshot):
            return {}[snapshot.decode()]

    snapshots = Snapshots(Service, Service())
    with pytest.raises(KeyError) as raised:
        snapshots.load(b"secret")
    expected = f"KeyError in test_trials.py, line {raised.traceback[-1].lineno + 1}"
    assert snapshots.try_snapshot(Service(), b"secret") == expected
    assert "secret" not in snapshots.describe(raised.value)


class Tally(outlive.Service):
    def __init__(self):
        self.total, self.fees, self.started = 0, 0, uuid.uuid4()

    def is_read_only(self, request):
        return request == b"?"

    def query(self, request, at):
        return self.snapshot()

    def apply(self, request, at):
        self.total += int(request)
        self.fees += self.total > 10
        return self.snapshot()

    def snapshot(self):
        return b"%d" % self.total

    def restore(self, snapshot):
        self.total = int(snapshot)


def test_the_check_for_tests_names_the_request_and_the_attribute():
    class Declared(Tally):
        transient = ("fees",)

    requests = [b"4", b"?", b"6", b"1"]
    check_snapshots(Tally, requests[:3])
    check_snapshots(Declared, requests)
    with pytest.raises(AssertionError, match=r"after request 3, .* of `fees`\. Correct"):
        check_snapshots(Tally, iter(requests))


def test_the_check_for_tests_passes_failures_on():
    class Unreadable(Tally):
        def restore(self, snapshot):
            self.total = {b"0": 0}[snapshot]

    class Text(Tally):
        def snapshot(self):
            return str(self.total)

    with pytest.raises(KeyError, match="snapshot after request 0"):
        check_snapshots(Unreadable, [b"1"])
    with pytest.raises(TypeError, match="must return bytes, not str"):
        check_snapshots(Text, [])
    with pytest.raises(TypeError, match="request 0 must be bytes"):
        check_snapshots(Tally, ["1"])
    with pytest.raises(ValueError, match="one"):
        check_snapshots(Tally, [b"one"])
