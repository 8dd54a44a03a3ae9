"""A Trainer on another host has its best model, and the files that were added to checkpoints."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
import transformers

import outlive
import outlive.torch
import outlive.transformers

from .support import STEPS, Crash, assert_same

EVERY_SECOND = {"save_strategy": "steps", "save_steps": 2}


@pytest.fixture
def best_at(make):
    def best_at(step, *callbacks, **options):
        options = {**EVERY_SECOND, "metric_for_best_model": "near", **options}
        trainer = make(*callbacks, load_best_model_at_end=True, **options)
        evaluate = trainer.evaluation_loop

        def near(*arguments, **options):
            output = evaluate(*arguments, **options)
            output.metrics["eval_near"] = -abs(trainer.state.global_step - step)
            return output

        trainer.evaluation_loop = near
        return trainer

    return best_at


@pytest.mark.parametrize("every", [1, 3])
def test_the_best_model_follows_the_run_to_other_hosts(  # noqa: PLR0913, PLR0917
    best_at, train, session, name, tmp_path, every
):
    expected = best_at(4)
    expected.train()
    for crash in (4, 5, 7):
        shutil.rmtree(tmp_path / "output")
        with pytest.raises(InterruptedError):
            train(best_at(4, Crash(crash), save_total_limit=1), every=every)
    # The second job finds the run finished.
    for host in ("third", "fourth"):
        trainer = best_at(4, save_total_limit=1)
        trainer.args.output_dir = str(tmp_path / host)
        assert_same(train(trainer, every=every), expected)
        assert trainer.state.best_model_checkpoint == str(tmp_path / host / "checkpoint-4")
    outlive.torch.delete(name, session=session)
    assert not [region for region in session.regions() if region.name.startswith(name)]


def test_half_a_best_checkpoint_is_written_again(best_at, train, tmp_path):
    expected = train(best_at(2))
    (tmp_path / "output/checkpoint-2/model.safetensors").write_bytes(b"half")
    assert_same(train(best_at(2)), expected)


def test_a_job_does_not_end_well_without_its_best_model(best_at, train, session, name, tmp_path):
    expected = best_at(2)
    expected.train()
    with pytest.raises(InterruptedError):
        train(best_at(2, Crash(4)))
    session.delete(f"{name}+trainer-best")
    (tmp_path / "output").rename(tmp_path / "other-host")
    with (
        pytest.warns(UserWarning, match="checkpoint-2, which this host lacks"),
        pytest.raises(outlive.NotFound, match="ended with its last weights"),
    ):
        train(best_at(2))
    (tmp_path / "other-host/checkpoint-2").rename(tmp_path / "output/checkpoint-2")
    assert_same(train(best_at(2)), expected)


class Counts(transformers.TrainerCallback):
    """Keeps its state in a file of each checkpoint."""

    steps = 0

    def on_step_end(self, *_, **__):
        self.steps += 1

    def on_save(self, args, state, control, **_):
        folder = Path(args.output_dir, f"checkpoint-{state.global_step}", "average")
        folder.mkdir(exist_ok=True)
        (folder / "model.safetensors").write_text(str(self.steps))


def test_a_job_resumes_from_the_last_step_that_has_the_added_files(make, session, name, tmp_path):
    def job(*callbacks):
        counts = Counts()
        trainer = make(counts, *callbacks, **EVERY_SECOND)
        if folder := outlive.transformers.resume(trainer, name, session=session, every=3):
            counts.steps = int(Path(folder, "average/model.safetensors").read_text())
        trainer.train(folder)
        assert counts.steps == STEPS
        return trainer

    expected = make()
    expected.train()
    for crash, kept in ((2, []), (4, [2]), (8, [2, 4, 6])):
        with pytest.warns(UserWarning, match="Counts.on_save"), pytest.raises(InterruptedError):
            job(Crash(crash))
        assert outlive.torch.steps(name, session=session) == kept
        shutil.rmtree(tmp_path / "output")
    assert_same(job(), expected)
    outlive.transformers.export(name, tmp_path / "export", session=session)
    assert (tmp_path / "export/average/model.safetensors").read_text() == str(STEPS)


@pytest.mark.parametrize("file", ["config.json", "schedule.py", "README.md"])
def test_a_callbacks_file_may_have_any_name(make, train, session, name, tmp_path, file):  # noqa: PLR0913, PLR0917
    class Notes(transformers.TrainerCallback):
        def on_save(self, args, state, control, **_):
            Path(args.output_dir, f"checkpoint-{state.global_step}", file).write_text('{"own": 1}')

    with pytest.warns(UserWarning, match="Notes.on_save"), pytest.raises(InterruptedError):
        train(make(Notes(), Crash(4), **EVERY_SECOND))
    shutil.rmtree(tmp_path / "output")
    trainer = make(Notes(), **EVERY_SECOND)
    folder = outlive.transformers.resume(trainer, name, session=session, every=1)
    assert Path(folder, file).read_text() == '{"own": 1}'
    trainer.train(folder)


def test_a_subclass_finds_the_file_that_it_has_added(make, train):
    class Adding(transformers.Trainer):
        def _save_optimizer_and_scheduler(self, folder):
            super()._save_optimizer_and_scheduler(folder)
            Path(folder, "step").write_text(str(self.state.global_step))

        def _load_optimizer_and_scheduler(self, folder):
            super()._load_optimizer_and_scheduler(folder)
            if folder:
                found.append(Path(folder, "step").read_text())

    def adding(*callbacks):
        trainer = make(*callbacks, **EVERY_SECOND)
        trainer.__class__ = Adding
        return trainer

    found = []
    with pytest.raises(InterruptedError):
        train(adding(Crash(6)))
    train(adding())
    assert found == ["4"]


@pytest.mark.parametrize(("keep_files", "kept"), [(True, [2, 3]), (False, [1, 2, 3])])
def test_code_that_adds_nothing_costs_only_the_first_steps(  # noqa: PLR0913, PLR0917
    make, train, session, name, keep_files, kept
):
    class Watches(transformers.TrainerCallback):
        def on_save(self, *_, **__): ...

    class Tokenizer:
        def save_pretrained(self, folder):
            Path(folder, "vocabulary").touch()

    trainer = make(Watches(), Crash(4), **EVERY_SECOND)
    trainer.processing_class = Tokenizer()
    with pytest.raises(InterruptedError):
        train(trainer, keep=STEPS, keep_files=keep_files)
    assert outlive.torch.steps(name, session=session) == kept


def test_a_longer_plan_does_not_go_on_with_the_files_of_an_earlier_step(make, train):
    class SkipsLast(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, **_):
            control.should_save &= state.global_step != 3

    for _ in range(2):
        assert (
            train(make(Counts(), SkipsLast(), max_steps=3, **EVERY_SECOND)).state.global_step == 3
        )
    with pytest.raises(outlive.Invalid, match="of an earlier step"):
        train(make(Counts(), **EVERY_SECOND))
    assert train(make(Counts(), **EVERY_SECOND), step=2).state.global_step == STEPS


def test_ranks_agree_on_the_added_files_and_all_get_the_best_model(server, name, tmp_path):
    environment = {**os.environ, "OUTLIVE_CONTEXT": str(server.context), "OMP_NUM_THREADS": "1"}
    command = [sys.executable, Path(__file__).parents[1] / "run_ranks.py", "trainer_files"]
    subprocess.run([*command, name, tmp_path], env=environment, check=True)


def test_a_killed_job_leaves_no_weights_and_the_next_removes_the_rest(  # noqa: PLR0913, PLR0917
    make,
    train,
    session,
    name,
    tmp_path,
    monkeypatch,
):
    with pytest.raises(InterruptedError):
        train(make(Crash(3)))
    (tmp_path / "temporary").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "temporary"))
    # This job stays in its start, as a killed one does.
    killed = make()
    left = Path(outlive.transformers.resume(killed, name, session=session))
    assert not os.listdir(tmp_path / "temporary")  # noqa: PTH208
    assert {it.name for it in left.iterdir() if not it.is_symlink()} == {
        "rng_state.pth",
        "trainer_state.json",
    }
    train(make())
    assert not list((tmp_path / "output").iterdir())
