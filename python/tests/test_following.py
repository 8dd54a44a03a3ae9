"""A follower goes on or raises, and never stays behind in silence."""

import asyncio
import os
import shutil
import socket
import subprocess
from contextlib import contextmanager

import pytest

import outlive

COMMAND = os.environ.get("OUTLIVE_COMMAND", "outlive")


def new(reader):
    return [(found.kind, bytes(found)) for found in reader.read_new()]


@pytest.fixture
def serve(tmp_path):
    """Run a server on the same medium and at the same address, each time it is called."""
    # Bound but not listening, so that no other test gets the port in between.
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))

    @contextmanager
    def serve():
        arguments = [COMMAND, "serve", "--media", f"file:{tmp_path}/unit,size=16MiB"]
        arguments += [
            "--control",
            f"127.0.0.1:{reserved.getsockname()[1]}",
            "--data",
            "127.0.0.1:0",
        ]
        arguments += ["--trust", tmp_path / "trust", "--context", tmp_path / "context.json"]
        with subprocess.Popen(arguments, stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout.readline()
                yield process
            finally:
                process.kill()

    with reserved:
        yield serve


def test_a_follower_goes_on_in_another_shape_and_in_a_new_region(session, name):
    with session.open(name, size="1MiB") as region:
        region.save(b"first")
        reader = session.read(name)
        assert new(reader) == [("snapshot", b"first")]
        region.reshape(slots=3)
        region.append(b"reshaped")
        assert new(reader) == [("snapshot", b"first"), ("update", b"reshaped")]
    session.delete(name)
    with pytest.raises(outlive.NotFound):
        reader.read_new()
    with session.open(name, size="1MiB") as region:
        region.append(b"anew")
        assert new(reader) == [("clear", b""), ("update", b"anew")]
        assert new(reader) == []


def test_a_follower_stays_with_the_name_of_a_renamed_region(server, session, name):
    with session.open(name, size="1MiB") as region:
        region.save(b"old")
    updates = session.read(name).follow()
    assert bytes(next(updates)) == b"old"
    rename = [COMMAND, "--context", server.context, "region", "rename", name, f"{name}-old"]
    subprocess.run(rename, check=True)
    with session.open(name, size="1MiB") as region:
        region.save(b"new")
    assert bytes(next(updates)) == b"new"
    session.delete(f"{name}-old")


def test_all_that_is_new_comes_in_one_call(session, name):
    with session.open(name, size="256MiB", max_snapshot="1MiB") as region:
        reader = region.reader()
        assert new(reader) == []
        for _ in range(40):
            region.append(bytes(1 << 20))
        assert len(reader.read_new()) == 40


def test_a_cancelled_task_loses_no_set(session, name):
    async def follow(updates):
        cancelled = asyncio.ensure_future(anext(updates))
        await asyncio.sleep(0)
        cancelled.cancel()
        await asyncio.get_running_loop().shutdown_default_executor()

    with session.open(name, size="1MiB") as region:
        region.append(b"one")
        region.append(b"two")
        updates = region.reader().follow()
        asyncio.run(follow(updates))
        assert bytes(next(updates)) == b"one"


def test_a_restart_repeats_nothing_and_an_older_medium_is_followed(serve, tmp_path):
    with serve():
        session = outlive.connect(tmp_path / "context.json")
        with session.open("r", size="1MiB") as region:
            region.save(b"state")
            region.append(b"one")
            shutil.copy(tmp_path / "unit", tmp_path / "older")
            region.append(b"two")
        reader = session.read("r")
        assert len(new(reader)) == 3
    with serve():
        assert new(reader) == []
    shutil.copy(tmp_path / "older", tmp_path / "unit")
    with serve():
        assert new(reader) == [("snapshot", b"state"), ("update", b"one")]


def test_an_owner_goes_on_after_an_outage_and_a_follower_is_told_of_it(serve, tmp_path):
    with serve():
        session = outlive.connect(tmp_path / "context.json", retry_for=3)
        region = session.open("r", size="1MiB")
        region.save(b"before")
        reader = region.reader()
        assert len(new(reader)) == 1
    for call in (lambda: region.save(b"during"), region.reopen, reader.read_new):
        with pytest.raises(outlive.Unreachable):
            call()
    with serve():
        outlive.connect(tmp_path / "context.json").describe("r")
        region.reopen()
        with region:
            region.save(b"after")
        assert new(reader) == [("snapshot", b"after")]
