"""A Lightning Trainer with the plugin ends as if nothing had interrupted it."""

import os
import pickle
import subprocess
import sys
from pathlib import Path

import pytest

import outlive

lightning = pytest.importorskip("lightning")

import torch  # noqa: E402
from lightning.pytorch.callbacks import ModelCheckpoint  # noqa: E402
from loaders import Noisy, noise  # noqa: E402
from optimizers import Mixed  # noqa: E402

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
    def fit(loader, saving=None, *, crash_at=None, order=1, validates=False):
        lightning.seed_everything(1)
        plugin = saving and outlive.lightning.CheckpointIO(name, session=session)
        trainer = lightning.Trainer(
            plugins=plugin,
            callbacks=saving and [ModelCheckpoint(tmp_path, **saving)],
            enable_checkpointing=bool(saving),
            max_epochs=EPOCHS,
            accelerator="cpu",
            logger=False,
            enable_progress_bar=False,
            enable_model_summary=False,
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
    with pytest.warns(UserWarning, match="no batch is skipped"):
        resumed = fit(loader(2), {"every_n_train_steps": 1}, crash_at=5)
    assert [x[0][0] for _, x, _ in resumed.seen] == [2, 3, 4]


def test_each_rank_resumes_its_own_numbers_and_batches(server, name, tmp_path):
    environment = {**os.environ, "OUTLIVE_CONTEXT": str(server.context), "OMP_NUM_THREADS": "1"}
    script = Path(__file__).parent / "run_ranks.py"
    command = [sys.executable, script, "lightning", name, tmp_path]
    subprocess.run(command, env=environment, check=True)
