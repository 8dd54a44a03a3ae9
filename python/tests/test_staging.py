"""A staged state is the state at one moment, or its save fails."""

import contextlib
import gc
import threading
import weakref

import pytest

import outlive

torch = pytest.importorskip("torch")
np = pytest.importorskip("numpy")

from outlive._state import _image, _staging  # noqa: E402
from outlive._state._staging import Lane, Staging, among  # noqa: E402

# Large enough to be lent.
COUNT = 1 << 15


def ones():
    return {"weight": torch.ones(COUNT), "buffer": torch.ones(COUNT)}


def everything(_):
    return True


def addresses(parts):
    return {np.frombuffer(part, np.uint8).ctypes.data for part in parts[1:]}


def sums(region):
    state = _image.decode(region.load().snapshot)
    return [float(tensor.mean()) for tensor in state.values()]


@pytest.fixture
def region(session, name):
    with session.open(name, size="16MiB") as region:
        region.save(*_image.encode({"earlier": torch.zeros(1)}))
        yield region


def test_small_tensors_are_copied_in_runs_between_the_large_ones():
    sizes = [3, 5, COUNT, 0, 7, 1]
    state = {str(at): torch.full((size,), float(at)) for at, size in enumerate(sizes)}
    image, parts = b"".join(_image.encode(state)), Staging().stage(state).parts()
    for tensor in state.values():
        tensor.fill_(-1)
    assert [len(part) // 4 for part in parts[1:]] == [8, COUNT, 0, 8]
    assert b"".join(parts) == image


@pytest.mark.parametrize("collects", [True, False])
def test_the_collector_is_as_before_after_a_save_that_is_refused(collects):
    (gc.enable if collects else gc.disable)()
    try:
        with pytest.raises(TypeError):
            Staging().stage({"lock": threading.Lock()})
        assert gc.isenabled() == collects
    finally:
        gc.enable()


def test_a_copy_holds_whatever_changes_afterwards(region):
    state = ones()
    staged = Staging().stage(state)
    state["weight"].data.add_(1)
    staged.before_change()
    assert staged.begin_save(region).wait().bytes == staged.size
    assert sums(region) == [1, 1]


def test_memory_is_used_again_but_not_while_it_is_read(region):
    staging = Staging()
    with torch.inference_mode():
        first = addresses(staging.stage(ones()).parts())
    # Would get that memory if it had been freed.
    others = [torch.empty(COUNT).numpy().copy() for _ in range(4)]
    staged = staging.stage(ones())
    staged.begin_save(region).wait()
    parts = staging.stage(ones()).parts()
    assert addresses(parts) == first
    still_read = [part[8:] for part in parts[1:]]
    del parts, others
    assert not addresses(staging.stage({"other": torch.zeros(COUNT)}).parts()) & first
    assert all(part.view("f4").min() == 1 for part in still_read)


def test_memory_is_registered_once_and_only_while_it_is_kept(region, monkeypatch):
    registered, register = [], _staging.Registered

    def noted(memory):
        registered.append(weakref.ref(memory))
        return register(memory)

    monkeypatch.setattr(_staging, "Registered", noted)
    staging = Staging()
    for _ in range(3):
        staging.stage(ones()).begin_save(region).wait()
    assert [memory() is not None for memory in registered] == [True, True]
    del staging
    gc.collect()
    assert all(memory() is None for memory in registered)


def test_only_what_the_caller_names_is_lent():
    model = torch.nn.Conv2d(64, 64, 3)
    model.register_buffer("buffer", torch.ones(COUNT))
    parts = Staging().stage(model.state_dict(), among(model.parameters())).parts()
    own = {tensor.data_ptr() for tensor in model.state_dict().values()}
    assert addresses(parts) & own == {model.weight.data_ptr()}
    state = model.to(memory_format=torch.channels_last).state_dict()
    assert b"".join(Staging().stage(state, everything).parts()) == b"".join(_image.encode(state))


@pytest.mark.parametrize(
    "change",
    [lambda it: it[77].add_(1), lambda it: it.data.mul_(0.999), lambda it: it.numpy().fill(2)],
    ids=["one element", "through data", "through numpy"],
)
def test_a_lent_tensor_that_changes_fails_the_save_and_keeps_the_one_before(region, change):
    state, staging = ones(), Staging()
    staged = staging.stage(state, everything)
    change(state["buffer"])
    saving = staged.begin_save(region)
    staged.before_change()
    with pytest.raises(outlive.Changed, match="buffer was lent"):
        saving.wait()
    assert sums(region) == [0]
    staging.stage(ones(), everything).begin_save(region).wait()
    assert sums(region) == [1, 1]


def test_a_tensor_that_changes_during_the_copy_fails_the_save():
    state = ones()

    def meanwhile(tensor):
        if tensor is state["buffer"]:
            state["weight"].add_(1)

    with pytest.raises(outlive.Changed, match="weight changed while"):
        Staging().stage(state, meanwhile)


def test_lent_tensors_may_change_after_before_change(region):
    state = {"weight": torch.ones(1 << 19), "small": torch.ones(3)}
    staged = Staging().stage(state, everything)
    saving = staged.begin_save(region, label="lent")
    state["small"].add_(1)
    staged.before_change()
    state["weight"].add_(1)
    saving.wait()
    assert sums(region) == [1, 1]
    assert region.snapshots()[-1].label == "lent"


def test_the_caller_does_not_wait_while_a_lent_state_begins_to_be_sent(region):
    class Watched:
        def begin_save(self, *parts, **options):
            assert threading.current_thread() is not threading.main_thread()
            return region.begin_save(*parts, **options)

    state, staging = ones(), Staging()
    for step in (2, 3):
        state["weight"].fill_(step)
        state["buffer"].data = torch.full((COUNT,), -float(step))
        staging.stage(state, everything).begin_save(Watched()).wait()
        assert sums(region) == [step, -step]


def test_each_item_is_copied_before_the_next_is_resolved():
    def items():
        reused = torch.empty(2, 3, dtype=torch.complex128)
        for value in (1j, 2j):
            yield reused.fill_(value).T.conj()
        yield from (bytearray(b"ab"), torch.empty(0, 2), b"")

    copies = [torch.full((6,), value, dtype=torch.complex128).numpy() for value in (0 - 1j, 0 - 2j)]
    parts = Staging().stage_items(items()).parts()
    assert list(map(bytes, parts)) == [*map(bytes, copies), b"ab", b"", b""]


class Stream:
    """Runs its work only when something waits for it, the latest that a GPU may."""

    def __init__(self, *_):
        self.work, self.done = [], 0

    def run(self, until=None):
        with Gpu.lock:
            while self.done < (len(self.work) if until is None else until):
                self.done += 1
                self.work[self.done - 1]()

    def record_event(self, event):
        event.stream, event.position = self, len(self.work)
        return event

    def wait_event(self, event):
        self.work.append(lambda: event.stream.run(event.position))

    def wait_stream(self, other):
        self.wait_event(other.record_event(Event()))


class Event:
    def __init__(self, **_):
        pass

    def synchronize(self):
        Gpu.host_may_wait.wait()
        self.stream.run(self.position)


class Gpu(Lane):
    """Stands for the device, and for the part of `torch.cuda` that a lane uses."""

    Stream, Event, lock = Stream, Event, threading.RLock()
    host_may_wait = threading.Event()

    def __init__(self):
        self.compute = self.current = Stream()
        self.allocated = self.copied = 0
        super().__init__(None, runtime=self)

    def current_stream(self, _):
        return self.current

    @contextlib.contextmanager
    def stream(self, stream):
        self.current = stream
        yield
        self.current = self.compute

    def allocate(self, length):
        self.allocated += 1
        return torch.empty(length, dtype=torch.uint8)

    def enqueue(self, target, source):
        def copy():
            target.copy_(source)
            self.copied += 1

        assert self.current is not self.compute
        self.current.work.append(copy)

    def add(self, tensor):
        """As on a GPU, the version counter moves before the memory changes."""
        torch.autograd.graph.increment_version(tensor)
        self.compute.work.append(lambda: tensor.data.add_(1))


@pytest.fixture
def gpu(region):
    Gpu.host_may_wait.clear()
    yield Gpu()
    Gpu.host_may_wait.set()


def test_a_gpu_copies_between_two_steps_while_the_host_goes_on(region, gpu):
    state, staging = ones(), Staging(lambda _: gpu)
    for step in (2, 4):
        Gpu.host_may_wait.clear()
        gpu.add(state["weight"])
        staged = staging.stage(state)
        saving = staged.begin_save(region)
        staged.before_change()
        gpu.add(state["weight"])
        assert gpu.copied == step - 2, "the host has not waited"
        gpu.compute.run()
        assert saving.wait(0) is None
        Gpu.host_may_wait.set()
        saving.wait()
        assert sums(region) == [step, 1]
    assert gpu.allocated == 2, "pinned memory is used again"


def test_a_replayed_graph_cannot_tear_a_state_that_is_lent(region, gpu):
    state = ones()
    saving = Staging(lambda _: gpu).stage(state, everything).begin_save(region)
    # A graph runs no optimizer's hook, and moves no version counter.
    gpu.compute.work.append(lambda: state["weight"].data.add_(1))
    gpu.compute.run()
    Gpu.host_may_wait.set()
    saving.wait()
    assert sums(region) == [1, 1]


def test_lent_memory_outlives_a_move_to_shared_memory():
    # So large that freeing it unmaps it.
    weight, staging = torch.ones(9 << 20), Staging()
    parts = staging.stage([weight], everything).parts()
    weight.share_memory_().fill_(2)
    assert (parts[1].view("f4") == 1).all()
    assert (staging.stage([weight], everything).parts()[1].view("f4") == 2).all()
    assert weight.is_shared()


def test_lending_neither_moves_memory_nor_leaks_it():
    array = torch.ones(COUNT).numpy().copy()
    weight, alive = torch.from_numpy(array), weakref.ref(array)
    for _ in range(2):
        parts = Staging().stage([weight], everything).parts()
        weight.add_(1)
    assert array[0] == 3
    del array, weight, parts
    gc.collect()
    assert alive() is None
