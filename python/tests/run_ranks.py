"""Jobs of two ranks with a `Run`. The ranks are forked, since importing torch takes long.

python run_ranks.py SCENARIO NAME FOLDER
"""

import contextlib
import itertools
import multiprocessing
import os
import random
import signal
import sys
import warnings
from datetime import timedelta
from pathlib import Path

import pytest
import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
from torch.distributed._composable import replicate
from torch.distributed.algorithms.model_averaging.averagers import PeriodicModelAverager
from torch.distributed.fsdp import fully_shard
from torch.distributed.optim import PostLocalSGDOptimizer, ZeroRedundancyOptimizer

import outlive
import outlive.dcp
import outlive.testing
import outlive.torch
import outlive.weights
from outlive._run import _attendance, _ranks
from outlive._run._history import History
from outlive._run._pace import Pace

SCENARIO, NAME, FOLDER = sys.argv[1:]
JOBS = itertools.count()
STEPS = 8


def job(act, *arguments, ranks=2, **options):
    """Return the exit codes of the ranks."""
    store = f"file://{FOLDER}/store-{next(JOBS)}"

    def main(rank):
        os.environ["GLOO_SOCKET_IFNAME"] = "lo"
        dist.init_process_group("gloo", init_method=store, rank=rank, world_size=ranks, **options)
        act(rank, *arguments)

    fork = multiprocessing.get_context("fork")
    processes = [fork.Process(target=main, args=(rank,)) for rank in range(ranks)]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
    return [process.exitcode for process in processes]


def parts(rank):
    torch.manual_seed(1)
    layers = torch.nn.Linear(8, 5), torch.nn.Dropout(0.2), torch.nn.Linear(5, 1)
    model = torch.nn.Sequential(*layers)
    if SCENARIO == "fsdp":
        fully_shard(model, mesh=dist.device_mesh.init_device_mesh("cpu", (dist.get_world_size(),)))
    else:
        model = torch.nn.parallel.DistributedDataParallel(model)
    torch.manual_seed(rank)
    random.seed(rank)
    if SCENARIO == "zero":
        optimizer = ZeroRedundancyOptimizer(model.parameters(), torch.optim.AdamW, lr=0.1)
        return {"model": model, "optimizer": optimizer}
    return {"model": model, "optimizer": torch.optim.AdamW(model.parameters(), lr=0.1)}


def die_at(fatal):
    """Die instead of saving this step, when all ranks have agreed to save it."""
    begin = History.begin

    def instead(history, staged, step, *arguments, **options):
        if step == fatal:
            os.kill(os.getpid(), signal.SIGKILL)
        begin(history, staged, step, *arguments, **options)

    History.begin = instead


def train(rank, name, begins, death=(None, None), step=None):
    own = parts(rank)
    model, optimizer = own.values()
    if death[0] == rank:
        die_at(death[1])
    with outlive.torch.Run(name, step=step, **own) as run:
        assert run.step == begins
        for at in range(run.step, STEPS):
            optimizer.zero_grad()
            model(torch.randn(4, 8) + random.random()).square().mean().backward()
            optimizer.step()
            optimizer.param_groups[0]["lr"] *= 0.9
            run.save(at + 1, pin=at + 1 == 2)
        run.settle()
        assert (run.steps[-1], run.pinned) == (STEPS, [2])
    weights = [at.to_local() if SCENARIO == "fsdp" else at for at in model.parameters()]
    result = [[at.tolist() for at in weights], torch.rand(2).tolist(), random.random()]
    Path(FOLDER, f"{name}-{rank}").write_text(repr(result))


def evaluate_first(rank, begins):
    model = parts(rank)["model"]
    with torch.no_grad():
        model(torch.ones(8))
    with outlive.torch.Run(f"{NAME}-evaluated", model=model) as run:
        assert run.step == begins
        run.save(begins + 1)
        run.settle()


def evaluate_later(rank):
    with outlive.torch.Run(f"{NAME}-evaluated", model=parts(rank)["model"]) as run:
        run.save(1)


def killed():
    assert job(evaluate_later) == job(evaluate_first, 1) == [0, 0]

    def result(name):
        return [Path(FOLDER, f"{name}-{rank}").read_text() for rank in range(2)]

    assert job(train, f"{NAME}-alone", 0) == [0, 0]
    expected = result(f"{NAME}-alone")
    assert expected[0] != expected[1]
    # After the third and fourth job, each rank has a step 5, and they are not of one save.
    for begins, death in ((0, (0, 1)), (0, (1, 2)), (1, (1, 5)), (4, (0, 5))):
        codes = job(train, NAME, begins, death)
        assert (codes[death[0]], codes[1 - death[0]]) == (-signal.SIGKILL, 1)
    assert job(train, NAME, 4) == [0, 0]
    assert result(NAME) == expected
    # Goes back, and dies before it has saved anything new.
    assert job(train, NAME, 2, (1, 3), 2) == [1, -signal.SIGKILL]
    assert job(train, NAME, 2) == [0, 0]
    assert result(NAME) == expected


def train_paced(rank, due, signalled):
    """Each rank finds other steps due. Only one gets SIGTERM."""
    own, now, saved = parts(rank), [0], []
    Pace.is_due = lambda *_: now[0] in due[rank]
    with outlive.torch.Run(NAME, keep=9, **own) as run:
        for now[0] in range(run.step + 1, 21):
            own["model"](torch.ones(8)).sum().backward()
            if (rank, now[0]) == signalled:
                signal.raise_signal(signal.SIGTERM)
            saved += [now[0]] * run.maybe_save(now[0], last=20)
            run._saver.history.wait()  # noqa: SLF001
    assert saved == run.steps[-len(saved) :]


def run_ahead(rank, has_voted):
    Pace.is_due = lambda *_: False
    with outlive.torch.Run(f"{NAME}-ahead", **parts(rank)) as run:
        assert rank == 0 or has_voted.wait(300)
        assert not run.maybe_save(1, last=None)
        has_voted.set()
        with pytest.raises(outlive.Invalid, match="the same calls"):
            if rank:
                run.save(2)
            else:
                run.maybe_save(2, last=None)
                run.maybe_save(3, last=None)


def paced():
    due = [{2, 4, 6, 16}, {4, 5, 6, 8, 16}]
    assert job(train_paced, due, (1, 11)) == [1, -signal.SIGTERM]
    assert outlive.torch.steps(NAME) == [5, 7, 12]
    assert job(train_paced, due, None) == [0, 0]
    assert outlive.torch.steps(NAME) == [5, 7, 12, 17, 20]
    assert job(run_ahead, multiprocessing.Event()) == [0, 0]


def far_ahead(rank, begins):
    if (rank, begins) == (1, 0):
        die_at(34)
    with outlive.torch.Run(NAME, **parts(rank)) as run:
        assert run.step == begins
        for at in range(run.step, 40):
            run.save(at + 1)


def ahead():
    # Rank 0 has two older steps, the last two, and a step 34 that does not count.
    assert job(far_ahead, 0) == [1, -signal.SIGKILL]
    assert job(far_ahead, 33) == [0, 0]


def refused(rank, kind, says):
    _attendance._RESUMED_SECONDS = 1e9  # noqa: SLF001
    with pytest.raises(kind, match=says):
        outlive.torch.Run(NAME, **parts(rank))


class Failing:
    fails = False

    def state_dict(self):
        return {"value": 1 / (not self.fails)}

    def load_state_dict(self, state):
        pass


def one_fails(rank):
    failing = Failing()
    with outlive.torch.Run(f"{NAME}-failing", failing=failing, **parts(rank)) as run:
        failing.fails = rank == 1
        with pytest.raises(ZeroDivisionError if rank else outlive.Error, match="division"):
            run.save(1)
        failing.fails = False
        with pytest.raises(ValueError, match="the same calls"):
            run.save(rank)
        run.save(2)
        run.settle()
        assert run.steps == [2]
        if rank == 0:
            with pytest.raises(outlive.Unreachable, match="another rank has ended"):
                run.save(3)
    # The other rank has only closed the run, and waits here.
    dist.barrier()
    with outlive.torch.Run(f"{NAME}-own-{rank}", **parts(rank)) as run:
        run.save(rank)
    assert run.steps == [rank]


def delete_rank(rank):
    outlive.connect().delete(f"{NAME}+rank1")


def late(rank, told):
    def show(message, *_):
        for words, event in told.items():
            if words in str(message):
                event.set()

    own = parts(rank)
    if rank == 0:
        _ranks._EXPLAIN_AFTER_SECONDS = 0  # noqa: SLF001
        warnings.showwarning = show
    assert rank == 0 or told["group=False"].wait(300)
    with outlive.torch.Run(f"{NAME}-late", **own) as run:
        assert rank == 0 or told["this call"].wait(300)
        run.save(1)


def silent(rank, has_failed):
    with outlive.torch.Run(f"{NAME}-silent", **parts(rank)) as run:
        if rank:
            assert has_failed.wait(300)
            return
        with pytest.raises(outlive.Unreachable, match="silent"):
            run.save(1)
        has_failed.set()


def faults():
    assert job(silent, multiprocessing.Event(), timeout=timedelta(seconds=15)) == [0, 0]
    told = {words: multiprocessing.Event() for words in ("group=False", "this call")}
    assert job(late, told) == [0, 0]
    assert job(one_fails) == [0, 0]
    assert job(train, NAME, 0) == [0, 0]
    for ranks in (1, 3):
        assert job(refused, ValueError, "world size of 2", ranks=ranks) == [0] * ranks
    assert job(delete_rank, ranks=1) == [0]
    assert job(refused, outlive.NotFound, "no step in common") == [0, 0]


def save_on_rank_0(rank, begins):
    # A run that one rank has saved does not wait as long as a new one.
    _attendance._NEW_SECONDS = 1e9 if begins else 0  # noqa: SLF001
    own, run = parts(rank), None
    if rank == 0:
        with pytest.warns(UserWarning, match="saves it alone.*group=False") as said:
            run = outlive.torch.Run(NAME, **own)
        assert (run.step, said[-1].filename) == (begins, __file__)
    for step in begins + 1, begins + 2:
        own["model"](torch.ones(8)).sum().backward()
        if run:
            run.save(step)
    if run:
        run.close()
    _attendance._NEW_SECONDS = 1e9  # noqa: SLF001
    with outlive.torch.Run(f"{NAME}-all", **own) as run:
        run.save(begins + 1)
        run.settle()
    assert outlive.connect().describe(f"{NAME}-all+rank1")
    if rank:
        with pytest.raises(outlive.Invalid, match=r"came late.*group="):
            outlive.torch.Run(NAME, **own)


def alone():
    for begins in 0, 2:
        assert job(save_on_rank_0, begins, timeout=timedelta(seconds=60)) == [0, 0]


def go_ahead_at_once():
    _attendance._NEW_SECONDS = _attendance._RESUMED_SECONDS = 0  # noqa: SLF001


def join_late(rank, name, early, trained, is_ahead):
    """The other ranks make the run only when rank 0 has saved the `early` steps."""
    go_ahead_at_once()
    own, mark = parts(rank), random.Random()
    assert rank == 0 or is_ahead.wait(300)
    with outlive.torch.Run(name.format(rank), mark=mark, **own) as run:
        assert not run.resumed
        for step in early:
            mark.seed(f"{rank} at {step}")
            run.save(step, pin=True)
            run.settle()
        if not trained:
            run.close()
        is_ahead.set()
        for step in trained:
            own["model"](torch.ones(8)).sum().backward()
            mark.seed(f"{rank} at {step}")
            run.save(step)
    dist.barrier()


def resume_late(rank, name, step, expected, has_looked):
    """The other ranks make the run only when rank 0 has decided whether it waits."""
    grace = _attendance._Calls._grace  # noqa: SLF001

    def observed(*arguments):
        seconds = grace(*arguments)
        has_looked.set()
        assert (seconds == 0) == ("{}" in name)
        return seconds

    go_ahead_at_once()
    _attendance._Calls._grace = observed  # noqa: SLF001
    own, mark = parts(rank), random.Random()
    assert rank == 0 or has_looked.wait(300)
    with outlive.torch.Run(name.format(rank), mark=mark, step=step, **own) as run:
        assert run.step == expected
        assert mark.random() == random.Random(f"{rank} at {expected}").random()
    dist.barrier()


def latecomers():
    for suffix, ranks, early, trained in (
        ("usual", 2, [], [1, 2]),
        ("early", 3, [0, 1], [2, 3, 4]),
        ("closed", 2, [0], []),
        ("own-{}", 2, [], [1]),
    ):
        name, succeeded = f"{NAME}-{suffix}", [0] * ranks
        codes = job(join_late, name, early, trained, multiprocessing.Event(), ranks=ranks)
        assert codes == succeeded, suffix
        for step, expected in [(None, max(early + trained)), *((at, at) for at in early[-1:])]:
            codes = job(resume_late, name, step, expected, multiprocessing.Event(), ranks=ranks)
            assert codes == succeeded, (suffix, step)


def come_after_training(rank):
    go_ahead_at_once()
    own = parts(rank)
    for step in 1, 2:
        if rank == 0:
            with outlive.torch.Run(NAME, **own) as run:
                run.save(step)
        own["model"](torch.ones(8)).sum().backward()
    if rank:
        with pytest.raises(outlive.Invalid, match="steps of a single process"):
            outlive.torch.Run(NAME, **own)
        assert outlive.torch.steps(NAME) == [1, 2]


def differ_late(rank, is_ahead):
    go_ahead_at_once()
    own = parts(rank)
    if rank == 0:
        outlive.torch.Run(f"{NAME}-differing", **own).close()
        is_ahead.set()
    else:
        assert is_ahead.wait(300)
        with pytest.raises(outlive.Invalid, match="names or options"):
            outlive.torch.Run(f"{NAME}-differing", keep=5, **own)
    dist.barrier()


def misfits():
    assert job(come_after_training) == [0, 0]
    assert job(refused, outlive.Invalid, "world size of 1") == [0, 0]
    assert job(differ_late, multiprocessing.Event()) == [0, 0]


def save_shard(rank, context):
    session = outlive.connect(context)
    # The coordinator cannot know the size of the bytes.
    state = {f"x{rank}": torch.ones(1 << 20), f"bytes{rank}": bytes(400_000 * (rank == 1))}
    with outlive.dcp.Writer(NAME, session=session) as writer:
        for _ in range(6):
            dcp.save(state, storage_writer=writer)
    assert outlive.dcp.steps(NAME, session=session) == [5, 6]


def short_room():
    with outlive.testing.server("72MiB") as server:
        assert job(save_shard, server.context, ranks=3) == [0, 0, 0]


def tied():
    torch.manual_seed(1)
    # The second rank's shards of the last two layers are empty.
    model = torch.nn.Sequential(
        *(torch.nn.Linear(n, m) for n, m in ((8, 5), (5, 1), (1, 1), (1, 1)))
    )
    model[3].weight = model[2].weight
    return model


def publish(rank, trainers):
    group = dist.new_group(trainers)
    if rank not in trainers:
        return
    model = fully_shard(tied(), mesh=dist.DeviceMesh.from_group(group, "cpu"))
    optimizer, follows = torch.optim.AdamW(model.parameters()), tied()
    with outlive.weights.Publisher(NAME, model) as publisher:
        follower = outlive.weights.Follower(NAME, follows)
        for _ in range(3):
            model(torch.randn(4, 8) + rank).sum().backward()
            optimizer.step()
            with torch.no_grad():
                model(torch.ones(8))
            assert publisher.publish() > 0
            follower.pull()
            for key, weight in model.state_dict().items():
                assert torch.equal(weight.full_tensor(), follows.state_dict()[key])
        with pytest.raises(outlive.Invalid, match="is sharded"):
            outlive.weights.Follower(NAME, model).pull()
        if rank == trainers[1]:
            outlive.weights.Publisher(NAME, follows).close()
        optimizer.step()
        with pytest.raises(outlive.Fenced):
            publisher.publish()
        with contextlib.suppress(outlive.Fenced):
            publisher.close()


def change_groups(rank):
    for name, members in ("low", [0, 1]), ("high", [1, 2]), ("all", [0, 1, 2]):
        group = dist.new_group(members)
        if rank in members:
            with outlive.torch.Run(name, model=torch.nn.Linear(2, 2), group=group) as run:
                run.save(1)
        dist.barrier()


def train_composed(rank):
    model = torch.nn.Linear(2, 2)
    replicate(model)
    inner = torch.optim.SGD(model.parameters(), lr=0.1)
    optimizer = PostLocalSGDOptimizer(inner, PeriodicModelAverager(period=1))
    with outlive.torch.Run(NAME, model=model, optimizer=optimizer, lend=True) as run:
        for step in 1, 2, 3:
            model(torch.ones(2) + rank).sum().backward()
            optimizer.step()
            run.save(step)


def composed():
    assert job(train_composed) == [0, 0]


def changed_groups():
    assert job(change_groups, ranks=3) == [0, 0, 0]


def published():
    assert job(publish, [0, 1]) == [0, 0]
    assert job(publish, [1, 2], ranks=3) == [0, 0, 0]


class App:
    def __init__(self):
        self.model = fully_shard(torch.nn.Linear(4, 4))

    def state_dict(self):
        return self.model.state_dict()

    def load_state_dict(self, state):
        self.model.load_state_dict(state)


def resume_wrapped(rank):
    first = App()
    for app, step in ((first, None), (App(), None), (App(), 1), (App(), None)):
        with outlive.torch.Run(NAME, app=app, step=step, group=dist.group.WORLD) as run:
            assert torch.equal(app.model.weight.to_local(), first.model.weight.to_local())
            if step is None:
                run.save(run.step + 1)
                run.settle()


def wrapped():
    assert job(resume_wrapped) == [0, 0]


def export():
    # Only this scenario needs them, and they take long.
    import transformers  # noqa: PLC0415

    import outlive.transformers  # noqa: PLC0415

    config = transformers.GPT2Config(n_layer=1, n_head=1, n_embd=4, vocab_size=8)
    model, kind = transformers.GPT2LMHeadModel(config), transformers.Trainer

    def fit(rank):
        os.environ.update(RANK=str(rank), LOCAL_RANK=str(rank), MASTER_ADDR="127.0.0.1")
        os.environ.update(WORLD_SIZE="2", LOCAL_WORLD_SIZE="2")
        arguments = transformers.TrainingArguments(FOLDER, max_steps=3, save_steps=1, use_cpu=True)
        trainer = kind(model, arguments, train_dataset=[{"input_ids": [1, 2], "labels": [1, 2]}])
        torch.manual_seed(rank)
        if rank:
            die_at(3)
        trainer.train(outlive.transformers.resume(trainer, NAME, every=1))

    assert job(fit)[1] == -signal.SIGKILL
    for asked, step in ((1, 1), (None, 2)):
        outlive.transformers.export(NAME, f"{FOLDER}/export-{step}", step=asked)
        for rank in range(2):
            files = (
                f"{FOLDER}/{it}-{step}/rng_state_{rank}.pth" for it in ("export", "checkpoint")
            )
            assert torch.equal(*(torch.load(file, weights_only=False)["cpu"] for file in files))
    outlive.torch.delete(NAME)


def trainer_files():
    import safetensors.torch  # noqa: PLC0415
    import transformers  # noqa: PLC0415
    from trainer.support import Crash, Model  # noqa: PLC0415

    import outlive.transformers  # noqa: PLC0415

    class Adds(transformers.TrainerCallback):
        def on_save(self, args, state, control, **_):
            Path(args.output_dir, f"checkpoint-{state.global_step}", "added").touch()

    # On several ranks, transformers 4 loads every checkpoint to "cpu:0", which torch does not know.
    torch.serialization.register_package(
        11, lambda _: None, lambda storage, device: storage if device == "cpu:0" else None
    )

    def fit(rank, host, crash):
        os.environ.update(RANK=str(rank), LOCAL_RANK=str(rank), MASTER_ADDR="127.0.0.1")
        os.environ.update(WORLD_SIZE="2", LOCAL_WORLD_SIZE="2")
        options = {"eval_strategy": "steps", "eval_steps": 2, "save_steps": 2, "max_steps": 6}
        best = {"load_best_model_at_end": True, "metric_for_best_model": "step"}
        arguments = transformers.TrainingArguments(
            f"{FOLDER}/{host}", use_cpu=True, greater_is_better=False, **options, **best
        )
        data = [{"x": torch.ones(4), "labels": 1.0}] * 32
        # Only one rank has the callback that adds files.
        callbacks = [Crash(crash), *[Adds()] * (rank == 0)]
        trainer = transformers.Trainer(Model(4), arguments, None, data, data, callbacks=callbacks)
        trainer.evaluate = lambda **_: {"eval_step": trainer.state.global_step}
        folder = outlive.transformers.resume(trainer, NAME)
        with contextlib.suppress(InterruptedError):
            trainer.train(folder)
        if not crash:
            first = safetensors.torch.load_file(f"{FOLDER}/first/checkpoint-2/model.safetensors")
            torch.testing.assert_close(trainer.model.state_dict(), first, rtol=0, atol=0)

    assert job(fit, "first", 6) == [0, 0]
    assert outlive.torch.steps(NAME) == [2, 4]
    assert job(fit, "second", None) == [0, 0]
    outlive.torch.delete(NAME)


def with_lightning():
    import lightning  # noqa: PLC0415
    from loaders import Noisy  # noqa: PLC0415
    from test_lightning_resume import Module  # noqa: PLC0415

    import outlive.lightning  # noqa: PLC0415

    def fit(rank, name, crash_at):
        os.environ.update(LOCAL_RANK=str(rank), PL_GLOBAL_SEED="1")
        plugin = outlive.lightning.CheckpointIO(name)
        saving = lightning.pytorch.callbacks.ModelCheckpoint(
            f"{FOLDER}/{name}", every_n_train_steps=1
        )
        options = {"accelerator": "cpu", "devices": 2, "strategy": "ddp", "logger": False}
        trainer = lightning.Trainer(plugins=plugin, callbacks=saving, max_epochs=2, **options)
        module, loader = Module(crash_at), torch.utils.data.DataLoader(Noisy(8), shuffle=True)
        module.on_train_start = lambda: torch.manual_seed(rank)
        with contextlib.suppress(InterruptedError):
            trainer.fit(module, loader, ckpt_path=plugin.latest())
        Path(FOLDER, f"{name}-{rank}").write_text(str(module.seen[-2:]))

    for name, crash_at in ((f"{NAME}-calm", None), (NAME, 6), (NAME, None)):
        assert job(fit, name, crash_at) == [0, 0]
    calm, resumed = (
        [Path(FOLDER, f"{name}-{rank}").read_text() for rank in range(2)]
        for name in (f"{NAME}-calm", NAME)
    )
    assert calm == resumed
    assert calm[0] != calm[1]
    for name in (f"{NAME}-calm", NAME):
        outlive.lightning.delete(name)


# The first optimizer imports much, which each rank would do again.
torch.optim.AdamW([torch.nn.Parameter(torch.ones(1))])
SCENARIOS = {
    "faults": faults,
    "ahead": ahead,
    "paced": paced,
    "alone": alone,
    "latecomers": latecomers,
    "misfits": misfits,
    "short_room": short_room,
    "published": published,
    "composed": composed,
    "changed_groups": changed_groups,
    "wrapped": wrapped,
    "export": export,
    "trainer_files": trainer_files,
    "lightning": with_lightning,
}
SCENARIOS.get(SCENARIO, killed)()
