import asyncio
import os
import threading
import time

import pytest

import outlive


def until(holds):
    deadline = time.monotonic() + 30
    while not holds():
        assert time.monotonic() < deadline


def may_grow(memory):
    try:
        memory.extend(b"x")
    except BufferError:
        return False
    return True


def test_a_state_is_there_for_another_process(session, server, name):
    with session.open(name, size="1MiB", owner="me") as region:
        receipt = region.save(b"whole, ", bytearray(b"in two parts"))
        assert (receipt.level, receipt.bytes, receipt.copies) == ("placed", 19, 1)
        region.append(b"and an update")
        assert (session.describe(name).owner, region.committed) == ("me", receipt.sequence + 1)
    state = server.connect().load(name)
    assert bytes(state.snapshot) == b"whole, in two parts"
    assert [bytes(update) for update in state.updates] == [b"and an update"]
    assert [(found.kind, len(found)) for found in state] == [("snapshot", 19), ("update", 13)]
    assert abs(state.snapshot.time - time.time()) < 60


def test_large_buffers_are_sent_from_where_they_lie_and_given_back(session, name):
    with session.open(name, size="64MiB") as region:
        parts = [bytearray(os.urandom(count)) for count in (3, 70_000, 1, 0, 700_001, 5 << 20)]
        commit = region.begin_save(*parts, copy=False)
        with pytest.raises(BufferError):
            parts[5].extend(b"x")  # It is lent.
        commit.wait()
        parts[5].extend(b"x")
        assert bytes(region.load().snapshot) == b"".join(parts)[:-1]
        copied = region.begin_save(*parts, copy=True)
        saved = b"".join(parts)
        parts[5][:] = bytes(9)
        copied.wait()
        assert bytes(region.load().snapshot) == saved


def test_a_commit_that_nobody_waits_for_gives_its_buffer_back(session, name):
    with session.open(name, size="64MiB") as region:
        state = bytearray(5 << 20)
        region.begin_save(state, copy=False)
        region.save(b"the next one waits for it")
        until(lambda: may_grow(state))


def test_what_was_read_is_a_buffer_that_may_be_changed(session, name):
    with session.open(name, size="1MiB") as region:
        region.save(b"abc")
        view = memoryview(region.load().snapshot)
        view[0:1] = b"A"
        assert bytes(view) == b"Abc"
        assert bytes(region.load().snapshot) == b"abc"


def test_earlier_snapshots_are_kept(session, name):
    with session.open(name, size="1MiB", slots=3) as region:
        saved = [region.save(text).sequence for text in (b"a", b"b", b"c")]
        assert bytes(region.load(sequence=saved[0]).snapshot) == b"a"
        kept = [found for found in region.log() if found.kind == "snapshot"]
        assert [(found.sequence, found.verified) for found in kept] == [(at, True) for at in saved]
        assert [found.sequence for found in region.snapshots()] == saved
        region.hold(saved[0])
        for _ in range(5):
            region.save(b"later")
        assert bytes(session.read(name).load(sequence=saved[0]).snapshot) == b"a"
        with pytest.raises(outlive.NotFound):
            region.load(sequence=12345)


def test_a_pin_holds_for_the_next_owner(session, name):
    with session.open(name, size="1MiB", slots=4) as region:
        first = region.save(b"first", pin=True).sequence
        second = region.save(b"second").sequence
        region.pin(second)
    with session.open(name) as region:
        for _ in range(5):
            region.save(b"later")
        assert [kept.sequence for kept in region.snapshots() if kept.pinned] == [first, second]
        region.save(b"third", pin=True)
        region.save(b"fourth")
        with pytest.raises(outlive.Invalid, match="pinned"):
            region.save(b"fifth")
        region.unpin(first)
        region.save(b"fifth")
        assert bytes(region.load(sequence=second).snapshot) == b"second"


def test_a_region_is_taken_only_from_the_owner_that_was_seen(session, name):
    first = session.open(name, size="1MiB")
    seen = session.describe(name)
    with pytest.raises(outlive.Owned):
        session.open(name, since=seen)
    with session.open(name, take_over=True, since=seen) as second:
        with pytest.raises(outlive.Fenced):
            session.open(name, take_over=True, since=seen)
        with pytest.raises(outlive.Fenced):
            first.append(b"late")
        with pytest.raises(outlive.Fenced):
            first.reopen()
        second.reopen()
        assert second.append(b"undisturbed").generation == 2


def test_errors_are_outlives_and_pythons(session, name):
    with pytest.raises(LookupError, match="no such region"):
        session.open(name)
    region = session.open(name, size="1MiB", owner="first")
    with pytest.raises(outlive.TooLarge) as large:
        region.save(bytes(1 << 20))
    assert large.value.limit == region.max_snapshot < large.value.bytes == 1 << 20
    with pytest.raises(outlive.Owned) as owned:
        session.open(name)
    assert (owned.value.owner, owned.value.generation) == ("first", 1)
    with pytest.raises(BufferError, match="contiguous"):
        region.append(memoryview(b"abcdef")[::2])
    with session.open(name, take_over=True), pytest.raises(outlive.Fenced) as fenced:
        region.append(b"late")
    assert fenced.value.generation == 2
    with pytest.raises(outlive.Fenced):
        region.close()
    with pytest.raises(ValueError, match="closed"):
        region.append(b"later")
    with pytest.raises(outlive.ContextError, match=r"no-such\.json"):
        outlive.connect("no-such.json")


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        ({"size": "64 apples"}, "64MiB"),
        ({"size": -1}, "2\\*\\*64"),
        ({"size": "1MiB", "level": "eternal"}, "persistent"),
    ],
)
def test_a_wrong_argument_says_what_is_right(session, name, arguments, says):
    with pytest.raises(ValueError, match=says):
        session.open(name, **arguments)


def test_the_blocks_own_exception_is_not_hidden(session, name):
    region = session.open(name, size="1MiB")
    with pytest.raises(ZeroDivisionError), region:
        session.open(name, take_over=True).close()
        1 / 0  # noqa: B018


def test_a_reader_follows(session, name):
    with session.open(name, size="1MiB") as region:
        region.save(b"state")
        updates = session.read(name).follow()
        assert bytes(next(updates)) == b"state"
        timer = threading.Timer(0.05, lambda: region.append(b"1"))
        timer.start()
        assert bytes(next(updates)) == b"1"
        timer.join()


def test_a_backup_takes_over(session, name):
    first = session.open(name, size="1MiB")
    first.append(b"read")
    standby = session.stand_by(name, owner="second")
    assert [bytes(found) for found in standby.read_new()] == [b"read"]
    assert standby.await_failure(0) is None
    first.append(b"not read yet")
    first.close()
    assert "closed" in standby.await_failure()
    taken = standby.take_over()
    assert [bytes(found) for found in taken.unread] == [b"not read yet"]
    assert (taken.certificate.fenced_generation, taken.certificate.generation) == (1, 2)
    assert "generation 1 is fenced" in str(taken.certificate)
    with taken.region as region:
        # The unit has granted it, and the manager follows.
        until(lambda: session.describe(name).owner == "second")
        region.append(b"on it goes")


def test_commits_can_be_awaited(session, name):
    async def work(region):
        commits = [region.begin_append(b"%d" % number) for number in range(100)]
        receipts = await asyncio.gather(*commits)
        assert len({receipt.sequence for receipt in receipts}) == 100
        ticks = 0

        async def tick():
            nonlocal ticks
            while True:
                ticks += 1
                await asyncio.sleep(0)

        task = asyncio.create_task(tick())
        state = bytearray(10 << 20)
        commit = region.begin_save(state, copy=False)
        await commit
        state.extend(b"x")
        task.cancel()
        assert ticks > 10
        assert commit.progress == (10 << 20, 10 << 20)

    async def follow():
        found = [bytes(update) async for update in first_of(session.read(name).follow(), 3)]
        assert found[1:] == [b"one", b"two"]

    async def first_of(updates, count):
        for _ in range(count):
            yield await anext(updates)

    with session.open(name, size="64MiB") as region:
        asyncio.run(work(region))
        region.append(b"one")
        region.append(b"two")
        asyncio.run(follow())


def test_other_threads_run_while_a_state_is_sent(session, name):
    counted, ended = 0, threading.Event()

    def count():
        nonlocal counted
        while not ended.wait(0.0005):
            counted += 1

    with session.open(name, size="512MiB") as region:
        thread = threading.Thread(target=count)
        thread.start()
        region.save(bytes(100 << 20))
        ended.set()
        thread.join()
    assert counted > 10


def test_a_fenced_owner_gets_its_memory_back(session, name):
    region = session.open(name, size="64MiB")
    state = bytearray(8 << 20)
    session.open(name, take_over=True).close()
    with pytest.raises(outlive.Fenced):
        region.save(state, copy=False)
    with pytest.raises(outlive.Fenced):
        region.close()
    until(lambda: may_grow(state))


def test_ranges_are_loaded_into_the_memory_of_the_caller(session, name):
    state = bytes(range(251)) * 8000
    with session.open(name, size="16MiB") as region:
        region.save(state, label="<step 1>")
        region.save(b"later")
    reader = session.read(name)
    assert (reader.snapshot().bytes, reader.snapshot(label="other")) == (5, None)
    sequence = reader.snapshot(label="<step 1>").sequence
    head, tail = bytearray(3), bytearray(1_000_000)
    reader.load_into(sequence, (1_000_001, tail), (7, head))
    assert (head, tail) == (state[7:10], state[1_000_001:2_000_001])
    with pytest.raises(BufferError, match="read-only"):
        reader.load_into(sequence, (0, b"abc"))
    with pytest.raises(BufferError, match="share memory"):
        reader.load_into(sequence, (0, head), (10, memoryview(head)[2:]))
    with pytest.raises(ValueError, match="beyond"):
        reader.load_into(sequence, (len(state) - 2, head))


def test_a_state_comes_from_a_source_into_a_region_that_has_grown(session, name):
    state = bytes(range(251)) * 8000

    def source(offset, size):
        return state[offset : offset + size]

    with session.open(name, size="1MiB") as region:
        region.save(b"small", label="first")
        with pytest.raises(outlive.TooLarge):
            region.save_from(len(state), source)
        region.reshape(max_snapshot="4MiB")
        assert region.save_from(len(state), source, label="second").generation == region.generation
        assert [kept.label for kept in region.snapshots()] == ["first", "second"]
        with pytest.raises(ValueError, match="were asked for"):
            region.save_from(len(state) + 1, source)
        with pytest.raises(ZeroDivisionError):
            region.save_from(10, lambda offset, size: size / offset)
        assert bytes(region.load().snapshot) == state


def test_the_shards_of_a_group_count_together(session, name):
    group = session.group(name)
    coordinator, ranks = group.coordinator(), [group.rank(0), group.rank(1)]
    shards = [rank.save(b"step 1", bytes(100_000)) for rank in ranks]
    assert group.manifest() is None
    coordinator.commit(shards, b"step 1")
    ranks[0].save(b"step 2")
    assert group.manifest() == (shards, b"step 1")
    for handle in (coordinator, *ranks):
        handle.close()
    with pytest.raises(outlive.Closed):
        ranks[0].save(b"late")
    for region, *_ in shards:
        session.delete(region)


def test_a_rank_leaves_a_region_that_only_has_its_name(session, name):
    group = session.group(name)
    coordinator = group.coordinator()
    with session.open(f"{name}.1", size="1MiB", slots=4) as other:
        other.save(b"unrelated")
        with pytest.raises(outlive.Invalid, match="no part of group"):
            group.rank(1).save(b"shard")
        other.append(b"undisturbed")
    coordinator.close()
    session.delete(f"{name}.1")


def test_a_region_with_other_copies_than_were_asked_for_is_used_with_a_warning(session, name):
    made = session.create(name, "1MiB")
    assert (made.copies, made.min_copies) == (1, 1)
    with pytest.warns(UserWarning, match=f"outlive region mirror {name} --copies 3"):
        session.open(name, size="1MiB", copies=3).close()
    with pytest.raises(outlive.Error, match="cannot be on 3 copies"):
        session.create(f"{name}-2", "1MiB", copies=2, min_copies=3)


def test_another_content_is_opened_only_on_request(session, name):
    with session.open(name, size="1MiB", content="pair") as region:
        region.save(b"state")
    for plain in session.open, session.stand_by:
        with pytest.raises(outlive.Invalid, match="holds the state of a process pair"):
            plain(name)
    with pytest.raises(outlive.Invalid, match="is no content"):
        session.open(name, content="pear")
    session.open(name, content="any").close()
    assert session.read(name).content() == "pair"


def test_the_environment_chooses_rdma(server, name, monkeypatch):
    monkeypatch.setenv("OUTLIVE_RDMA", "maybe")
    with pytest.raises(outlive.Invalid, match="auto, on or off"):
        outlive.connect(server.context)
    monkeypatch.setenv("OUTLIVE_RDMA", "on")
    session = outlive.connect(server.context, retry_for=0)
    session.create(name, "1MiB")
    with pytest.raises(outlive.Error, match="RDMA"):
        session.open(name)
