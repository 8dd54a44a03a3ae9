import argparse
import os
import pickle
import shutil
from pathlib import Path

import pytest

import outlive

lightning = pytest.importorskip("lightning")

import torch  # noqa: E402
from lightning.pytorch.callbacks import ModelCheckpoint  # noqa: E402

import outlive.lightning  # noqa: E402
from outlive._checkpoint import _claim  # noqa: E402

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

SCORES = [5.0, 1.0, 4.0, 2.0, 3.0, 0.0]


class Module(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        torch.manual_seed(1)
        self.layer = torch.nn.Linear(4, 1)

    def training_step(self, batch):
        self.log("score", SCORES[self.current_epoch])
        return self.layer(batch).square().mean()

    def configure_optimizers(self):
        optimizer = torch.optim.AdamW(self.parameters())
        return [optimizer], [torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5)]


@pytest.fixture
def make(session, name):
    made = []

    def make(**options):
        made.append(outlive.lightning.CheckpointIO(name, session=session, **options))
        return made[-1]

    yield make
    for checkpoints in made:
        checkpoints.teardown()
    outlive.lightning.delete(name, session=session)
    assert not [region for region in session.regions() if region.name.startswith(name)]


def fit(plugin, folder, epochs, ckpt_path=None, save_last=True):
    best = ModelCheckpoint(folder, "{epoch}", "score", save_top_k=2, save_last=save_last)
    trainer = lightning.Trainer(
        plugins=plugin,
        callbacks=[best],
        max_epochs=epochs,
        accelerator="cpu",
        logger=False,
        enable_progress_bar=False,
        enable_model_summary=False,
    )
    module = Module()
    batches = torch.utils.data.DataLoader(torch.arange(16.0).reshape(4, 4), batch_size=2)
    trainer.fit(module, batches, ckpt_path=ckpt_path)
    return module.state_dict()


def names(paths):
    return sorted(Path(path).name for path in paths)


@pytest.mark.parametrize("save_last", [True, "link"])
def test_top_k_last_and_resuming_are_as_with_files(make, session, name, tmp_path, save_last):
    ours, theirs = tmp_path / "ours", tmp_path / "theirs"
    for epochs, start in ((4, None), (6, "last")):
        checkpoints = make()
        weights = fit(checkpoints, ours, epochs, start, save_last)
        expected = fit(None, theirs, epochs, start, save_last)
        torch.testing.assert_close(weights, expected, rtol=0, atol=0)
        assert names(ours.iterdir()) == names(theirs.iterdir())
    stored = [path for path in ours.iterdir() if not path.is_symlink()]
    assert names(checkpoints.paths()) == names(stored)
    assert len([at for at in session.regions() if at.name.startswith(name)]) == len(stored) + 1
    for file in theirs.iterdir():
        found, wanted = checkpoints.load_checkpoint(ours / file.name), torch.load(file)
        assert found["loops"] == wanted["loops"]
        torch.testing.assert_close(found["state_dict"], wanted["state_dict"], rtol=0, atol=0)


def test_a_host_without_the_markers_resumes_and_does_not_begin_anew(make, tmp_path, monkeypatch):
    assert make().latest() is None
    fit(make(), tmp_path / "run", 2)
    shutil.rmtree(tmp_path / "run")
    monkeypatch.setattr(_claim, "_this_process", lambda _: "checkpoints of another host")
    monkeypatch.setattr(_claim, "_known", {})
    checkpoints = make()
    shutil.rmtree(tmp_path / "run")
    with pytest.raises(outlive.Exists, match="latest"):
        fit(checkpoints, tmp_path / "run", 6, "last")
    checkpoints = make()
    weights = fit(checkpoints, tmp_path / "run", 6, checkpoints.latest())
    torch.testing.assert_close(weights, fit(None, tmp_path / "files", 6), rtol=0, atol=0)


def test_any_object_and_ordinary_files(make, tmp_path):
    checkpoints, path = make(), tmp_path / "a.ckpt"
    torch.save({"from": "a file"}, path)
    assert checkpoints.load_checkpoint(path) == {"from": "a file"}
    saved = {"options": argparse.Namespace(rate=1), "kind": torch.nn.ReLU, "x": torch.ones(1)}
    pickle.loads(pickle.dumps(checkpoints)).save_checkpoint(saved, path)
    assert checkpoints.load_checkpoint(path, weights_only=False) == saved
    checkpoints.save_checkpoint({"x": torch.ones(1)}, path)
    assert checkpoints.load_checkpoint(path, map_location="meta")["x"].is_meta
    checkpoints.remove_checkpoint(path)
    with pytest.raises(FileNotFoundError):
        checkpoints.load_checkpoint(path)


def test_a_copied_marker_never_gives_a_later_state(make, tmp_path):
    checkpoints, last, copy = make(), tmp_path / "last.ckpt", tmp_path / "copy.ckpt"
    checkpoints.save_checkpoint({"step": 1}, last)
    shutil.copy(last, copy)
    checkpoints.save_checkpoint({"step": 2}, last)
    assert checkpoints.load_checkpoint(copy) == {"step": 1}
    checkpoints.save_checkpoint({"step": 3}, last)
    with pytest.raises(FileNotFoundError):
        checkpoints.load_checkpoint(copy)


def test_a_job_that_hung_while_it_removed_spares_its_successors_checkpoints(
    make, tmp_path, monkeypatch
):
    old, new = make(), None
    old.save_checkpoint({"step": 1}, tmp_path / "1.ckpt")

    def hang(*_, **__):
        nonlocal new
        new = make()
        new.save_checkpoint({"step": 2}, tmp_path / "2.ckpt")

    with monkeypatch.context() as patched:
        patched.setattr(Path, "unlink", hang)
        old.remove_checkpoint(tmp_path / "1.ckpt")
    assert new.load_checkpoint(new.latest()) == {"step": 2}


def test_loading_stops_nobody_and_an_earlier_job_changes_nothing(make, tmp_path):
    old, path = make(), tmp_path / "last.ckpt"
    old.save_checkpoint({"step": 1}, path)
    new = make()
    assert new.load_checkpoint(path) == {"step": 1}
    old.save_checkpoint({"step": 2}, path)
    new.save_checkpoint({"step": 3}, path)
    with pytest.raises(outlive.Fenced):
        old.save_checkpoint({"step": 4}, path)
    with pytest.raises(outlive.Fenced):
        old.remove_checkpoint(path)
    assert new.load_checkpoint(path) == {"step": 3}


def test_last_is_found_on_a_host_without_the_markers(make, tmp_path):
    fit(make(), tmp_path / "run", 1)
    # Begins anew, with `last-v1.ckpt`.
    fit(make(), tmp_path / "run", 3)
    shutil.rmtree(tmp_path / "run")
    checkpoints = make()
    assert names((tmp_path / "run").iterdir()) == names(checkpoints.paths())
    times = [Path(path).stat().st_mtime for path in checkpoints.paths()]
    assert times == sorted(set(times))
    fit(checkpoints, tmp_path / "run", 4, "last")
    assert Path(checkpoints.latest()).name == "last-v1.ckpt"
    assert checkpoints.load_checkpoint(checkpoints.latest())["global_step"] == 8


def test_a_job_that_begins_anew_replaces_nothing_of_another_host(make, tmp_path):
    last = tmp_path / "last.ckpt"
    make().save_checkpoint({"step": 8}, last)
    last.unlink()
    for _ in range(2):
        checkpoints = make()
        checkpoints.save_checkpoint({"step": 1}, tmp_path / "1.ckpt")
        with pytest.raises(outlive.Exists, match="latest"):
            checkpoints.save_checkpoint({"step": 1}, last)
    assert checkpoints.load_checkpoint(last) == {"step": 8}
    checkpoints.save_checkpoint({"step": 9}, last)


def test_an_ordinary_file_does_not_hide_a_checkpoint(make, tmp_path):
    checkpoints, last, link = make(), tmp_path / "last.ckpt", tmp_path / "link.ckpt"
    checkpoints.save_checkpoint({"step": 500}, last)
    link.symlink_to(last)
    torch.save({"step": 10}, last)
    os.utime(last, (0, 0))
    for path in (last, link):
        with pytest.warns(UserWarning, match="older file"):
            assert make().load_checkpoint(path) == {"step": 500}
    os.utime(last, (1 << 32, 1 << 32))
    with pytest.raises(outlive.Exists, match="move the file"):
        make().load_checkpoint(last)
    assert torch.load(last) == {"step": 10}
