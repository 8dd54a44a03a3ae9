"""What the releases have stored opens whole.

They are 0.1.0 (0b392c33), 0.2.0 (131cdd08), 0.3.0 (c3a05017) and 0.4.0 (8794acb7).
"""

import contextlib
import hashlib
import json
import os
import runpy
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import ClassVar

import pytest
from pydantic import BaseModel

import outlive.testing
from outlive import _command, _edition
from outlive._typed import json_codec, shapes

ARCHIVES = Path(__file__).parents[2] / "crates/outlive-cli/tests/released"
HEAPS = {
    "0b392c33": "a2431ca745c7f059",
    "131cdd08": "f9560285e7c99d80",
    "c3a05017": "aab3033ba02e96ad",
    "8794acb7": "73d626dbc247dd3d",
}
WEIGHTS = {
    "0b392c33": "dbaaa7809771db02",
    "131cdd08": "2f9871b0a0b63b2f",
    "c3a05017": "52e22007c15d7d14",
    "8794acb7": "8f106f9623ccb18e",
}


@contextlib.contextmanager
def serving(archive: str, size: str, folder: Path) -> Iterator[outlive.testing.Server]:
    subprocess.run(["tar", "-xf", ARCHIVES / f"{archive}.tar.xz"], cwd=folder, check=True)
    medium = folder / "unit.media"
    with outlive.testing.server(size, file=medium) as server:
        yield server
    medium.unlink()


@pytest.fixture
def layers(release: str, tmp_path: Path) -> Iterator[outlive.testing.Server]:
    with serving(f"{release}-layers", "400MiB", tmp_path) as server:
        yield server


@pytest.fixture
def programs(tmp_path: Path) -> Iterator[outlive.testing.Server]:
    with serving("131cdd08-programs", "64MiB", tmp_path) as server:
        yield server


@pytest.fixture(params=["131cdd08-programs", "c3a05017-moving"])
def accounts(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[outlive.testing.Server]:
    with serving(request.param, "64MiB", tmp_path) as server:
        yield server


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


def command(server: outlive.testing.Server, *words: str | Path) -> None:
    subprocess.run([_command.find(), *words, "--context", server.context], check=True)


@pytest.mark.parametrize("release", HEAPS)
def test_a_heap_and_its_backup(
    layers: outlive.testing.Server, release: str, tmp_path: Path
) -> None:
    command(layers, "restore", tmp_path / "backups/grid", "--as", "restored")
    for name in ("grid", "restored"):
        with layers.connect().heap(name, size="8MiB") as heap:
            assert digest(heap.array("rows", (1024, 64), "float64").tobytes()) == HEAPS[release]
            if release == "0b392c33":
                with pytest.raises(outlive.Full, match="larger max_size"):
                    heap.array("more", 8000 << 10, "uint8")


@pytest.mark.parametrize("release", WEIGHTS)
def test_a_training_run(layers: outlive.testing.Server, release: str) -> None:
    torch = pytest.importorskip("torch")
    runs = pytest.importorskip("outlive.torch")
    model = torch.nn.Conv2d(3, 4, 3).to(memory_format=torch.channels_last)
    session = layers.connect()
    with runs.Run("training", model=model, session=session) as run:
        assert (run.step, run.pinned) == (5, [2])
    assert runs.steps("training", session=session) == [1, 2, 3, 4, 5]
    assert digest(model.weight.detach().contiguous().numpy().tobytes()) == WEIGHTS[release]


def ask(
    server: outlive.testing.Server, program: Path, requests: str
) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"OUTLIVE_CONTEXT": str(server.context)}
    line = [sys.executable, program]
    return subprocess.run(
        line, input=requests, env=environment, capture_output=True, text=True, check=False
    )


def test_a_heap_that_has_grown(tmp_path: Path) -> None:
    with (
        serving("c3a05017-moving", "64MiB", tmp_path) as server,
        server.connect().heap("days") as heap,
    ):
        for day in range(6):
            assert heap.array(f"day {day}", 1 << 19, "uint8").tobytes() == bytes([day + 1]) * (
                1 << 19
            )


def test_a_killed_pair_serves_its_state(accounts: outlive.testing.Server, tmp_path: Path) -> None:
    for balance in 20, 30:
        said = ask(accounts, tmp_path / "account.py", "cy\n?\n")
        assert said.returncode == 0, said.stderr
        assert json.loads(said.stdout.splitlines()[-1]) == {"ann": 40, "bob": 20, "cy": balance}
        command(accounts, "--retry-for", "50s", "upgrade", "finish", "--yes")


def test_a_killed_pair_refuses_code_that_reaches_another_state(
    accounts: outlive.testing.Server, tmp_path: Path
) -> None:
    program = tmp_path / "account.py"
    program.write_text(program.read_text().replace("FEE = 0", "FEE = 1"))
    said = ask(accounts, program, "?\n")
    assert (said.returncode, said.stdout) == (1, "")
    assert "OUTLIVE_ACCEPT_REPLAY" in said.stderr


def test_a_lora_run_ends_like_one_that_was_not_killed(
    programs: outlive.testing.Server, tmp_path: Path
) -> None:
    pytest.importorskip("peft")
    torch, files = pytest.importorskip("torch"), pytest.importorskip("safetensors.torch")
    trainer_in = runpy.run_path(str(ARCHIVES / "programs/tune.py"))["trainer_in"]
    session, trainer = programs.connect(), trainer_in(tmp_path)
    saved = outlive.torch.load("lora", session=session)
    assert saved["step"] == 2
    assert {"lora_" in key for key in saved["parts"]["trainer"]["model"]} == {True}
    folder = outlive.transformers.resume(trainer, "lora", session=session)
    assert folder
    trainer.train(folder)
    # All accelerators of a process share this, so later tests would find the training's end in it.
    trainer.accelerator.gradient_state._reset_state()  # noqa: SLF001
    expected = files.load_file(tmp_path / "tuned.safetensors")
    # Another processor rounds differently. A step moves a weight by 0.02 or more.
    torch.testing.assert_close(trainer.model.state_dict(), expected, rtol=0, atol=1e-3)


@dataclass
class Bell:
    rings: int = 0

    @outlive.command
    def ring(self, is_heard: bool) -> int:
        self.rings += 1
        if is_heard:
            outlive.emit(self.rings)
        return self.rings


@pytest.mark.parametrize("release", ["c3a05017"])
def test_an_older_medium_is_raised_and_takes_keys_at_once(layers: outlive.testing.Server) -> None:
    assert layers.connect().format_level() == 4
    with outlive.Pair("bell", Bell, address="a", size="1MiB", session=layers.connect()) as bell:
        assert [bell.call(Bell.ring, True, key="k").wait() for _ in range(2)] == [1, 1]


class Entry(BaseModel):
    amount: Decimal
    at: datetime
    note: str | None = None


class Book(BaseModel):
    """The program of `8794acb7-typed`. Half of its 40 commands are in the journal."""

    TEN_YEARS: ClassVar = 10 * 365 * 86400
    KEYS_KEPT_FOR: ClassVar = TEN_YEARS

    entries: dict[int, Entry] = {}

    @outlive.command
    def add(self, amount: Decimal, note: str | None) -> int:
        number = len(self.entries) + 1
        self.entries[number] = Entry(amount=amount, at=datetime(2027, 1, 5, tzinfo=UTC), note=note)
        outlive.emit({"added": number})
        outlive.schedule(f"drop {number}", self.TEN_YEARS, self.drop, number)
        return number

    @outlive.command
    def drop(self, number: int) -> None:
        del self.entries[number]

    @outlive.query
    def all(self) -> dict[int, Entry]:
        return self.entries


@pytest.fixture
def same_edition(monkeypatch: pytest.MonkeyPatch) -> None:
    """The edition is a checksum of the source file, and `Book` was in another one."""
    monkeypatch.setattr(_edition, "of", lambda *_: 1771563356)


def check_book(server: outlive.testing.Server, *, fires_timers: bool) -> bytes:
    """Return the snapshot with which the member has ended."""
    session = server.connect()
    with outlive.Pair("book", Book, address="a", session=session) as book:
        book.member.serving().wait()
        entries = book.call(Book.all).wait()
        assert sum(number * it.amount for number, it in entries.items()) == Decimal("49072.86")
        assert {it.at for it in entries.values()} == {datetime(2027, 1, 5, tzinfo=UTC)}
        for key in 3, 33:
            first = entries[key + 1]
            assert book.call(Book.add, first.amount, f"é{key}", key=f"key {key}").wait() == key + 1
            with pytest.raises(outlive.KeyReused):
                book.call(Book.add, first.amount, "other", key=f"key {key}").wait()
        events = book._decode(book._ledger().first_page(0).wait())  # noqa: SLF001
        assert events == [outlive.Event(it, {"added": it}) for it in range(1, 41)]
        if fires_timers:
            book._ledger().advance(Book.TEN_YEARS).wait()  # noqa: SLF001
            assert book.call(Book.all).wait() == {}
    line = [_command.find(), "load", "book", "--context", server.context]
    return subprocess.run(line, check=True, capture_output=True).stdout


@pytest.mark.usefixtures("same_edition")
def test_a_typed_state_stays_in_json_until_the_upgrade_is_finished(tmp_path: Path) -> None:
    with serving("8794acb7-typed", "128MiB", tmp_path) as server:
        assert b'{"version":1,"state":{"entries":{"1":' in check_book(server, fires_timers=False)
        command(server, "--retry-for", "50s", "upgrade", "finish", "--yes")
        assert b"decimal:Decimal" in check_book(server, fires_timers=False)
        check_book(server, fires_timers=True)


@pytest.mark.usefixtures("same_edition")
def test_the_status_names_a_value_that_keeps_a_state_in_json(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = json_codec.Json.read_state

    def with_lock(*arguments):
        state = read(*arguments)
        state.__pydantic_private__ = {"_lock": threading.Lock()}
        return state

    monkeypatch.setattr(json_codec.Json, "read_state", with_lock)
    monkeypatch.setattr(shapes._Model, "_has_usual_names", lambda _: False)  # noqa: SLF001
    with serving("8794acb7-typed", "128MiB", tmp_path) as server:
        command(server, "--retry-for", "50s", "upgrade", "finish", "--yes")
        with outlive.Pair("book", Book, address="a", session=server.connect()) as book:
            book.member.serving().wait()
            status = [_command.find(), "status", "--context", server.context]
            deadline = time.monotonic() + 60
            while b"stays in JSON" not in (said := subprocess.check_output(status)):
                assert time.monotonic() < deadline, said
            assert b"a `lock` cannot be stored" in said


@pytest.mark.usefixtures("same_edition")
def test_the_backup_of_a_typed_state(tmp_path: Path) -> None:
    archive = ARCHIVES / "8794acb7-typed.tar.xz"
    subprocess.run(["tar", "-xf", archive, "backup"], cwd=tmp_path, check=True)
    with outlive.testing.server() as server:
        command(server, "restore", tmp_path / "backup")
        for _ in range(2):
            assert b"decimal:Decimal" in check_book(server, fires_timers=False)
