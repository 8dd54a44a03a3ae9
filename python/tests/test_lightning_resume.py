"""A Lightning Trainer with the plugin ends as if nothing had interrupted it."""

import os
import pickle
import subprocess
import sys
from pathlib import Path

import pytest

import outlive

lightning = pytest.importorskip("lightning")
stateful = pytest.importorskip("torchdata.stateful_dataloader")

import torch  # noqa: E402
from lightning.pytorch.callbacks import ModelCheckpoint  # noqa: E402
from loaders import Noisy, noise  # noqa: E402
from optimizers import Mixed  # noqa: E402
from torch.utils.data import DataLoader  # noqa: E402

import outlive.lightning  # noqa: E402

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

# Five batches are an epoch.
EPOCHS, STEPS = 3, 15


class Module(lightning.LightningModule):
    def __init__(self, crash_at=None, order=1):
        super().__init__()
        self.crash_at, self.order, self.seen = crash_at, order, []
        self.layer = torch.nn.Linear(4, 1).bfloat16()

    def on_train_epoch_start(self):
        noise()

    def training_step(self, batch):
        if self.global_step == self.crash_at:
            raise InterruptedError
        self.seen.append((self.global_step, batch["x"].tolist(), noise()))
        return self.layer(batch["x"].bfloat16()).square().mean()

    def validation_step(self, batch):
        noise()

    def configure_optimizers(self):
        return Mixed(list(self.parameters())[:: self.order], lr=1e-3)


@pytest.fixture
def fit(session, name, tmp_path):
    def fit(loader, saving=None, *, crash_at=None, order=1, validates=False, exact=True, **more):  # noqa: PLR0913
        lightning.seed_everything(1)
        plugin = saving and outlive.lightning.CheckpointIO(name, session=session, exact=exact)
        trainer = lightning.Trainer(
            plugins=plugin,
            callbacks=saving and [ModelCheckpoint(tmp_path, **saving)],
            enable_checkpointing=bool(saving),
            max_epochs=EPOCHS,
            accelerator="cpu",
            logger=False,
            enable_progress_bar=False,
            enable_model_summary=False,
            **more,
        )
        module = Module(crash_at, order)
        validation = torch.utils.data.DataLoader(Noisy(2)) if validates else None
        try:
            trainer.fit(module, loader(), validation, ckpt_path=plugin and plugin.latest())
        except InterruptedError:
            pass
        else:
            assert crash_at is None
        if saving:
            pickle.dumps(trainer.callbacks[0])
        return module

    yield fit
    outlive.lightning.delete(name, session=session)
    for variable in ("PL_GLOBAL_SEED", "PL_SEED_WORKERS"):
        os.environ.pop(variable, None)


def assert_resumes(fit, loader, saving, crashes, **options):
    expected, seen = fit(loader, **options), {}
    for number, crash_at in enumerate((*crashes, None)):
        module = fit(loader, saving, crash_at=crash_at, order=(-1) ** number, **options)
        assert len(module.seen) < STEPS
        seen |= {step[0]: step for step in module.seen}
    assert list(seen.values()) == expected.seen
    torch.testing.assert_close(module.state_dict(), expected.state_dict(), rtol=0, atol=0)


@pytest.mark.parametrize("has_generator", [False, True])
@pytest.mark.parametrize(("workers", "persistent"), [(0, False), (2, False), (2, True)])
def test_a_checkpoint_within_an_epoch_resumes_exactly(fit, workers, persistent, has_generator):
    def loader():
        generator = torch.Generator().manual_seed(2) if has_generator else None
        options = {"num_workers": workers, "persistent_workers": persistent, "generator": generator}
        return torch.utils.data.DataLoader(Noisy(9), 2, shuffle=True, **options)

    assert_resumes(fit, loader, {"every_n_train_steps": 1}, (1, 3, 5, 6, 9, 13))


@pytest.mark.parametrize("validates", [False, True])
@pytest.mark.parametrize("workers", [0, 2])
def test_a_checkpoint_after_an_epoch_resumes_exactly(fit, workers, validates):
    def loader():
        options = {"num_workers": workers, "persistent_workers": bool(workers)}
        return torch.utils.data.DataLoader(Noisy(9), 2, shuffle=True, **options)

    saving = {"save_on_train_epoch_end": not validates}
    assert_resumes(fit, loader, saving, (7, 11), validates=validates)


def test_several_loaders_resume_exactly(fit):
    def loaders():
        return {
            "x": torch.utils.data.DataLoader(torch.rand(9, 4), 2, shuffle=True),
            "short": torch.utils.data.DataLoader(Noisy(4), 2, shuffle=True),
        }

    assert_resumes(fit, loaders, {"every_n_train_steps": 1}, (1, 3, 5, 9))


def test_a_sampler_that_keeps_its_own_place_does_not_skip_twice(fit):
    class Placed(torch.utils.data.Sampler):
        def __init__(self, place):
            self.place = place

        def __len__(self):
            return 5

        def __iter__(self):
            place, self.place = self.place, 0
            yield from range(place, 5)

    def loader(place):
        data = [{"x": torch.full((4,), float(at))} for at in range(5)]
        return lambda: torch.utils.data.DataLoader(data, sampler=Placed(place))

    fit(loader(0), {"every_n_train_steps": 1}, crash_at=2)
    with pytest.raises(outlive.Invalid, match="does not repeat the order"):
        fit(loader(2), {"every_n_train_steps": 1})
    with pytest.warns(UserWarning, match="does not repeat the order"):
        resumed = fit(loader(2), {"every_n_train_steps": 1}, crash_at=5, exact=False)
    assert [x[0][0] for _, x, _ in resumed.seen] == [2, 3, 4]


class Stream(torch.utils.data.IterableDataset):
    def __init__(self, first=0):
        self.first = first

    def __iter__(self):
        return ({"x": torch.full((4,), float(at))} for at in range(self.first, 5))


def test_a_stream_that_keeps_its_own_place_does_not_skip_twice(fit):
    saving = {"every_n_train_steps": 1}
    fit(lambda: DataLoader(Stream()), saving, crash_at=2)
    with pytest.raises(outlive.Invalid, match="does not repeat the order"):
        fit(lambda: DataLoader(Stream(2)), saving)
    resumed = fit(lambda: DataLoader(Stream(2)), saving, crash_at=5, exact=False)
    assert [x[0][0] for _, x, _ in resumed.seen] == [2, 3, 4]


@pytest.mark.parametrize(
    ("first", "second", "says"),
    [
        (lambda: DataLoader(Noisy(9), 2), lambda: DataLoader(Noisy(9), 3), "num_training_batches"),
        (lambda: DataLoader(Noisy(9), 2), lambda: DataLoader(Noisy(9), 8), "num_training_batches"),
        (lambda: DataLoader(Noisy(9), 2, num_workers=2, in_order=False), None, "in_order"),
        (lambda: iter([{"x": torch.ones(1, 4)}] * 9), None, "would begin again"),
        (lambda: stateful.StatefulDataLoader(Stream()), None, "fetched the next batch"),
    ],
)
def test_an_epoch_that_cannot_go_on_as_it_was_is_refused(fit, first, second, says):
    fit(first, {"every_n_train_steps": 1}, crash_at=2)
    with pytest.raises(outlive.Invalid, match=says):
        fit(second or first, {"every_n_train_steps": 1})


def test_a_checkpoint_that_lacks_gradients_is_refused(fit):
    saving = {"save_on_train_epoch_end": False}
    options = {"validates": True, "val_check_interval": 3, "accumulate_grad_batches": 2}
    fit(lambda: DataLoader(Noisy(9), 2), saving, crash_at=2, **options)
    with pytest.raises(outlive.Invalid, match="lacks the gradients"):
        fit(lambda: DataLoader(Noisy(9), 2), saving, **options)


def test_a_checkpoint_that_lacks_part_of_a_monitored_mean_is_refused(fit, monkeypatch):
    monkeypatch.setattr(
        Module, "on_train_batch_end", lambda it, *_: it.log("mean", 1.0, on_epoch=True)
    )
    saving = {"every_n_train_steps": 1, "monitor": "mean_epoch", "save_top_k": -1}
    fit(lambda: DataLoader(Noisy(9), 2), saving, crash_at=7)
    with pytest.raises(outlive.Invalid, match="monitored metric mean_epoch"):
        fit(lambda: DataLoader(Noisy(9), 2), saving)


def test_each_rank_resumes_its_own_numbers_and_batches(server, name, tmp_path):
    environment = {**os.environ, "OUTLIVE_CONTEXT": str(server.context), "OMP_NUM_THREADS": "1"}
    script = Path(__file__).parent / "run_ranks.py"
    command = [sys.executable, script, "lightning", name, tmp_path]
    subprocess.run(command, env=environment, check=True)
