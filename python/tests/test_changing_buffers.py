"""A buffer that changes while it is saved is never committed as a mix."""

import os
import signal
import threading

import pytest

import outlive

SIZE = 8 << 20


@pytest.fixture
def region(session, name):
    with session.open(name, size="64MiB") as region:
        region.save(b"before")
        yield region


def saved(region):
    return bytes(region.load().snapshot)


@pytest.mark.parametrize("view", [lambda it: it, lambda it: memoryview(it).toreadonly()])
def test_what_can_change_is_copied(region, view):
    state = bytearray(SIZE)
    commit = region.begin_save(b"a" * 100_000, view(state), b"z")
    state[:] = b"\1" * SIZE
    commit.wait()
    assert saved(region) == b"a" * 100_000 + bytes(SIZE) + b"z"


def test_lent_memory_that_changes_is_whole_or_refused(region):
    """Two bytes that no sample covers, far apart, change together while the state is sent."""
    state = bytearray(SIZE)
    for _ in range(10):
        before = saved(region)
        commit = region.begin_save(state, copy=False)
        while commit.progress[0] == 0:
            pass
        state[100 :: SIZE - 1000] = bytes([state[100] + 1]) * 2
        try:
            commit.wait()
        except outlive.Changed:
            assert saved(region) == before
        else:
            assert len(set(saved(region)[100 :: SIZE - 1000])) == 1


def test_a_lent_array_that_is_rewritten_is_never_saved_as_the_later_one(region):
    state = bytearray(SIZE)
    ones = b"\1" * SIZE
    commit = region.begin_save(state, copy=False)
    state[:] = ones
    try:
        commit.wait()
    except outlive.Changed:
        assert saved(region) == b"before"
    else:
        assert saved(region) == bytes(SIZE)


def test_a_veto_keeps_the_state_before(region):
    state = bytearray(SIZE)
    with pytest.raises(outlive.Changed):
        region.save(state, copy=False, unchanged=lambda: False)
    with pytest.raises(outlive.Changed, match="ZeroDivisionError"):
        region.save(state, copy=False, unchanged=lambda: 1 / 0)
    with pytest.raises(outlive.Changed, match="callback"):
        region.save(state, copy=False, unchanged=region.close)
    assert saved(region) == b"before"
    region.save(state, copy=False, unchanged=lambda: True)
    assert saved(region) == state


@pytest.mark.parametrize("end", [None, SystemExit(0), SystemExit(3)])
def test_a_close_raises_the_error_of_a_save_that_was_not_awaited(region, end):
    def block():
        with region:
            region.begin_save(bytearray(SIZE), copy=False, unchanged=lambda: False)
            if end is not None:
                raise end

    with pytest.raises(SystemExit if end and end.code else outlive.Changed):
        block()


def test_ctrl_c_cancels_a_lent_save(region):
    go_on = threading.Event()
    commit = region.begin_save(bytearray(SIZE), copy=False, unchanged=go_on.wait)

    def interrupt(_number, frame):
        # Only inside the call, and not at the function's first line.
        if frame.f_code is wait.__code__ and frame.f_lineno > wait.__code__.co_firstlineno:
            raise KeyboardInterrupt

    def wait(call=commit.wait):
        call()

    before = signal.signal(signal.SIGALRM, interrupt)
    signal.setitimer(signal.ITIMER_REAL, 0.05, 0.05)
    try:
        with pytest.raises(KeyboardInterrupt):
            wait()
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
        go_on.set()
    with pytest.raises(outlive.Changed, match="interrupted"):
        commit.wait()
    assert saved(region) == b"before"


def test_a_save_can_be_cancelled_until_it_is_sealed(region):
    go_on = threading.Event()
    commit = region.begin_save(b"unwanted", unchanged=go_on.wait)
    assert commit.cancel()
    go_on.set()
    with pytest.raises(outlive.Changed, match="cancelled"):
        commit.wait()
    assert saved(region) == b"before"
    assert not commit.cancel()


def test_updates_from_a_buffer_that_another_thread_rewrites_are_whole(region):
    update, ended = bytearray(200_000), threading.Event()

    def rewrite():
        while not ended.is_set():
            update[:] = os.urandom(1) * len(update)

    thread = threading.Thread(target=rewrite)
    thread.start()
    try:
        for _ in range(30):
            region.append(update)
    finally:
        ended.set()
        thread.join()
    assert [len(set(bytes(found))) for found in region.load().updates] == [1] * 30
