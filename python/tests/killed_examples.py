"""Kills each example that trains a model from the hub, and compares it with an undisturbed run.

Only `cargo xtask torch` names this file: it downloads the model, and takes minutes.
"""

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

import outlive.testing

EXAMPLES = Path(__file__).parent.parent / "examples"
KILLED_AFTER = 5
# Lightning saves after three steps. The others skip as they must, and save on SIGTERM.
SURELY_SAVED = 3


def run(script, ranks, name, folder, context, *, kill=False):  # noqa: PLR0913
    """Return the lines that rank 0 has printed."""
    folder.mkdir(exist_ok=True)
    environment = {
        **os.environ,
        "OUTLIVE_CONTEXT": str(context),
        "GLOO_SOCKET_IFNAME": "lo",
        "OMP_NUM_THREADS": "1",
    }
    if ranks > 1:
        with socket.create_server(("127.0.0.1", 0)) as free:
            host, port = free.getsockname()
        environment |= {"MASTER_ADDR": host, "MASTER_PORT": str(port), "WORLD_SIZE": str(ranks)}
    processes = []
    try:
        for rank in range(ranks):
            place = {"RANK": str(rank), "LOCAL_RANK": str(rank)} if ranks > 1 else {}
            processes.append(
                subprocess.Popen(
                    [sys.executable, EXAMPLES / script[0], name, *script[1:]],
                    cwd=folder,
                    env=environment | place,
                    stdout=subprocess.DEVNULL if rank else subprocess.PIPE,
                    text=True,
                )
            )
        lines = []
        for line in processes[0].stdout:
            lines.append(line.strip())
            if kill and lines[-1] == f"step {KILLED_AFTER}":
                if "lightning" not in script[0]:
                    processes[0].terminate()
                    processes[0].wait()
                return lines
        assert not kill, lines
        assert [process.wait() for process in processes] == [0] * ranks
        return lines
    finally:
        for process in processes:
            process.kill()
            process.communicate()


def value(lines, prefix):
    return next(line.removeprefix(prefix) for line in lines if line.startswith(prefix))


@pytest.mark.parametrize(
    ("script", "ranks"),
    [
        pytest.param(["with_trainer.py"], 1, id="trainer"),
        pytest.param(["with_trainer.py"], 2, id="trainer-ddp"),
        pytest.param(["with_lightning.py"], 1, id="lightning"),
        pytest.param(["with_accelerate.py"], 1, id="accelerate"),
        pytest.param(["with_ranks.py"], 2, id="ddp"),
        pytest.param(["with_ranks.py", "--fsdp"], 2, id="fsdp2"),
    ],
)
def test_it_ends_as_if_it_had_not_been_killed(script, ranks, tmp_path):
    with outlive.testing.server("3GiB") as server:
        expected = run(script, ranks, "calm", tmp_path / "calm", server.context)
    with outlive.testing.server("3GiB") as server:
        run(script, ranks, "killed", tmp_path / "killed", server.context, kill=True)
        resumed = run(script, ranks, "killed", tmp_path / "killed", server.context)
    assert int(value(resumed, "begins at step ")) >= SURELY_SAVED
    assert value(resumed, "weights ") == value(expected, "weights ")
