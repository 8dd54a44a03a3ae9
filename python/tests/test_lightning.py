import argparse
import itertools
import os
import pickle
import runpy
import shutil
import signal
import sys
from pathlib import Path

import pytest

import outlive

lightning = pytest.importorskip("lightning")

import torch  # noqa: E402
from lightning.pytorch.callbacks import ModelCheckpoint  # noqa: E402
from lightning.pytorch.tuner import Tuner  # noqa: E402

import outlive.lightning  # noqa: E402
from outlive import _room, _versions  # noqa: E402
from outlive._checkpoint import _claim, _shelf  # noqa: E402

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
    # Such a version saves `last.ckpt` before it links it. That region stays until the next removal.
    replaced = save_last == "link" and _versions.is_before(lightning, "2.6")
    regions = [at for at in session.regions() if at.name.startswith(name)]
    assert len(regions) == len(stored) + 1 + replaced
    for file in theirs.iterdir():
        found, wanted = checkpoints.load_checkpoint(ours / file.name), torch.load(file)
        assert found["loops"] == wanted["loops"]
        torch.testing.assert_close(found["state_dict"], wanted["state_dict"], rtol=0, atol=0)


def test_a_host_without_the_files_resumes_and_does_not_start_over(make, tmp_path, monkeypatch):
    assert make().latest() is None
    fit(make(), tmp_path / "run", 2)
    shutil.rmtree(tmp_path / "run")
    monkeypatch.setattr(_claim, "_this_process", lambda _: "checkpoints of another host")
    monkeypatch.setattr(_claim, "_known", {})
    checkpoints = make()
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


@pytest.mark.parametrize("keep", [shutil.copy, os.rename, os.link])
def test_a_copied_or_renamed_file_keeps_its_state(make, tmp_path, keep):
    last, kept = tmp_path / "last.ckpt", tmp_path / "kept.ckpt"
    make().save_checkpoint({"step": 1}, last)
    keep(last, kept)
    checkpoints = make()
    checkpoints.load_checkpoint(kept)
    for step in (2, 3, 4):
        checkpoints.save_checkpoint({"step": step}, last)
    assert checkpoints.load_checkpoint(kept) == torch.load(kept) == {"step": 1}


def test_load_from_checkpoint_opens_a_restored_file(make, tmp_path):
    weights = fit(make(), tmp_path / "run", 2)
    shutil.rmtree(tmp_path / "run")
    found = Module.load_from_checkpoint(make().latest()).state_dict()
    torch.testing.assert_close(found, weights, rtol=0, atol=0)


@pytest.mark.parametrize("later", ["2.ckpt", "1.ckpt"])
def test_a_job_that_hung_while_it_removed_spares_its_successors_checkpoints(
    make, tmp_path, monkeypatch, later
):
    old, new = make(), None
    old.save_checkpoint({"step": 1}, tmp_path / "1.ckpt")

    def hang(*_, **__):
        nonlocal new
        new = make()
        new.save_checkpoint({"step": 2}, tmp_path / later)

    with monkeypatch.context() as patched:
        patched.setattr(Path, "unlink", hang)
        old.remove_checkpoint(tmp_path / "1.ckpt")
    (tmp_path / later).unlink()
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


def test_last_is_found_among_restored_files(make, tmp_path):
    fit(make(), tmp_path / "run", 1)
    # Starts over, with `last-v1.ckpt`.
    fit(make(), tmp_path / "run", 3)
    shutil.rmtree(tmp_path / "run")
    checkpoints = make()
    checkpoints.latest()
    assert names((tmp_path / "run").iterdir()) == names(checkpoints.paths())
    times = [Path(path).stat().st_mtime for path in checkpoints.paths()]
    assert times == sorted(set(times))
    fit(checkpoints, tmp_path / "run", 4, "last")
    assert Path(checkpoints.latest()).name == "last-v1.ckpt"
    assert checkpoints.load_checkpoint(checkpoints.latest())["global_step"] == 8


def test_a_job_that_starts_over_neither_replaces_nor_hides_what_this_host_lacks(make, tmp_path):
    last = tmp_path / "last.ckpt"
    make().save_checkpoint({"step": 8}, last)
    last.unlink()
    for path in (tmp_path / "1.ckpt", last):
        checkpoints = make()
        with pytest.raises(outlive.Exists, match="latest"):
            checkpoints.save_checkpoint({"step": 1}, path)
    assert not list(tmp_path.iterdir())
    assert checkpoints.load_checkpoint(last) == {"step": 8}
    checkpoints.save_checkpoint({"step": 9}, last)


@pytest.mark.parametrize("time", [0, 1 << 32])
def test_another_file_loads_as_itself_and_latest_sets_it_aside(make, tmp_path, time):
    """A host that the job has left and returns to has such a file."""
    last, link = tmp_path / "last.ckpt", tmp_path / "link.ckpt"
    make().save_checkpoint({"step": 500}, last)
    link.symlink_to(last)
    torch.save({"step": 10}, last)
    os.utime(last, (time, time))
    for path in (last, link):
        checkpoints = make()
        with pytest.warns(UserWarning, match="another checkpoint at that path"):
            assert checkpoints.load_checkpoint(path) == {"step": 10}
        with pytest.raises(outlive.Exists, match="take_over"):
            checkpoints.save_checkpoint({"step": 11}, last)
    with pytest.warns(UserWarning, match="not the last save"):
        assert torch.load(checkpoints.latest()) == {"step": 500}
    assert [torch.load(at) for at in tmp_path.glob("replaced-*/last.ckpt")] == [{"step": 10}]
    checkpoints.save_checkpoint({"step": 501}, last)
    assert checkpoints.load_checkpoint(link) == {"step": 501}


def test_a_host_that_cannot_write_the_files_loads_the_save_or_nothing(make, tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError

    checkpoints, last = make(), tmp_path / "last.ckpt"
    checkpoints.save_checkpoint({"step": 2}, last)
    torch.save({"step": 1}, last)
    monkeypatch.setattr(Path, "write_bytes", refuse)
    with pytest.raises(PermissionError, match="move it away"):
        checkpoints.latest()
    last.unlink()
    checkpoints = make()
    with pytest.warns(UserWarning, match="cannot be restored"):
        assert checkpoints.load_checkpoint(checkpoints.latest()) == {"step": 2}
    monkeypatch.undo()
    checkpoints.save_checkpoint({"step": 3}, tmp_path / "elsewhere.ckpt")


def test_the_times_of_existing_files_stay(make, tmp_path):
    checkpoints, paths = make(), [tmp_path / "last.ckpt", tmp_path / "last-v1.ckpt"]
    for path in paths:
        checkpoints.save_checkpoint({}, path)
    os.utime(paths[0], (1 << 32, 1 << 32))
    make().latest()
    assert paths[0].stat().st_mtime == 1 << 32


@pytest.mark.parametrize("is_full", [False, True])
def test_a_path_keeps_its_checkpoint_through_any_kills(make, tmp_path, monkeypatch, is_full):
    def die(*_, **__):
        raise InterruptedError

    def refuse(*_, **__):
        raise outlive.Full

    def tear(session, region, parts, **options):
        class Torn:
            def __getattr__(self, name):
                return getattr(region, name)

            def save(self, *parts, **options):
                return region.save(*parts, **options, unchanged=lambda: False)

        is_checkpoint = "+file-" in region.name
        return save(session, Torn() if is_checkpoint else region, parts, **options)

    save = _shelf.save
    if is_full:
        monkeypatch.setattr(_room, "reshape", refuse)
    points = {
        "snapshot": (_shelf, "save", tear),
        "list": (outlive.lightning.CheckpointIO, "_commit", die),
        "file": (Path, "replace", die),
    }
    checkpoints, steps = make(), itertools.count()
    histories = [*itertools.product(points, repeat=2), ("file", "list", "snapshot")]
    for number, kills in enumerate(histories):
        path, first = tmp_path / f"{number}.ckpt", next(steps)
        checkpoints.save_checkpoint({"step": first}, path)
        listed = latest = first
        for point in kills:
            step = next(steps)
            with monkeypatch.context() as patched:
                patched.setattr(*points[point])
                with pytest.raises((InterruptedError, outlive.Changed)):
                    checkpoints.save_checkpoint({"step": step}, path)
            listed = step if point == "file" else listed
            assert checkpoints.load_checkpoint(path) == {"step": latest}
            latest = checkpoints.load_checkpoint(checkpoints.latest())["step"]
            assert latest >= listed if is_full else latest == listed
        checkpoints.save_checkpoint({"step": -1}, path)
        assert checkpoints.load_checkpoint(path) == {"step": -1}
        checkpoints.remove_checkpoint(path)
        assert is_full or not list(tmp_path.glob("replaced-*"))
    assert list(tmp_path.iterdir()) == list(tmp_path.glob("replaced-*"))


def test_the_latest_is_one_from_which_a_job_can_resume(make, tmp_path):
    checkpoints, weights = make(), {"pytorch-lightning_version": "2", "state_dict": {}}
    checkpoints.save_checkpoint(weights, tmp_path / "weights.ckpt")
    with pytest.warns(UserWarning, match="only weights"):
        assert checkpoints.latest() is None
    checkpoints.save_checkpoint({**weights, "optimizer_states": []}, tmp_path / "last.ckpt")
    checkpoints.save_checkpoint(weights, tmp_path / "weights.ckpt")
    assert checkpoints.latest() == str(tmp_path / "last.ckpt")


def test_a_job_that_dies_in_the_tuner_leaves_the_last_save_to_its_successor(make, tmp_path):
    class Dies(Module):
        lr = 0.1

        def training_step(self, batch):
            raise InterruptedError

    first = make()
    fit(first, tmp_path, 2)
    paths, latest = first.paths(), first.latest()
    second = make()
    # A killed process cleans nothing up.
    second.remove_checkpoint = lambda _: None
    trainer = lightning.Trainer(
        plugins=second, default_root_dir=tmp_path, accelerator="cpu", logger=False
    )
    with pytest.raises(InterruptedError):
        Tuner(trainer).lr_find(Dies(), torch.utils.data.DataLoader(torch.ones(4, 4)))
    assert (make().paths(), make().latest()) == (paths, latest)


def test_removing_what_was_never_saved_does_not_take_the_name(make, session, name, tmp_path):
    checkpoints = make()
    fit(checkpoints, tmp_path, 1)
    # As `OnExceptionCheckpoint` does after the plugin's `teardown`.
    checkpoints.remove_checkpoint(tmp_path / "on_exception.ckpt")
    assert not session.describe(name).owner_alive


def test_a_tilde_is_the_home_folder(make, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    checkpoints = make()
    torch.save({"step": 1}, "m.ckpt")
    assert checkpoints.load_checkpoint("~/m.ckpt") == {"step": 1}
    checkpoints.save_checkpoint({"step": 2}, "~/m.ckpt")
    assert checkpoints.load_checkpoint("m.ckpt") == {"step": 2}


def test_a_trainer_that_has_not_trained_itself_saves_no_latest(make, tmp_path):
    checkpoints = make()
    fit(checkpoints, tmp_path, 1)
    latest = checkpoints.latest()
    parent = lightning.Trainer(plugins=checkpoints, accelerator="cpu", logger=False)
    parent.strategy.connect(Module())
    parent.save_checkpoint(tmp_path / "final.ckpt")
    assert checkpoints.latest() == latest


def test_a_folder_is_removed_but_not_through_a_link(make, tmp_path):
    checkpoints, folder, link = make(), tmp_path / "a.ckpt", tmp_path / "last.ckpt"
    (folder / "shard").mkdir(parents=True)
    checkpoints.save_checkpoint({}, folder / "within.ckpt")
    link.symlink_to(folder)
    checkpoints.remove_checkpoint(link)
    assert (folder / "shard").exists()
    checkpoints.remove_checkpoint(folder)
    assert not checkpoints.paths()
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("of", ["", "+file-0123456789abcdef"])
def test_delete_takes_what_a_killed_reshape_left(session, of):
    with session.open(f"killed{of}+resized", size="4MiB") as copy:
        copy.save(b"unfinished")
    outlive.lightning.delete("killed", session=session)
    assert not [at for at in session.regions() if at.name.startswith("killed+")]


@pytest.mark.parametrize("has_optimizer", [True, False])
def test_an_export_of_fabric_is_not_the_latest(make, tmp_path, has_optimizer):
    checkpoints, model = make(), torch.nn.Linear(2, 1)
    fabric = lightning.Fabric(accelerator="cpu", plugins=[checkpoints])
    export = {"model": model, "width": 2} if has_optimizer else {"model": model}
    progress = torch.optim.Adam(model.parameters()) if has_optimizer else 300
    for file in ("earlier", "full"):
        fabric.save(tmp_path / file, {**export, "progress": progress})
    fabric.save(tmp_path / "export", export)
    with pytest.warns(UserWarning, match="export lacks an optimizer"):
        assert checkpoints.latest() == str(tmp_path / "full")


def test_a_save_makes_its_folder_first(make, tmp_path, monkeypatch):
    save, had_folder = _shelf.save, []

    def watching(*arguments, **options):
        had_folder.append((tmp_path / "new").is_dir())
        return save(*arguments, **options)

    checkpoints = make()
    monkeypatch.setattr(_shelf, "save", watching)
    checkpoints.save_checkpoint({"step": 1}, tmp_path / "new/a.ckpt")
    assert had_folder[0]


def test_the_asynchronous_wrapper_is_refused_before_it_changes_anything(make, tmp_path):
    checkpoints, path = make(), tmp_path / "a.ckpt"
    checkpoints.save_checkpoint({"step": 1}, path)
    wrapper = lightning.pytorch.plugins.AsyncCheckpointIO(checkpoints)
    for call in (
        lambda: lightning.Trainer(plugins=[wrapper], accelerator="cpu", logger=False),
        checkpoints.latest,
        lambda: wrapper.remove_checkpoint(path),
        lambda: (wrapper.save_checkpoint({"step": 2}, path), wrapper.teardown()),
    ):
        with pytest.raises(outlive.Invalid, match="AsyncCheckpointIO"):
            call()
    assert checkpoints.load_checkpoint(path) == {"step": 1}


@pytest.mark.skipif(_versions.is_before(lightning, "2.3"), reason="it lacks this strategy")
def test_a_strategy_that_bypasses_the_plugin_is_refused(session, name):
    io = outlive.lightning.CheckpointIO(name, session=session)
    strategy = lightning.pytorch.strategies.ModelParallelStrategy()
    assert io.latest() is None
    lightning.Trainer(accelerator="cpu", strategy=strategy, plugins=[io], logger=False)
    with pytest.raises(outlive.Invalid, match="ModelParallelStrategy bypasses"):
        io.latest()
    with pytest.warns(UserWarning, match="cannot be resumed"):
        io.teardown()


def test_a_rank_that_starts_at_the_same_time_is_no_successor(session, name):
    first, second = (
        _claim.Claim(
            session,
            name,
            lambda *_: None,
            copies=0,
            take_over=False,
            job=f"{_shelf.OWNER}rank {rank} #0",
        )
        for rank in (0, 1)
    )
    second.reserve()
    first.reserve()
    first.own()
    assert session.describe(name).owner == first.job
    first.release()
    second.release()


def test_a_save_from_a_signal_handler_is_kept(session, name, tmp_path, monkeypatch):
    io = outlive.lightning.CheckpointIO(name, session=session)
    paths = [str(tmp_path / "regular.ckpt"), str(tmp_path / "hpc.ckpt")]

    def commit(labels):
        monkeypatch.undo()
        signal.raise_signal(signal.SIGUSR1)
        io._commit(labels)  # noqa: SLF001

    monkeypatch.setattr(io, "_commit", commit)
    before = signal.signal(signal.SIGUSR1, lambda *_: io.save_checkpoint({"x": 2}, paths[1]))
    try:
        io.save_checkpoint({"x": 1}, paths[0])
    finally:
        signal.signal(signal.SIGUSR1, before)
        io.teardown()
    assert io.paths() == paths


def test_a_plugin_that_has_not_saved_does_not_prevent_a_delete(make, session, name, tmp_path):
    first = make()
    first.save_checkpoint({"step": 8}, tmp_path / "8.ckpt")
    with pytest.raises(outlive.Owned):
        outlive.lightning.delete(name, session=session)
    first.teardown()
    second = make()
    outlive.lightning.delete(name, session=session)
    second.save_checkpoint({"step": 1}, tmp_path / "1.ckpt")
    assert names(second.paths()) == ["1.ckpt"]


def test_the_trainer_of_pytorch_lightning_takes_the_plugin(make):
    twin = pytest.importorskip("pytorch_lightning")
    checkpoints = make()
    trainer = twin.Trainer(plugins=[checkpoints], accelerator="cpu", logger=False)
    assert trainer.strategy.checkpoint_io is checkpoints


def test_pytorch_lightning_is_enough(monkeypatch):
    twin = pytest.importorskip("pytorch_lightning")
    for module in ("lightning", "lightning.pytorch"):
        monkeypatch.setitem(sys.modules, module, None)
    plugin = runpy.run_path(outlive.lightning.__file__)["CheckpointIO"]
    assert twin.plugins.CheckpointIO in plugin.__mro__


def test_an_old_lightning_is_refused(make, monkeypatch):
    monkeypatch.setattr(lightning.pytorch, "__version__", "1.9.5")
    with pytest.raises(outlive.Invalid, match=r"lightning 2\.0 or newer, and 1\.9\.5 is"):
        make()


@pytest.mark.parametrize("file", ["", "x" * 300], ids=["folder", "long"])
def test_a_path_that_can_have_no_file_is_not_listed(make, tmp_path, file):
    checkpoints = make()
    with pytest.raises(OSError, match=r"path of a file|too long"):
        checkpoints.save_checkpoint({}, tmp_path / file)
    assert checkpoints.latest() is None


def test_going_back_on_another_host_replaces_no_later_checkpoint(make, tmp_path):
    first, paths = make(), [tmp_path / f"{step}.ckpt" for step in range(3)]
    for step, path in enumerate(paths):
        first.save_checkpoint({"step": step}, path)
        path.unlink()
    second = make()
    second.load_checkpoint(paths[1])
    assert [torch.load(path)["step"] for path in paths] == [0, 1, 2]
    for path in paths[::2]:
        path.unlink()
        with pytest.raises(outlive.Exists, match="latest"):
            second.save_checkpoint({}, path)


def test_a_returning_host_does_not_take_the_run_back_to_its_own_newest_file(make, tmp_path):
    first, (old, new) = make(), (tmp_path / "1.ckpt", tmp_path / "9.ckpt")
    first.save_checkpoint({"step": 1}, old)
    first.save_checkpoint({"step": 9}, new)
    new.unlink()
    second = make()
    with pytest.warns(UserWarning, match="has gone on"):
        second.load_checkpoint(old)
    with pytest.raises(outlive.Exists, match="latest"):
        second.save_checkpoint({"step": 2}, tmp_path / "2.ckpt")
    assert second.latest() == str(new)
    second.save_checkpoint({"step": 2}, tmp_path / "2.ckpt")


def test_a_link_that_the_run_has_left_behind_is_named(make, tmp_path):
    checkpoints, link = make(), tmp_path / "last.ckpt"
    for step in (1, 2):
        checkpoints.save_checkpoint({"step": step}, tmp_path / f"{step}.ckpt")
    link.symlink_to("1.ckpt")
    with pytest.warns(UserWarning, match="does not lead to the last save"):
        assert checkpoints.load_checkpoint(link) == {"step": 1}


def test_a_save_gives_way_only_to_a_link_to_a_later_one(make, session, name, tmp_path):
    checkpoints = make()
    earlier, last, later = paths = [tmp_path / f"{it}.ckpt" for it in ("1", "last", "3")]
    for step, path in enumerate(paths, 1):
        checkpoints.save_checkpoint({"step": step}, path)
    for target, step in ((earlier, 2), (later, 3)):
        last.unlink()
        last.symlink_to(target.name)
        assert checkpoints.latest() == str(later)
        assert checkpoints.load_checkpoint(last) == {"step": step}
    checkpoints.remove_checkpoint(earlier)
    last.unlink()
    assert checkpoints.paths() == [str(later)]
    assert len([at for at in session.regions() if at.name.startswith(name)]) == 2


def test_a_process_that_only_removes_stops_no_job(make, tmp_path, become):
    job, path = make(), tmp_path / "1.ckpt"
    job.save_checkpoint({}, path)
    become("another process")
    with pytest.raises(outlive.Owned):
        make().remove_checkpoint(path)
    job.save_checkpoint({}, path)


@pytest.mark.parametrize("is_new", [False, True])
def test_a_process_that_resumes_again_is_a_later_job(make, tmp_path, become, is_new):
    become("notebook")
    notebook, path = make(), tmp_path / "last.ckpt"
    notebook.save_checkpoint({"step": 1}, path)
    notebook.teardown()
    become("hung")
    hung = make()
    hung.load_checkpoint(hung.latest())
    become("notebook")
    notebook = make() if is_new else notebook
    notebook.load_checkpoint(notebook.latest())
    notebook.save_checkpoint({"step": 6}, path)
    notebook.teardown()
    become("hung")
    with pytest.raises(outlive.Fenced):
        hung.save_checkpoint({"step": 2}, path)
    assert torch.load(path) == {"step": 6}


def test_a_job_that_has_resumed_outlasts_its_predecessors_next_save(make, tmp_path):
    old, path = make(), tmp_path / "last.ckpt"
    old.save_checkpoint({"step": 1}, path)
    new = make()
    new.load_checkpoint(new.latest())
    old.save_checkpoint({"step": 2}, path)
    path.unlink()
    with pytest.warns(UserWarning, match="replaces"):
        new.save_checkpoint({"step": 3}, path)
    with pytest.raises(outlive.Fenced):
        old.save_checkpoint({}, path)


def test_ranks_do_not_resume_from_different_saves(make, tmp_path, monkeypatch):
    monkeypatch.setattr(torch.distributed, "is_initialized", lambda: True)
    monkeypatch.setattr(torch.distributed, "get_world_size", lambda: 2)
    old, rank = make(), make()
    old.save_checkpoint({"step": 1}, tmp_path / "1.ckpt")
    path = rank.latest()
    old.save_checkpoint({"step": 2}, tmp_path / "2.ckpt")
    with pytest.raises(outlive.NotFound, match="ranks may differ"):
        rank.load_checkpoint(path)
    assert rank.load_checkpoint(rank.latest()) == {"step": 2}


def test_a_rank_that_found_nothing_does_not_save_if_another_may_have_resumed(
    make, tmp_path, monkeypatch
):
    monkeypatch.setattr(torch.distributed, "is_initialized", lambda: True)
    monkeypatch.setattr(torch.distributed, "get_world_size", lambda: 2)
    old, rank = make(), make()
    assert rank.latest() is None
    old.save_checkpoint({}, tmp_path / "1.ckpt")
    with pytest.raises(outlive.NotFound, match="ranks may differ"):
        rank.save_checkpoint({}, tmp_path / "1.ckpt")
