import collections
import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import outlive

torch = pytest.importorskip("torch")

from run_support import elsewhere  # noqa: E402

import outlive.torch  # noqa: E402
import outlive.weights  # noqa: E402

TRAINING = Path(__file__).parent.parent / "examples" / "training.py"


def parts():
    torch.manual_seed(1)
    model = torch.nn.Sequential(
        torch.nn.Linear(8, 300), torch.nn.BatchNorm1d(300), torch.nn.Linear(300, 1)
    )
    return model, torch.optim.AdamW(model.parameters(), lr=0.1)


def train(model, optimizer):
    loss = model(torch.randn(16, 8)).square().mean()
    optimizer.zero_grad()
    loss.backward()
    optimizer.step()


def same(one, other):
    if isinstance(one, torch.Tensor):
        return one.dtype == other.dtype and one.shape == other.shape and torch.equal(one, other)
    if isinstance(one, dict):
        return list(one) == list(other) and all(same(one[key], other[key]) for key in one)
    if isinstance(one, (list, tuple)):
        return type(one) is type(other) and len(one) == len(other) and all(map(same, one, other))
    return one == other and type(one) is type(other)


STATE = {
    "a": {"b": torch.arange(6).reshape(2, 3)},
    "a.b": torch.ones(3, dtype=torch.bfloat16),
    "__metadata__": torch.tensor(True),
    "empty": torch.empty(0, 7),
    "large": torch.randn(300, 301),
    "strided": torch.randn(5, 4).T,
    "complex": torch.randn(3, dtype=torch.complex64),
    "rest": [1, 2.5, float("inf"), None, True, "text", (1, (2,)), {0: "zero", (1, "x"): {}}],
}


def test_any_state_comes_back(session, name):
    receipt = outlive.torch.save(STATE, name, session=session)
    assert same(outlive.torch.load(name, session=session), STATE)
    outlive.torch.save({"other": 1}, name, session=session)
    assert outlive.torch.load(name, session=session) == {"other": 1}
    assert same(outlive.torch.load(name, session=session, sequence=receipt.sequence), STATE)


def test_other_tools_open_it(session, name, tmp_path):
    safetensors = pytest.importorskip("safetensors.torch")
    model, _ = parts()
    outlive.torch.save(model.state_dict(), name, session=session)
    file = tmp_path / "model.safetensors"
    file.write_bytes(session.load(name).snapshot)
    assert same(safetensors.load_file(file)["0.weight"], model.state_dict()["0.weight"])


@pytest.mark.parametrize(
    ("state", "says"),
    [
        ({"f": [open]}, "f.0 is a builtin_function"),
        ({"s": torch.nested.nested_tensor([torch.eye(2)])}, "s is a tensor of a kind"),
    ],
)
def test_what_cannot_be_saved_is_named(session, name, state, says):
    with pytest.raises(TypeError, match=says):
        outlive.torch.save(state, name, session=session)


def test_a_state_that_grows_gets_a_larger_region(session, name):
    outlive.torch.save({"x": torch.zeros(10)}, name, session=session)
    larger = {"x": torch.randn(2_000_000)}
    outlive.torch.save(larger, name, session=session)
    assert same(outlive.torch.load(name, session=session), larger)
    assert [found.name for found in session.regions()].count(name) == 1


def test_a_run_goes_on_and_stops_the_one_before(session, name):
    model, optimizer = parts()
    first = outlive.torch.Run(name, session=session, model=model, optimizer=optimizer)
    assert first.step == 0
    for step in range(5):
        train(model, optimizer)
        first.save(step + 1)
    first.settle()
    first.note(loss=0.5)
    expected = torch.randn(3)

    again, again_optimizer = parts()
    second = outlive.torch.Run(name, session=session, model=again, optimizer=again_optimizer)
    assert (second.step, second.notes) == (5, [{"loss": 0.5}])
    assert same(again.state_dict(), model.state_dict())
    assert torch.equal(torch.randn(3), expected), "the random numbers go on, too"
    with pytest.raises(outlive.Fenced):
        first.save(6)
    with pytest.raises(outlive.Fenced):
        first.close()
    train(again, again_optimizer)
    second.save(6)
    second.close()
    assert outlive.torch.load(name, session=session)["step"] == 6


def test_of_two_concurrent_runs_the_last_one_to_start_goes_on(session, name):
    runs = []
    for _ in range(2):
        model, optimizer = parts()
        runs.append(outlive.torch.Run(name, session=session, model=model, optimizer=optimizer))
    runs[1].save(1)
    with pytest.raises(outlive.Fenced):
        runs[0].save(1)
    with pytest.raises(outlive.Fenced):
        runs[0].close()
    runs[1].close()


def test_what_is_being_sent_does_not_change(session, name):
    model = torch.nn.Sequential(
        torch.nn.Linear(1000, 3000), torch.nn.BatchNorm1d(3000), torch.nn.Linear(3000, 1)
    )
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1, momentum=0.9)
    with outlive.torch.Run(name, session=session, model=model, optimizer=optimizer) as run:
        for step in range(4):
            loss = model(torch.randn(4, 1000)).square().mean()
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            run.save(step)
            saved = {key: value.clone() for key, value in model.state_dict().items()}
            model(torch.randn(4, 1000))  # Changes the statistics while the save is on its way.
            run.settle()
            found = outlive.torch.load(name, session=session)
            assert same(found["parts"]["model"], saved)


def test_a_run_that_is_killed_again_and_again_ends_like_one_that_was_not(server, session, name):
    def start(run):
        return subprocess.Popen(
            [sys.executable, str(TRAINING), run, "--steps", "120"],
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, "OUTLIVE_CONTEXT": str(server.context), "OMP_NUM_THREADS": "1"},
        )

    undisturbed = f"{name}-undisturbed"
    with start(undisturbed) as process:
        process.communicate()
        assert process.returncode == 0
    began = []
    for kill_at in (30, 60, 90, None):
        with start(name) as process:
            began.append(int(process.stdout.readline().split()[-1]))
            for line in process.stdout:
                if line.split()[0] == str(kill_at):
                    process.send_signal(signal.SIGTERM if kill_at == 60 else signal.SIGKILL)
    # Only SIGTERM leaves the time to save the step, however many the run has skipped.
    assert 0 == began[0] <= began[1] < 60 <= began[2] <= began[3], began
    ended, expected = (outlive.torch.load(run, session=session) for run in (name, undisturbed))
    assert same(ended["parts"], expected["parts"])
    assert same(ended["random"]["torch"], expected["random"]["torch"])
    session.delete(undisturbed)


def test_tensors_that_exist_are_filled_whatever_their_layout(session, name):
    tied = torch.randn(9)
    outlive.torch.save({**STATE, "tied": [tied, tied]}, name, session=session, label="all")
    outlive.torch.save({}, name, session=session)
    shared = torch.nn.Parameter(torch.zeros(9))
    into = {
        "large": torch.zeros(300, 301),
        "a": {"b": torch.zeros(2, 3, dtype=torch.float64)},
        "__metadata__": torch.tensor(False),
        "empty": torch.empty(0, 7),
        "strided": torch.zeros(5, 4).T,
        "tied": (shared, shared),
    }
    outlive.torch.load_into(into, name, session=session, label="all")
    assert all(same(into[key], STATE[key]) for key in ("large", "__metadata__", "strided"))
    assert same(into["a"]["b"], STATE["a"]["b"].double())
    assert same(shared, tied)


def test_tensors_that_do_not_fit_are_named_and_none_changes(session, name):
    outlive.torch.save(STATE, name, session=session)
    large = torch.zeros(300, 301)
    for key, says in (("a.b", r"state\['a.b'\] has the shape"), ("other", "not among")):
        with pytest.raises(ValueError, match=says):
            outlive.torch.load_into({"large": large, key: torch.zeros(4)}, name, session=session)
    assert not large.any()
    with pytest.raises(TypeError, match="state_dict"):
        outlive.torch.load_into(parts()[0], name, session=session)
    for other in (b"", b"some other bytes"):
        with session.open(name) as region:
            region.save(other)
        with pytest.raises(ValueError, match="no state of torch"):
            outlive.torch.load_into(large, name, session=session)


def test_pinned_steps_stay_across_restarts_until_they_are_let_go(session, name):
    def go_on(until, unpin=None):
        model, optimizer = parts()
        with outlive.torch.Run(
            name, session=session, model=model, optimizer=optimizer, pins=1, older=0
        ) as run:
            run.unpin(unpin)
            for step in range(run.step + 1, until + 1):
                run.save(step, pin=step in (2, 5))
        return run.pinned, [int(kept.label.split()[1]) for kept in session.read(name).snapshots()]

    assert go_on(5) == ([2, 5], [2, 3, 4, 5])
    assert go_on(12) == ([2, 5], [2, 5, 10, 11, 12])
    assert go_on(20, unpin=2) == ([5], [5, 17, 18, 19, 20])
    assert outlive.torch.load(name, session=session, label="step 5")["step"] == 5
    with pytest.raises(outlive.NotFound, match="step 20"):
        outlive.torch.load(name, session=session, label="step 2")


def test_a_run_that_grows_during_a_read_is_found(session, name):
    class Growing:
        describe, reshapes = session.describe, 2

        def read(self, name):
            reader = session.read(name)
            if self.reshapes:
                self.reshapes -= 1
                with session.open(name) as region:
                    region.reshape(slots=session.describe(name).slots + 1)
            return reader

    model = torch.nn.Linear(1, 1)
    with outlive.torch.Run(name, model=model, session=session) as run:
        run.save(1)
    assert outlive.torch.steps(name, session=Growing()) == [1]
    for step in (None, 1):
        assert outlive.torch.load(name, session=Growing(), step=step)["step"] == 1
    bias = torch.zeros(1)
    outlive.torch.load_into({"parts": {"model": {"bias": bias}}}, name, session=Growing())
    assert bias == model.bias


def test_a_save_waits_until_its_own_earlier_one_has_let_go(session, name):
    outlive.torch.save(1, name, session=session)
    earlier, looks = session.open(name), []

    class Restarted:
        read, open = session.read, session.open

        def describe(self, name):
            if looks:
                earlier.close()
            looks.append(name)
            return session.describe(name)

    outlive.torch.save(2, name, session=Restarted())
    assert outlive.torch.load(name, session=session) == 2


def test_a_new_optimizer_does_not_lose_its_saved_moments_in_silence(session, name):
    model = torch.nn.Linear(2, 1)
    used, new = (torch.optim.AdamW(model.parameters()) for _ in range(2))
    model(torch.ones(2)).backward()
    used.step()
    outlive.torch.save([model.state_dict(), used.state_dict()], name, session=session)
    outlive.torch.load_into([model.state_dict(), used.state_dict()], name, session=session)
    with pytest.raises(outlive.Invalid, match="saved moments"):
        outlive.torch.load_into([model.state_dict(), new.state_dict()], name, session=session)


def test_a_tensor_can_grow_after_it_was_saved_and_filled(session, name):
    state = [torch.ones(1 << 16)]
    outlive.torch.save(state, name, session=session)
    outlive.torch.load_into(state, name, session=session)
    assert len(state[0].resize_(1 << 17)) == 1 << 17


def test_a_save_waits_for_an_owner_that_ends(session, name, monkeypatch):
    outlive.torch.save(1, name, session=session)
    with session.open(name, owner="another saver") as other:
        monkeypatch.setattr("outlive._room.time.sleep", lambda _: other.close())
        outlive.torch.save(2, name, session=session)
    assert outlive.torch.load(name, session=session) == 2


def test_a_save_goes_on_if_another_replaces_the_region(session, name, monkeypatch):
    def overtaken(reader, name):
        monkeypatch.undo()
        outlive.torch.save(torch.ones(1 << 19), name, session=session)
        reader.load()

    outlive.torch.save(1, name, session=session)
    monkeypatch.setattr("outlive._contents.refuse_unless_plain", overtaken)
    outlive.torch.save(2, name, session=session)
    assert outlive.torch.load(name, session=session) == 2


def test_a_small_state_takes_little_room_and_can_grow(session, name):
    for _ in range(3):
        outlive.torch.save(torch.ones(256), name, session=session)
    assert session.describe(name).size < 1 << 20
    outlive.torch.save(torch.ones(1 << 20), name, session=session)
    assert len(outlive.torch.load(name, session=session)) == 1 << 20


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_replaced_job_does_not_overwrite_the_best_model(session, name, has_ended):
    best, other = f"{name}-best", f"{name}-other"
    old, second = (outlive.torch.Run(it, session=session) for it in (name, other))
    old.save(1)
    outlive.torch.save("old", best, session=session)
    old.settle()
    with elsewhere():
        new = outlive.torch.Run(name, session=session)
        outlive.torch.save("new", best, session=session)
        if has_ended:
            new.close()
    for options in ({"session": session}, {"run": old}):
        with pytest.raises(outlive.Fenced):
            outlive.torch.save("old", best, **options)
    assert outlive.torch.load(best, session=session) == "new"
    outlive.torch.save("of the second run", best, run=second)
    for run in (old, second, new):
        with contextlib.suppress(outlive.Fenced):
            run.close()
    outlive.torch.save("without a run", best, session=session)
    for region in (best, other):
        session.delete(region)


RESUME = """
import sys, torch, outlive.torch
def peak():
    return int(open("/proc/self/status").read().split("VmHWM:")[1].split()[0]) << 10
model = torch.nn.ParameterList(torch.ones(1 << 21) for _ in range(8))
before = peak()
with outlive.torch.Run(sys.argv[1], model=model) as run:
    print(run.step, run.notes[0]["loss"], (peak() - before) / (64 << 20))
"""


def test_a_resume_holds_one_copy_of_the_state(server, session, name):
    model = torch.nn.ParameterList(torch.ones(1 << 21) for _ in range(8))
    with outlive.torch.Run(name, session=session, model=model, keep=1, older=0) as run:
        run.save(1)
        run.note(loss=3)
    environment = {**os.environ, "OUTLIVE_CONTEXT": str(server.context)}
    output = subprocess.check_output([sys.executable, "-c", RESUME, name], env=environment)
    step, loss, copies = map(float, output.split())
    assert (step, loss) == (1, 3)
    assert copies < 1.6


def test_weights_that_other_tools_would_miss_are_named(session, name, recwarn):
    layer = torch.nn.Linear(2, 2)
    outlive.torch.save(layer.state_dict(), name, session=session)
    assert not recwarn
    with pytest.warns(UserWarning, match=r"miss 1 tied or packed .* mask"):
        outlive.torch.save({"mask": torch.eye(2).to_sparse()}, name, session=session)


@pytest.mark.parametrize("keep_vars", [False, True])
@pytest.mark.parametrize("prefix", ["", "model."])
def test_tied_weights_are_exported_under_every_name(session, name, recwarn, keep_vars, prefix):
    safetensors = pytest.importorskip("safetensors.torch")
    layer = torch.nn.Linear(200, 200)
    state = torch.nn.Sequential(layer, layer).state_dict(keep_vars=keep_vars)
    outlive.torch.save({"model": state} if prefix else state, name, session=session, label="a")
    exported = safetensors.load(bytes(session.load(name).snapshot))
    assert exported.keys() == {prefix + key for key in state}
    assert all(torch.equal(exported[prefix + key], state[key]) for key in state)
    assert not recwarn
    for label in (None, "a"):
        loaded = outlive.torch.load(name, session=session, label=label)
        loaded = loaded["model"] if prefix else loaded
        assert loaded["0.weight"].data_ptr() == loaded["1.weight"].data_ptr()


@pytest.mark.parametrize("source", ["run", "publisher"])
def test_tied_weights_of_a_run_or_a_publisher_can_be_exported(session, name, source):
    safetensors = pytest.importorskip("safetensors.torch")
    trained, served = (torch.nn.Sequential(*[torch.nn.Linear(200, 200)] * 2) for _ in range(2))
    if source == "run":
        with outlive.torch.Run(name, model=trained, session=session) as run:
            run.save(1)
        weights = outlive.torch.load(name, session=session)["parts"]["model"]
    else:
        with outlive.weights.Publisher(name, trained, session=session) as publisher:
            trained[0].weight.data[0, 0] = 7
            publisher.publish()
        weights = outlive.torch.load(name, session=session)
    outlive.torch.save(weights, "export", session=session)
    exported = safetensors.load(bytes(session.load("export").snapshot))
    session.delete("export")
    served.load_state_dict(exported)
    assert torch.equal(served[1].weight, trained[1].weight)


def test_delete_finds_copies_whose_region_is_gone(session, name):
    for ending in ("+resized", "+rank1+resized-2"):
        session.create(name + ending, "1MiB")
    outlive.torch.delete(name, session=session)
    assert not [region for region in session.regions() if region.name.startswith(name)]


def test_load_into_skips_nothing_in_silence(session, name):
    model, optimizer = parts()
    slower = torch.optim.AdamW(model.parameters(), lr=0.01)
    tagged = [collections.OrderedDict(x=torch.ones(1)) for _ in range(2)]
    tagged[0].epoch, tagged[1].epoch = 3, 0
    for saved, given, error in (
        (model.state_dict(), model, TypeError),
        (optimizer.state_dict(), optimizer, TypeError),
        (optimizer.state_dict(), slower.state_dict(), UserWarning),
        (model.state_dict(), {}, UserWarning),
        (torch.ones(2).numpy(), torch.zeros(2).numpy(), UserWarning),
        (torch.Generator().manual_seed(1), torch.Generator(), UserWarning),
        (torch.ones(2), None, UserWarning),
        (7, 0, UserWarning),
        ([torch.nan, 2], [torch.nan], UserWarning),
        ({}, {"best": None}, UserWarning),
        (*tagged, UserWarning),
    ):
        outlive.torch.save([torch.ones(1), saved], name, session=session)
        tensor = torch.zeros(1)
        is_refused = error is TypeError
        with (pytest.raises if is_refused else pytest.warns)(error, match=r"state\[1\]"):
            outlive.torch.load_into([tensor, given], name, session=session)
        assert bool(tensor) is not is_refused
        outlive.torch.load_into([tensor, saved], name, session=session)
        assert tensor


def test_load_into_names_the_weights_that_a_model_lacks(session, name):
    model, _ = parts()
    outlive.torch.save(model.state_dict(), name, session=session)
    with pytest.warns(UserWarning, match=r"lacks 2 of the saved weights, such as 2\.weight"):
        outlive.torch.load_into(model[:2].state_dict(), name, session=session)


def test_a_saver_that_hangs_is_stopped(server, session, name, monkeypatch):
    outlive.torch.save({"x": 1}, name, session=session)
    code = (
        "import outlive, sys; held = outlive.connect(sys.argv[1]).open(sys.argv[2]); input('\\n')"
    )
    command = [sys.executable, "-c", code, server.context, name]
    monkeypatch.setattr("outlive._room._OWNER_SECONDS", 0)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as saver:
        try:
            saver.stdout.readline()
            with pytest.raises(outlive.Owned):
                outlive.torch.save({"x": 2}, name, session=session)
            saver.send_signal(signal.SIGSTOP)
            outlive.torch.save({"x": 3}, name, session=session)
        finally:
            saver.kill()
    assert outlive.torch.load(name, session=session) == {"x": 3}
