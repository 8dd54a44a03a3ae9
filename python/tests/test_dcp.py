import os
import subprocess
import sys
from pathlib import Path

import pytest

import outlive

torch = pytest.importorskip("torch")

import torch.distributed.checkpoint as dcp  # noqa: E402

import outlive.dcp  # noqa: E402

RANKS = Path(__file__).parent / "ranks.py"


@pytest.fixture
def job(server, session, name, tmp_path):
    """Runs a job, and returns what its first rank printed."""
    started = 0

    def run(action, *steps, ranks=2):
        nonlocal started
        started += 1
        environment = {
            **os.environ,
            "OUTLIVE_CONTEXT": str(server.context),
            "JOIN": str(tmp_path / str(started)),
            "WORLD_SIZE": str(ranks),
            "MASTER_ADDR": "127.0.0.1",
            "GLOO_SOCKET_IFNAME": "lo",
            "OMP_NUM_THREADS": "1",
        }
        command = [sys.executable, str(RANKS), action, name, *map(str, steps)]
        processes = [
            subprocess.Popen(
                command,
                env={**environment, "RANK": str(rank), "LOCAL_RANK": str(rank)},
                stdout=subprocess.PIPE,
                text=True,
            )
            for rank in range(ranks)
        ]
        if action == "die":
            processes[1].wait()
            # It would wait for the other one.
            processes[0].kill()
        printed = [process.communicate()[0].split() for process in processes]
        if action != "die":
            assert [process.returncode for process in processes] == [0] * ranks
        return [int(step) for step in printed[0]]

    yield run
    for region in session.regions():
        if region.name.startswith(name):
            session.delete(region.name)


def test_what_was_saved_by_rows_is_loaded_by_columns_and_by_other_ranks(job):
    job("save", 1, 2, 3, 4, 5, 6)
    assert job("load") == [6]
    assert job("load", ranks=3) == [6]
    job("async", 7, 8, ranks=3)
    assert job("load") == [8]


def test_all_ranks_have_the_same_step_however_often_one_dies_in_the_middle_of_a_save(job):
    job("save", 1, 2)
    for _ in range(4):
        job("die", 10)
        assert job("load") == [2]
    job("die", 3, 4, 5)
    assert job("load") == [4]


def test_async_save_in_a_process_of_its_own(job, session, name):
    job("process", 10, 20)
    assert outlive.dcp.steps(name, session=session) == [10, 20]
    assert job("load", ranks=1) == [20]


def test_ranks_leave_a_region_with_a_similar_name_alone_and_go_with_the_checkpoint(
    job, session, name
):
    with session.open(f"{name}.1", size="1MiB") as neighbour:
        neighbour.save(b"another model")
        job("save", 1, 2)
        neighbour.append(b"its owner goes on")
    outlive.dcp.delete(name, session=session)
    assert [at.name for at in session.regions() if at.name.startswith(name)] == [f"{name}.1"]
    assert bytes(session.load(f"{name}.1").snapshot) == b"another model"


def test_a_checkpoint_that_grows(session, name):
    with outlive.dcp.Writer(name, session=session) as writer:
        for count in (10, 1_000_000, 3_000_000):
            saved = {"x": torch.randn(count), "about": {"text": "y", "count": count}}
            dcp.save(saved, storage_writer=writer, no_dist=True)
            loaded = {"x": torch.zeros(count), "about": {"text": "", "count": 0}}
            dcp.load(loaded, storage_reader=outlive.dcp.Reader(name, session=session), no_dist=True)
            assert torch.equal(loaded["x"], saved["x"])
            assert loaded["about"] == saved["about"]
    regions = [found.name for found in session.regions() if found.name.startswith(name)]
    assert len(regions) == 2, regions
    session.delete(next(region for region in regions if region != name))


def test_a_description_that_grows(session, name):
    with outlive.dcp.Writer(name, session=session) as writer:
        for count in (1, 1500, 3000):
            saved = {f"{'x' * 1000}{at}": torch.tensor([at]) for at in range(count)}
            dcp.save(saved, storage_writer=writer, no_dist=True)
            loaded = {key: torch.zeros(1, dtype=torch.int64) for key in saved}
            dcp.load(loaded, storage_reader=outlive.dcp.Reader(name, session=session), no_dist=True)
            assert all(torch.equal(loaded[key], saved[key]) for key in saved)
    session.delete(f"{name}+shard0")
    assert [found.name for found in session.regions() if found.name.startswith(name)] == [name]


def test_what_is_not_there_is_named(session):
    with pytest.raises(dcp.CheckpointException) as raised:
        reader = outlive.dcp.Reader("no-such", session=session)
        dcp.load({"x": torch.zeros(1)}, storage_reader=reader, no_dist=True)
    assert "no complete checkpoint no-such" in str(raised.value)


def test_ranks_that_find_different_steps_load_nothing(session, name):
    plans = []
    with outlive.dcp.Writer(name, session=session) as writer:
        for step in range(2):
            dcp.save({"x": torch.tensor(step)}, storage_writer=writer, no_dist=True)
            reader = outlive.dcp.Reader(name, session=session)
            reader.set_up_storage_reader(reader.read_metadata(), True)
            plans.append(reader.prepare_local_plan(dcp.LoadPlan([])))
    with pytest.raises(outlive.NotFound, match="load again"):
        reader.prepare_global_plan(plans)
    outlive.dcp.delete(name, session=session)


def test_a_writer_goes_on_after_any_number_of_saves_that_failed(session, name, monkeypatch):
    with outlive.dcp.Writer(name, session=session) as writer:
        with monkeypatch.context() as patched:
            patched.setattr(writer, "finish", lambda **_: 1 / 0)
            for step in range(6):
                with pytest.raises(dcp.CheckpointException, match="ZeroDivisionError"):
                    dcp.save({"x": torch.tensor(step)}, storage_writer=writer, no_dist=True)
        dcp.save({"x": torch.tensor(7)}, storage_writer=writer, no_dist=True)
    loaded = {"x": torch.tensor(0)}
    dcp.load(loaded, storage_reader=outlive.dcp.Reader(name, session=session), no_dist=True)
    assert loaded["x"] == 7
    outlive.dcp.delete(name, session=session)
