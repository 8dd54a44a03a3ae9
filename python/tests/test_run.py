"""A run never keeps or resumes a wrong state."""

import copy
import random
import signal
import warnings

import pytest

import outlive
import outlive.testing

torch = pytest.importorskip("torch")
np = pytest.importorskip("numpy")

from run_support import Value, begin, equal, handler, once, saved  # noqa: E402

import outlive.torch  # noqa: E402


def test_what_changes_after_a_save_is_not_in_it(session, name, monkeypatch):
    model, critic = torch.nn.Embedding(300, 300, max_norm=1), torch.nn.Linear(300, 300)
    average = copy.deepcopy(critic)
    optimizers = [torch.optim.SGD(part.parameters(), lr=0.1) for part in (model, critic)]
    modules = {"model": model, "critic": critic, "average": average}
    expected = {key: copy.deepcopy(part.state_dict()) for key, part in modules.items()}

    def change():
        critic(model(torch.arange(300))).sum().backward()
        optimizers[1].step()
        average.weight.data.lerp_(critic.weight.data, 0.5)

    run = outlive.torch.Run(
        name, session=session, optimizer=optimizers[0], second=optimizers[1], **modules
    )
    with run, once(monkeypatch, "begin", change):
        run.save(1)
    for key, part in modules.items():
        assert not equal(part.state_dict(), expected[key])
        assert equal(saved(session, name, key), expected[key])


def test_every_optimizer_waits_for_what_is_lent(session, name):
    model, critic = torch.nn.Embedding(300, 2000, max_norm=1), torch.nn.Linear(2000, 2000)
    first, second = (torch.optim.SGD(part.parameters(), lr=0.1) for part in (model, critic))
    with outlive.torch.Run(
        name, session=session, lend=True, model=model, optimizer=first, critic=critic, second=second
    ) as run:
        for step in range(3):
            expected = copy.deepcopy([model.state_dict(), critic.state_dict()])
            run.save(step)
            critic(model(torch.tensor([step]))).sum().backward()
            second.step()
            first.step()
            run.settle()
            assert equal(saved(session, name), expected[0])
            assert equal(saved(session, name, "critic"), expected[1])


def test_a_lent_tensor_that_changes_fails_the_save_and_the_run_goes_on(session, name, monkeypatch):
    run, model = begin(session, name, 100_000, lend=True)
    with run:
        run.save(1)
        with once(monkeypatch, "begin", lambda: model.weight.detach().add_(1)):
            run.save(2)
        with pytest.raises(outlive.Error, match="weight"):
            run.settle()
        assert run.steps == [1]
        run.save(3)
        assert run.steps == [1, 3]


def test_ctrl_c_during_the_wait_loses_no_save(session, name, monkeypatch):
    class Interrupted:
        def __init__(self, commit):
            self.commit = commit

        def wait(self, timeout):
            self.wait = self.commit.wait
            signal.raise_signal(signal.SIGINT)
            return self.commit.wait(0)

    run, model = begin(session, name, 4_000_000)
    with run, handler(lambda: signal.default_int_handler(2, None), signal.SIGINT):
        expected = copy.deepcopy(model.state_dict())
        run.save(1)
        history = run._saver.history  # noqa: SLF001
        saving = history._saving  # noqa: SLF001
        history._saving = saving._replace(commit=Interrupted(saving.commit))  # noqa: SLF001
        with pytest.raises(KeyboardInterrupt):
            run.save(2)
        model.weight.data.zero_()
        assert run.settle() is not None
    assert run.step == 1
    assert equal(saved(session, name), expected)


def test_the_time_in_the_run_is_counted(session, name, monkeypatch):
    now = [0.0]
    run, _ = begin(session, name)
    monkeypatch.setattr(
        "outlive._run._saver.time", type("Clock", (), {"perf_counter": lambda: now[0]})
    )
    for method, call in (
        ("begin", lambda: run.save(1)),
        ("settle", run.settle),
        ("note", run.note),
    ):
        with once(monkeypatch, method, lambda: now.insert(0, now[0] + 1)):
            call()
        now[0] += 100
    assert run.stalled_seconds == 3
    run.close()


def test_what_cannot_be_kept_is_refused_before_there_is_a_region(session, name):
    scheduler = torch.optim.lr_scheduler.StepLR(torch.optim.SGD([torch.ones(1)]), 3)
    scheduler.log = open
    with pytest.raises(TypeError, match=r"scheduler\.log is a builtin_function"):
        begin(session, name, scheduler=scheduler)
    with pytest.raises(TypeError, match="epoch is a int"):
        begin(session, name, epoch=3)
    with pytest.raises(ValueError, match="keep must be at least 1"):
        begin(session, name, keep=0)
    with pytest.raises(ValueError, match="at most 63 steps"):
        begin(session, name, keep=100)
    assert name not in [region.name for region in session.regions()]


def test_what_a_part_of_the_program_cannot_keep_is_refused_by_the_first_save(session, name):
    run, _ = begin(session, name, loader=Value(open))
    with run, pytest.raises(TypeError, match=r"loader\.value is a builtin_function"):
        run.maybe_save(1, last=None)


def test_all_random_numbers_go_on(session, name):
    def generators():
        return {"a": np.random.default_rng(), "b": torch.Generator(), "c": random.Random()}

    def draw(own):
        shared = [np.random.randn(), random.random(), torch.rand(()).item()]
        shared.append(own["a"].spawn(1)[0].random())
        return [*shared, own["a"].random(), torch.rand((), generator=own["b"]), own["c"].random()]

    first, second = generators(), generators()
    with outlive.torch.Run(name, session=session, **first) as run:
        draw(first)
        run.save(1)
    expected = draw(first)
    outlive.torch.Run(name, session=session, **second).close()
    assert draw(second) == expected


def test_a_module_may_have_an_attribute_max_norm(session, name):
    model = torch.nn.Sequential(torch.nn.Linear(2, 1))
    model.max_norm = 1.0
    optimizer = torch.optim.SGD(model.parameters())
    with outlive.torch.Run(
        name, session=session, model=model, optimizer=optimizer, lend=True
    ) as run:
        run.save(1)
    assert equal(saved(session, name), model.state_dict())


def test_accelerates_optimizer_and_its_scaler_are_saved(session, name):
    accelerate = pytest.importorskip("accelerate")

    def prepared(scale):
        model = torch.nn.Linear(4, 4)
        optimizer = torch.optim.AdamW(model.parameters())
        model, optimizer = accelerate.Accelerator(cpu=True).prepare(model, optimizer)
        model(torch.ones(4)).sum().backward()
        optimizer.step()
        optimizer.scaler = torch.amp.GradScaler("cpu", init_scale=scale)
        return {"model": model, "optimizer": optimizer}

    first, second = prepared(4.0), prepared(8.0)
    with outlive.torch.Run(name, session=session, lend=True, **first) as run:
        run.save(1)
    outlive.torch.Run(name, session=session, **second).close()
    assert equal(second["model"].state_dict(), first["model"].state_dict())
    assert second["optimizer"].scaler.get_scale() == 4


def test_a_save_within_an_accumulation_warns(session, name):
    accelerate = pytest.importorskip("accelerate")
    accelerator = accelerate.Accelerator(cpu=True, gradient_accumulation_steps=2)
    model = torch.nn.Linear(4, 4)
    model, optimizer = accelerator.prepare(model, torch.optim.SGD(model.parameters()))
    with outlive.torch.Run(name, session=session, model=model, optimizer=optimizer) as run:
        with accelerator.accumulate(model), pytest.warns(UserWarning, match="sync_gradients"):
            run.save(1)
        with accelerator.accumulate(model), warnings.catch_warnings(action="error"):
            run.save(2)
        with accelerator.accumulate(model):
            assert not run.maybe_save(3, last=None)
        with accelerator.accumulate(model):
            run.save(3)
    with pytest.raises(outlive.Invalid, match="gradients were accumulated"):
        outlive.torch.Run(name, session=session, model=model, optimizer=optimizer, step=1)


def test_a_weight_may_have_any_attribute(session, name):
    first, second = torch.nn.Linear(4, 4), torch.nn.Linear(4, 4)
    for model in (first, second):
        model.weight.loader = print
        with outlive.torch.Run(name, session=session, model=model) as run:
            run.save(run.step + 1)
    assert equal(second.state_dict(), first.state_dict())


def test_a_signal_handler_saves_after_the_save_that_it_interrupts(session, name, monkeypatch):
    def interrupted(*arguments, **options):
        monkeypatch.undo()
        signal.raise_signal(signal.SIGUSR1)
        return outlive.torch._save(*arguments, **options)  # noqa: SLF001

    monkeypatch.setattr(outlive.torch, "_save", interrupted)
    before = signal.signal(
        signal.SIGUSR1, lambda *_: outlive.torch.save([2], name, session=session)
    )
    try:
        outlive.torch.save([1], name, session=session)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert outlive.torch.load(name, session=session) == [2]


def test_a_note_takes_tensors_and_arrays(session, name):
    with begin(session, name)[0] as run:
        run.save(1)
        run.note(loss=torch.ones((), requires_grad=True), rate=np.float32(0.5), seen=np.arange(2))
        with pytest.raises(TypeError, match=r"\['when'\] holds a complex"):
            run.note(when=1j)
    with begin(session, name)[0] as run:
        assert run.notes == [{"loss": 1.0, "rate": 0.5, "seen": [0, 1]}]


def test_big_endian_arrays_keep_their_values_and_their_dtype(session, name):
    saved = [np.arange(size, dtype=kind) for size in (3, 3000) for kind in (">f4", ">i8", ">c8")]
    outlive.torch.save(saved, name, session=session)
    for found, wanted in zip(outlive.torch.load(name, session=session), saved, strict=True):
        assert (found.dtype, found.tolist()) == (wanted.dtype, wanted.tolist())


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("back", [None, 5])
def test_a_loader_keeps_epoch_and_seeds(session, name, workers, back):
    loaders = pytest.importorskip("torchdata.stateful_dataloader")

    def job(end, *, saves=True, step=None):
        torch.manual_seed(0)
        sampler = torch.utils.data.DistributedSampler(range(4), 1, 0)
        loader = loaders.StatefulDataLoader(range(4), sampler=sampler, num_workers=workers)
        parts, seen = {"loader": loader} if saves else {}, []
        with outlive.torch.Run(name, session=session, step=step, **parts) as run:
            first = run.step
            for epoch in range(first // 4, 3):
                sampler.set_epoch(epoch + 1)
                for batch in loader:
                    seen.append((batch.item(), torch.rand(()).item()))
                    if saves:
                        run.save(first + len(seen))
                    if first + len(seen) == end:
                        return seen
        return seen

    expected = job(12, saves=False)
    assert job(6)[:back] + job(12, step=back) == expected


def test_a_state_dict_with_side_effects_is_called_only_by_save(session, name):
    class Counting(Value):
        def state_dict(self):
            calls.append(self.value)
            return super().state_dict()

    for step in (None, None, 1):
        calls = []
        with outlive.torch.Run(name, session=session, step=step, part=Counting(7)) as run:
            assert not calls
            run.save(run.step + 1)
        assert calls == [7]


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("kind", ["LinearLR", "ReduceLROnPlateau"])
def test_what_an_optimizer_needs_and_no_part_holds_is_refused(session, name, kind):
    model, scale = torch.nn.Linear(2, 1), torch.nn.ParameterList([torch.ones(7)])
    optimizer = torch.optim.SGD([*model.parameters(), *scale])
    scheduler = getattr(torch.optim.lr_scheduler, kind)(optimizer)

    def make(**parts):
        outlive.torch.Run(name, session=session, model=model, optimizer=optimizer, **parts).close()

    with pytest.raises(outlive.Invalid, match=r"1 of the weights .* \(7,\)"):
        make(scheduler=scheduler)
    with pytest.raises(outlive.Invalid, match="does not keep the scheduler"):
        make(scale=scale)
    assert name not in [region.name for region in session.regions()]
    with pytest.warns(UserWarning, match="does not keep the scheduler"):
        make(scale=scale, exact=False)
    make(scale=scale, scheduler=scheduler)
    make(both=Value([scale.state_dict(), scheduler.state_dict()]))


@pytest.mark.parametrize("holder", ["part", "sequence", "own part", "other part", "none"])
def test_a_resume_is_refused_unless_it_loads_the_scheduler(session, name, holder):
    class App:
        def __init__(self, scheduler):
            self.scheduler = scheduler

        def state_dict(self):
            return self.scheduler.state_dict()

        def load_state_dict(self, state):
            self.scheduler.load_state_dict(state)

    def job(until):
        model, kinds = torch.nn.Linear(2, 1), torch.optim.lr_scheduler
        optimizer, scheduler, parts = torch.optim.SGD(model.parameters(), lr=1), None, {}
        if holder != "none":
            scheduler = kinds.LambdaLR(optimizer, lambda step: 1 / (1 + step))
            if holder == "sequence":
                scheduler = kinds.SequentialLR(optimizer, [scheduler], [])
            parts = {
                "it": {"own part": App(scheduler), "other part": Value()}.get(holder, scheduler)
            }
        with outlive.torch.Run(
            name, session=session, model=model, optimizer=optimizer, **parts
        ) as run:
            scheduler = scheduler or kinds.StepLR(optimizer, 1)
            for step in range(run.step, until):
                optimizer.step()
                scheduler.step()
                run.save(step + 1)
        return optimizer.param_groups[0]["lr"]

    job(2)
    if holder in ("other part", "none"):
        with pytest.raises(outlive.Invalid, match="does not keep the scheduler"):
            job(3)
    else:
        assert job(3) == 1 / 4


def test_a_loop_may_compute_its_learning_rate_itself(session, name):
    for step in (1, 2):
        model = torch.nn.Linear(2, 1)
        optimizer = torch.optim.SGD([{"params": model.parameters(), "initial_lr": 0.1}])
        with outlive.torch.Run(name, session=session, model=model, optimizer=optimizer) as run:
            run.save(run.step + 1)
        assert run.step == step


def test_other_parts_are_accepted_only_by_the_option(session, name):
    with outlive.torch.Run(name, session=session, kept=Value(1), dropped=Value(2)) as run:
        run.save(1)
    parts = {"kept": Value(), "added": Value(3)}
    with pytest.raises(outlive.Invalid, match=r"other parts.*exact=False"):
        outlive.torch.Run(name, session=session, **parts)
    with pytest.warns(UserWarning, match="other parts"):
        outlive.torch.Run(name, session=session, exact=False, **parts).close()
    assert [part.value for part in parts.values()] == [1, 3]


def test_a_loader_that_delivers_out_of_order_is_refused(session, name):
    loaders = pytest.importorskip("torchdata.stateful_dataloader")
    loader = loaders.StatefulDataLoader(range(4), num_workers=2, in_order=False)
    with pytest.raises(outlive.Invalid, match="in_order"):
        outlive.torch.Run(name, session=session, loader=loader)
