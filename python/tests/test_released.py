"""The heap and the training run that release 0.1.0 (commit 0b392c33) stored open whole."""

import hashlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import outlive.testing
from outlive import _command

ARCHIVE = Path(__file__).parents[2] / "crates/outlive-cli/tests/released/0b392c33-layers.tar.xz"


@pytest.fixture
def released(tmp_path: Path) -> Iterator[outlive.testing.Server]:
    subprocess.run(["tar", "-xf", ARCHIVE], cwd=tmp_path, check=True)
    medium = tmp_path / "unit.media"
    with outlive.testing.server("400MiB", file=medium) as server:
        yield server
    medium.unlink()


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


def test_a_heap_and_its_backup(released: outlive.testing.Server, tmp_path: Path) -> None:
    restore = [_command.find(), "restore", tmp_path / "backups/grid", "--as", "restored"]
    subprocess.run([*restore, "--context", released.context], check=True)
    for name in ("grid", "restored"):
        with released.connect().heap(name, size="8MiB") as heap:
            assert digest(heap.array("rows", (1024, 64), "float64").tobytes()) == "a2431ca745c7f059"
            with pytest.raises(outlive.Full, match="larger max_size"):
                heap.array("more", 8000 << 10, "uint8")


def test_a_training_run(released: outlive.testing.Server) -> None:
    torch = pytest.importorskip("torch")
    runs = pytest.importorskip("outlive.torch")
    model = torch.nn.Conv2d(3, 4, 3).to(memory_format=torch.channels_last)
    session = released.connect()
    with runs.Run("training", model=model, session=session) as run:
        assert run.step == 5
    assert runs.steps("training", session=session) == [1, 2, 3, 4, 5]
    assert digest(model.weight.detach().contiguous().numpy().tobytes()) == "dbaaa7809771db02"
