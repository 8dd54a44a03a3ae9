import gc
import signal
import subprocess
import sys

import numpy as np
import pytest

import outlive
from outlive import _command

OWNER = """
import sys, outlive
heap = outlive.connect(sys.argv[1]).heap(sys.argv[2], size="4MiB")
rows, step = heap.array("rows", (1000, 300)), heap.array("step", (), "int64")
while True:
    rows[step % 1000] += 1
    step += 1
    heap.commit()
    print(step, flush=True)
"""


def test_arrays_survive_kills(server, session, name):
    for _ in range(3):
        command = [sys.executable, "-c", OWNER, server.context, name]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as owner:
            try:
                lines = [owner.stdout.readline() for _ in range(50)]
                with pytest.warns(Warning, match="frozen owner"), pytest.raises(outlive.Owned):
                    session.heap(name, timeout=0)
            finally:
                owner.kill()
            acknowledged = int([*lines, *owner.stdout][-1])
        with session.heap(name) as heap:
            step = int(heap.array("step", (), "int64"))
            assert step - acknowledged in {0, 1}
            expected = np.bincount(np.arange(step) % 1000, minlength=1000)
            assert (expected == heap.array("rows", (1000, 300)).T).all()


def test_an_array_is_rolled_back_and_outlives_its_heap(session, name):
    heap = session.heap(name, size="1MiB")
    orders = heap.array("orders", 3, [("id", "u8"), ("at", "M8[s]")])
    orders["id"] = 1
    heap.begin_commit().wait()
    orders["id"] = 2
    heap.rollback()
    orders["id"][0] = 3
    with pytest.warns(UserWarning, match="without a commit"):
        heap.close()
    with pytest.raises(outlive.Closed):
        heap.commit()
    del heap
    gc.collect()
    assert orders["id"].tolist() == [3, 1, 1]


def test_checking_names_what_was_not_touched(session, name):
    with session.heap(name, size="1MiB", finder="touch", check=True) as heap:
        rows = heap.array("rows", (100, 1000))
        heap.commit()
        rows[:50, 7] = 1
        heap.touch(rows[49::-1, 7])
        heap.commit()
        rows[70] = 1
        with pytest.raises(outlive.Error, match='root "rows"'):
            heap.commit()
        heap.commit()


def test_mistakes_are_refused(session, name):
    with session.heap(name, size="1MiB") as heap:
        heap.array("a", (2, 3))
        for error, arguments in [
            (outlive.Invalid, ("a", (3, 2))),
            (outlive.Invalid, ("a", (2, 3), "int64")),
            (TypeError, ("b", 1, object)),
            (ValueError, ("b", -1)),
            (outlive.Full, ("b", 1 << 20)),
        ]:
            with pytest.raises(error):
                heap.array(*arguments)
        heap.commit()
    with pytest.raises(outlive.Invalid, match="layout"):
        session.heap(name, layout=2)
    for plain in session.open, session.stand_by:
        with pytest.raises(outlive.Invalid, match="holds a heap"):
            plain(name)


def test_a_dtype_with_a_shape_is_part_of_the_form(session):
    with session.heap("pairs", size="1MiB") as heap:
        heap.array("a", 3, ("float64", 2))[:] = 1.5
        assert heap.array("a", (3, 2), "float64").sum() == 9
        with pytest.raises(outlive.Invalid):
            heap.array("a", 3, ("int64", 2))
        heap.commit()


FORKING = """
import os, resource, sys, numpy, outlive
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
heap = outlive.connect(sys.argv[1]).heap(sys.argv[2], size="32MiB")
rows = heap.array("rows", (32768, 64))
if os.fork() == 0:
    others = [numpy.full(rows.shape, 3.0) for _ in range(8)]
    os._exit(int(rows[-1, -1]))
print(os.waitstatus_to_exitcode(os.wait()[1]))
heap.commit()
"""


def test_a_forked_child_finds_no_other_memory_in_the_place_of_an_array(server, name):
    command = [sys.executable, "-c", FORKING, server.context, name]
    assert int(subprocess.check_output(command)) == -signal.SIGSEGV


def test_a_process_is_told_that_it_waits_for_its_own_heap(session, name, recwarn):
    with session.heap(name, size="1MiB"), pytest.raises(outlive.Owned):
        session.heap(name, timeout=0)
    assert any("owns that heap already" in str(it.message) for it in recwarn)


def test_arrays_stay_valid_while_the_heap_grows(session, name):
    with session.heap(name, size="1MiB", max_size="3MiB") as heap:
        first = heap.array("first", 1000)
        heap.array("second", 2 << 20, "uint8")[:] = 2
        first[:] = 1
        heap.commit()
        with pytest.raises(outlive.Full, match="larger max_size"):
            heap.array("third", 1 << 20, "uint8")
        status = heap.status()
        assert (status.size >> 20, status.used >> 20, status.is_full) == (3, 2, True)
    with session.heap(name) as heap:
        assert heap.array("first", 1000).sum() == 1000
        assert (heap.array("second", 2 << 20, "uint8") == 2).all()


def test_a_service_that_ends_by_an_exception_is_missed(server, session, name):
    status = [_command.find(), "status", name, "--context", server.context]
    with pytest.raises(KeyError), session.heap(name, size="1MiB", owner="grid"):
        raise KeyError
    assert b"NO PRIMARY" in subprocess.check_output(status)
    session.heap(name, owner="grid").close()
    assert b"NO PRIMARY" not in subprocess.check_output(status)


def test_a_changed_array_is_refused_before_the_fence_or_migrated(session, name):
    with session.heap(name, size="1MiB") as heap:
        heap.array("rows", 3, "int64")[:] = 7
        heap.commit()
    arrays = {"rows": (3, "float64")}
    with pytest.raises(outlive.Invalid, match="another type"):
        session.heap(name, arrays=arrays)
    assert session.describe(name).generation == 1

    def convert(heap, layout):
        assert layout == 0
        old = heap.take_array("rows", 3, "int64")
        heap.array("rows", 3)[:] = old / 2

    def fail_later(heap):
        heap.migrate(convert)
        raise KeyError

    def fail(heap, layout):
        convert(heap, layout)
        raise KeyError

    with pytest.raises(KeyError), session.heap(name, layout=1, migrates_from=[0]) as heap:
        heap.migrate(fail)
    with pytest.raises(KeyError), session.heap(name, layout=1, migrates_from=[0]) as heap:
        fail_later(heap)
    with session.heap(name) as heap:
        assert heap.array("rows", 3, "int64").tolist() == [7] * 3
    for _ in range(2):
        with session.heap(name, layout=1, migrates_from=[0], arrays=arrays) as heap:
            heap.migrate(convert)
            heap.commit()
            assert heap.array("rows", 3).tolist() == [3.5] * 3
