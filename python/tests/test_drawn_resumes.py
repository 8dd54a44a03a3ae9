"""Jobs that are drawn from a seed, and killed at drawn steps, end like one that never was.

The reference runs without Outlive. `OUTLIVE_SEEDS=100-300` draws other jobs.
"""

import contextlib
import dataclasses
import os
import random
import shutil

import pytest

import outlive

torch = pytest.importorskip("torch")
lightning = pytest.importorskip("lightning")
transformers = pytest.importorskip("transformers")
stateful = pytest.importorskip("torchdata.stateful_dataloader")

from lightning.pytorch import callbacks as of_lightning  # noqa: E402
from loaders import noise  # noqa: E402

import outlive.lightning  # noqa: E402
import outlive.torch  # noqa: E402
import outlive.transformers  # noqa: E402
from outlive._run._pace import Pace  # noqa: E402

pytestmark = pytest.mark.filterwarnings("ignore")

SEEDS = range(*map(int, os.environ.get("OUTLIVE_SEEDS", "0-36").split("-")))
EPOCHS = 3
SCHEDULERS = torch.optim.lr_scheduler


@dataclasses.dataclass
class Job:
    """The settings that all frameworks have, and what one start of the job has done."""

    seed: int
    samples: int
    batch_size: int
    accumulation: int
    workers: int
    is_persistent: bool
    is_stream: bool
    is_noisy: bool
    scheduler: str
    dies_after: int | None = None
    seen: dict = dataclasses.field(default_factory=dict)

    @classmethod
    def drawn(cls, seed):
        draw = random.Random(seed)
        workers = draw.choice([0, 0, 0, 2])
        return cls(
            seed,
            samples=draw.randint(9, 14),
            batch_size=draw.randint(2, 3),
            accumulation=draw.choice([1, 1, 2]),
            workers=workers,
            is_persistent=bool(workers) and draw.random() < 0.3,
            is_stream=draw.random() < 0.3,
            is_noisy=draw.random() < 0.7,
            scheduler=draw.choice(["none", "step", "plateau", "plateau"]),
        )

    def draws(self):
        """Return the source of a framework's own settings, which is the same at each start."""
        return random.Random(f"settings {self.seed}")

    def train_on(self, step, batch):
        """Note a batch, or die. A start trains on a step from its first batch."""
        if self.dies_after is not None and sum(map(len, self.seen.values())) >= self.dies_after:
            raise InterruptedError
        self.seen.setdefault(step, []).append(batch.tolist())

    def data(self):
        return (Stream if self.is_stream else Samples)(self.samples, self.is_noisy)


class Samples(torch.utils.data.Dataset):
    def __init__(self, length, is_noisy):
        self.length, self.is_noisy = length, is_noisy

    def __len__(self):
        return self.length

    def __getitem__(self, at):
        x = at / 8 + (noise() if self.is_noisy else 0)
        return {"x": torch.tensor([x, at / 16]), "labels": torch.tensor(at % 3 - 1.0)}


class Stream(torch.utils.data.IterableDataset):
    def __init__(self, length, is_noisy):
        self.samples = Samples(length, is_noisy)

    def __iter__(self):
        worker = torch.utils.data.get_worker_info()
        first, stride = (worker.id, worker.num_workers) if worker else (0, 1)
        return map(self.samples.__getitem__, range(first, len(self.samples), stride))


class Model(torch.nn.Module):
    def __init__(self):
        super().__init__()
        linear = torch.nn.Linear
        self.layers = torch.nn.Sequential(linear(2, 8), torch.nn.Dropout(0.2), linear(8, 1))

    def forward(self, x, labels):
        return {"loss": (self.layers(x).squeeze(1) - labels).square().mean()}


def scheduler_of(job, optimizer):
    if job.scheduler == "plateau":
        return SCHEDULERS.ReduceLROnPlateau(optimizer, factor=0.7, patience=0, threshold=0.3)
    return SCHEDULERS.StepLR(optimizer, 1, 0.9) if job.scheduler == "step" else None


def with_loop(job, _folder, name, session):
    draw, model = job.draws(), Model()
    optimizer = draw.choice([torch.optim.AdamW, torch.optim.RMSprop])(model.parameters(), lr=0.05)
    average = torch.optim.swa_utils.AveragedModel(model)
    parts = {"model": model, "optimizer": optimizer, "average": average}
    if scheduler := scheduler_of(job, optimizer):
        parts["scheduler"] = scheduler
    # Torchdata keeps the place, but neither the draws of workers nor a seed that it draws itself.
    sampler = torch.utils.data.DistributedSampler(range(job.samples), 1, 0)
    data = Samples(job.samples, job.is_noisy and not job.workers)
    loader = stateful.StatefulDataLoader(
        data, job.batch_size, sampler=sampler, num_workers=job.workers
    )
    options = {"lend": draw.random() < 0.3, "session": session, "loader": loader}
    with outlive.torch.Run(name, **options, **parts) if name else contextlib.nullcontext() as run:
        step = run.step if run else 0
        # After an epoch's last batch, the loader has yet to end that epoch.
        for epoch in range(max(step - 1, 0) // len(loader), EPOCHS):
            sampler.set_epoch(epoch)
            for batch in loader:
                job.train_on(step, batch["x"])
                (loss := model(**batch)["loss"]).backward()
                optimizer.step()
                optimizer.zero_grad()
                average.update_parameters(model)
                if scheduler:
                    scheduler.step(*[loss.item()] * (job.scheduler == "plateau"))
                step += 1
                if run:
                    run.maybe_save(step, last=EPOCHS * len(loader))
    return {"weights": model.state_dict(), "average": average.state_dict()}


def with_trainer(job, folder, name, session):
    draw, model = job.draws(), Model()
    keeps_best, strategy = draw.random() < 0.6, draw.choice(["steps", "epoch"])
    steps = -(-job.samples // (job.batch_size * job.accumulation))
    arguments = transformers.TrainingArguments(
        folder,
        # The Trainer finds no place in a later epoch of a stream.
        **({"max_steps": steps - 1} if job.is_stream else {"num_train_epochs": EPOCHS}),
        per_device_train_batch_size=job.batch_size,
        gradient_accumulation_steps=job.accumulation,
        dataloader_num_workers=job.workers,
        dataloader_persistent_workers=job.is_persistent,
        dataloader_drop_last=draw.random() < 0.3 and not job.is_stream,
        learning_rate=0.2,
        lr_scheduler_type={"none": "constant", "step": "linear"}.get(
            job.scheduler, "reduce_lr_on_plateau"
        ),
        lr_scheduler_kwargs={"patience": 0, "threshold": 0.3} if job.scheduler == "plateau" else {},
        eval_strategy=strategy,
        eval_steps=2,
        save_strategy=strategy if keeps_best else "no",
        save_steps=2,
        save_total_limit=1,
        load_best_model_at_end=keeps_best,
        metric_for_best_model="loss",
        use_cpu=True,
        disable_tqdm=True,
    )
    callbacks = [transformers.EarlyStoppingCallback(3)] * (keeps_best and draw.random() < 0.5)
    trainer = transformers.Trainer(
        model, arguments, train_dataset=job.data(), eval_dataset=[0], callbacks=callbacks
    )
    checks = torch.utils.data.DataLoader(Samples(4, is_noisy=False), 2)
    trainer.get_eval_dataloader = lambda *_: checks

    def note(_module, _arguments, batch):
        if model.training:
            job.train_on(trainer.state.global_step, batch["x"])

    model.register_forward_pre_hook(note, with_kwargs=True)
    every = draw.choice([None, None, 1, 2])
    try:
        trainer.train(
            name and outlive.transformers.resume(trainer, name, session=session, every=every)
        )
    finally:
        end_workers(trainer.callback_handler.train_dataloader.base_dataloader)
        if name and (callback := trainer.pop_callback(outlive.transformers._Callback)):  # noqa: SLF001
            callback.close()
        # All accelerators of a process share it, and an interrupted loader stays in it.
        type(trainer.accelerator.gradient_state)._reset_state()  # noqa: SLF001
    return {"weights": model.state_dict(), "best": trainer.state.best_metric or 0.0}


class Module(lightning.LightningModule):
    def __init__(self, job, interval):
        super().__init__()
        self.job, self.interval, self.model = job, interval, Model()
        self.register_buffer("average", torch.zeros(8))

    def training_step(self, batch):
        self.job.train_on(self.global_step, batch["x"])
        loss = self.model(**batch)["loss"]
        self.log("loss", loss)
        return loss

    def on_train_batch_end(self, *_):
        self.average.lerp_(self.model.layers[0].bias.detach(), 0.1)

    def on_train_epoch_end(self):
        self.average.add_(noise())

    def validation_step(self, batch):
        self.log("checked", self.model(**batch)["loss"] + noise() / 9)

    def configure_optimizers(self):
        optimizer = torch.optim.AdamW(self.parameters(), lr=0.1)
        if not (scheduler := scheduler_of(self.job, optimizer)):
            return optimizer
        monitor = "loss" if self.interval == "step" else "checked"
        return [optimizer], [
            {"scheduler": scheduler, "interval": self.interval, "monitor": monitor}
        ]


def with_lightning(job, folder, name, session):
    draw, plugin = job.draws(), name and outlive.lightning.CheckpointIO(name, session=session)
    module = Module(job, draw.choice(["step", "epoch"]))
    best = of_lightning.ModelCheckpoint(folder, "best", monitor="checked")
    saving = draw.choice(
        [
            {},
            {"save_on_train_epoch_end": False},
            {"every_n_train_steps": 1},
            {"every_n_train_steps": 2},
        ]
    )
    callbacks = [best, of_lightning.ModelCheckpoint(folder, **saving)]
    callbacks += [of_lightning.EarlyStopping("checked", patience=2)] * (draw.random() < 0.3)
    trainer = lightning.Trainer(
        plugins=plugin,
        callbacks=callbacks,
        **draw.choice([{"max_epochs": EPOCHS}, {"max_epochs": EPOCHS, "max_steps": 11}]),
        accumulate_grad_batches=job.accumulation,
        val_check_interval=draw.choice([1.0, 1.0, 2]),
        num_sanity_val_steps=draw.choice([0, 1]),
        accelerator="cpu",
        logger=False,
        enable_progress_bar=False,
        enable_model_summary=False,
    )
    options = {
        "num_workers": job.workers,
        "persistent_workers": job.is_persistent and not job.is_stream,
    }
    loader = torch.utils.data.DataLoader(
        job.data(), job.batch_size, shuffle=not job.is_stream, **options
    )
    checks = torch.utils.data.DataLoader(Samples(4, job.is_noisy), 2)
    try:
        trainer.fit(module, loader, checks, ckpt_path=plugin and plugin.latest())
    finally:
        end_workers(loader)
        if plugin:
            plugin.teardown()
    return {"weights": module.state_dict(), "best": torch.load(best.best_model_path)["state_dict"]}


def end_workers(loader):
    # Persistent workers take seconds to end if that is left to the collector.
    iterator = getattr(loader._iterator, "_inner", loader._iterator)  # noqa: SLF001
    if iterator is not None:
        iterator._shutdown_workers()  # noqa: SLF001


@pytest.mark.parametrize("seed", SEEDS)
def test_a_job_that_is_killed_ends_like_one_that_is_not(session, name, tmp_path, monkeypatch, seed):
    framework = [with_loop, with_trainer, with_trainer, *[with_lightning] * 3][seed % 6]
    fates, folder = random.Random(f"fates {seed}"), tmp_path / "output"
    monkeypatch.setattr(Pace, "is_due", lambda *_: fates.random() < 0.6)

    def start(name, dies_after=None):
        # Each start is on a new host.
        shutil.rmtree(folder, ignore_errors=True)
        transformers.set_seed(seed)
        job = dataclasses.replace(Job.drawn(seed), dies_after=dies_after)
        try:
            return framework(job, folder, name, session), job.seen
        except InterruptedError:
            return None, job.seen

    (expected, samples), seen, result = start(None), {}, None
    deaths = random.Random(f"deaths {seed}").choices(range(1, 8), k=4)
    try:
        for dies_after in (*deaths, None):
            if result is None:
                result, trained = start(name, dies_after)
                seen |= trained
    finally:
        (outlive.lightning if framework is with_lightning else outlive.torch).delete(
            name, session=session
        )
    assert seen == samples, Job.drawn(seed)
    torch.testing.assert_close(result, expected, rtol=0, atol=0)
