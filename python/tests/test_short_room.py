"""A unit that is short of room keeps less, and says so."""

import contextlib

import pytest

import outlive
import outlive.testing

torch = pytest.importorskip("torch")

import torch.distributed.checkpoint as dcp  # noqa: E402
from test_dcp_steps import OLD_NOTE  # noqa: E402

import outlive.dcp  # noqa: E402
import outlive.torch  # noqa: E402

pytestmark = pytest.mark.filterwarnings("ignore:torch.distributed is disabled")

MIB = 1 << 20


@pytest.fixture
def small(become):
    become("a new job")
    with outlive.testing.server("64MiB") as server:
        yield server.connect()


def fill(session, but=0):
    """Leave so many MiB of the unit free, and less than one more."""
    if but:
        session.create("free", but * MIB)
    for size in (32, 16, 8, 4, 2, 1):
        with contextlib.suppress(outlive.Full):
            session.create(f"filler-{size}", size * MIB)
    if but:
        session.delete("free")


def save(writer, step, mib=4):
    dcp.save({"x": torch.full((mib * MIB // 4,), float(step))}, storage_writer=writer.at(step))


def load(session, step, count=MIB):
    state = {"x": torch.zeros(count)}
    dcp.load(state, storage_reader=outlive.dcp.Reader("d", session=session, step=step))
    return state["x"].unique().tolist()


@pytest.mark.parametrize(("free", "older"), [(22, 0), (32, 1)])
def test_a_checkpoint_keeps_as_many_older_steps_as_fit(small, recwarn, free, older):
    with outlive.dcp.Writer("d", session=small) as writer:
        fill(small, but=free)
        for step in range(1, 10):
            save(writer, step)
    assert sum(f"keeps {older} instead of 2" in str(it.message) for it in recwarn) == 1
    steps = outlive.dcp.steps("d", session=small)
    assert steps[older:] == [8, 9]
    assert [load(small, step) for step in steps] == [[step] for step in steps]
    with outlive.dcp.Writer("d", session=small, older=2) as writer:
        with pytest.raises(dcp.CheckpointException) as raised:
            save(writer, 10)
        assert isinstance(raised.value.failures[0][0], outlive.Full)


def test_a_checkpoint_that_grows_gives_up_older_steps(small):
    with outlive.dcp.Writer("d", session=small) as writer:
        save(writer, 1, mib=1)
        fill(small, but=24)
        with pytest.warns(UserWarning, match="keeps 0 instead of 2"):
            save(writer, 2)
    assert [load(small, 1, MIB // 4), load(small, 2)] == [[1], [2]]


def test_a_checkpoint_of_version_1_goes_on_in_its_own_region(small):
    group = small.group("d")
    coordinator, rank = group.coordinator(), group.rank(0)
    shard = rank.save(torch.arange(3.0).numpy(), bytes(4 * MIB))
    note = OLD_NOTE.replace("NAME", "d").replace("SEQUENCE", str(shard[1]))
    coordinator.commit([shard], note.encode())
    # Saves that were never committed make the shard that counts the oldest.
    for _ in range(2):
        rank.save(b"lost")
    coordinator.close()
    rank.close()
    fill(small, but=6)
    with outlive.dcp.Writer("d", session=small) as writer:
        with pytest.warns(UserWarning, match="keeps 0 instead of 2"):
            save(writer, 1)
        assert load(small, 0, 3) == [0, 1, 2]
        for step in range(2, 7):
            save(writer, step)
    assert [load(small, step) for step in outlive.dcp.steps("d", session=small)] == [[5], [6]]
    outlive.dcp.delete("d", session=small)
    assert all(region.name.startswith("filler") for region in small.regions())


def test_tied_weights_are_stored_once_where_their_copies_do_not_fit(small):
    layer = torch.nn.Linear(1024, 1024)
    with pytest.warns(UserWarning, match=r"short of room, .* miss 14 tied .* 1\.weight"):
        outlive.torch.save(torch.nn.Sequential(*[layer] * 8).state_dict(), "t", session=small)
    assert torch.equal(outlive.torch.load("t", session=small)["7.weight"], layer.weight)
