"""A Trainer ends as if nothing had interrupted it."""

import json
from pathlib import Path

import pytest
import torch
import transformers
from optimizers import Mixed

import outlive
import outlive.torch
import outlive.transformers
from outlive._run._history import History
from outlive._run._pace import Pace

from .support import STEPS, Average, Crash, assert_same


@pytest.mark.parametrize("scheduler", ["linear", "reduce_lr_on_plateau"])
def test_a_crash_at_every_step_changes_nothing(make, train, session, name, scheduler):
    options = {"lr_scheduler_type": scheduler}
    if scheduler != "linear":
        options["lr_scheduler_kwargs"] = {"patience": 0, "threshold": 0.9}
    expected = make(**options)
    expected.train()
    for step in range(2, STEPS + 1):
        with pytest.raises(InterruptedError):
            train(make(Crash(step), **options))
        assert outlive.torch.steps(name, session=session)[-1] == step - 1
    assert_same(train(make(**options)), expected)
    # A job that has finished may be started again.
    assert_same(train(make(**options)), expected)


def test_going_back_beside_the_trainers_own_checkpoints(make, train, session, name):
    expected = make()
    expected.train()
    train(make(save_strategy="steps", save_steps=3), every=2, keep=3)
    assert outlive.torch.steps(name, session=session) == [2, 4, 6, 8]
    assert_same(train(make(save_strategy="steps", save_steps=3), step=2), expected)


def test_the_count_of_operations_goes_on(make, train):
    def counting(*callbacks):
        trainer = make(*callbacks, logging_strategy="no")
        trainer.floating_point_ops = lambda _: 1
        return trainer

    with pytest.raises(InterruptedError):
        train(counting(Crash(5)))
    expected = counting()
    expected.train()
    assert train(counting()).state.total_flos == expected.state.total_flos > 0


def test_a_resumed_trainer_tries_again_with_smaller_batches(make, train):
    class LacksMemory(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, **kwargs):
            if state.global_step == 5 and not failed:
                failed.append(True)
                message = "CUDA out of memory."
                raise RuntimeError(message)

    failed = []
    with pytest.raises(InterruptedError):
        train(make(Crash(3), auto_find_batch_size=True))
    assert train(make(LacksMemory(), auto_find_batch_size=True)).state.global_step == STEPS
    assert failed


def test_another_model_is_refused_and_the_living_job_goes_on(make, train, session, name):
    class Intrudes(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, **kwargs):
            if state.global_step == STEPS - 2:
                with pytest.raises(outlive.Invalid, match="another model"):
                    outlive.transformers.resume(other, name, session=session)

    other = make(width=9)
    assert train(make(Intrudes())).state.global_step == STEPS


def test_a_trainer_that_would_begin_anew_is_stopped(make, train, session, name):
    train(make())
    trainer = make()
    outlive.transformers.resume(trainer, name, session=session)
    with pytest.raises(outlive.Invalid, match="resume_from_checkpoint"):
        trainer.train()
    # As a notebook's cell that runs again.
    assert train(trainer).state.global_step == STEPS


@pytest.mark.parametrize(("event", "crash"), [("on_step_begin", 3), ("on_epoch_begin", 4)])
def test_what_a_callback_does_as_a_step_begins_is_done_once(make, train, event, crash):
    def disturb(*_, model, **__):
        model.layers[0].weight.data.add_(torch.rand(()))

    noise = type("Noise", (transformers.TrainerCallback,), {event: disturb})
    expected = make(noise())
    expected.train()
    with pytest.raises(InterruptedError):
        train(make(noise(), Crash(crash)))
    assert_same(train(make(noise())), expected)


def test_a_new_run_begins_at_a_checkpoint_of_the_trainer(make, train, session, name, tmp_path):
    expected = make(save_strategy="steps", save_steps=3)
    expected.train()
    trainer = make()
    assert outlive.transformers.resume(trainer, name, session=session) is None
    trainer.train(str(tmp_path / "output" / "checkpoint-3"))
    assert_same(trainer, expected)
    assert_same(train(make()), expected)


def test_a_callback_that_saves_and_stops_loses_no_step(make, train, session, name):
    class Preempts(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, **kwargs):
            control.should_save = control.should_training_stop = state.global_step == 5

    expected = make()
    expected.train()
    train(make(Preempts()), every=10)
    assert outlive.torch.steps(name, session=session) == [5]
    assert_same(train(make()), expected)


def test_a_callback_may_freeze_a_layer(make, train):
    class Freeze(transformers.TrainerCallback):
        def on_step_begin(self, args, state, control, model, **kwargs):
            model.layers[0].requires_grad_(state.global_step < 2)

    expected = make(Freeze())
    expected.train()
    for crash in (4, 6):
        with pytest.raises(InterruptedError):
            train(make(Freeze(), Crash(crash)))
    assert_same(train(make(Freeze())), expected)


def saved_model(session, name):
    return outlive.torch.load(name, session=session)["parts"]["trainer"]["model"]


@pytest.mark.parametrize("steps", [4, 6])
def test_the_last_step_is_saved_and_only_a_longer_plan_goes_on(make, train, session, name, steps):
    options = {"lr_scheduler_type": "constant"}
    first = train(make(max_steps=steps, **options), every=5)
    drawn = torch.rand(())
    assert outlive.torch.steps(name, session=session)[-1] == steps
    torch.testing.assert_close(saved_model(session, name), first.model.state_dict(), rtol=0, atol=0)
    assert_same(train(make(max_steps=steps, **options)), first, steps)
    assert torch.rand(()) == drawn
    expected = make(**options)
    expected.train()
    assert_same(train(make(**options)), expected)


def test_a_run_that_stopped_early_keeps_its_last_step_and_its_end(make, train, session, name):
    def stopping():
        early = transformers.EarlyStoppingCallback(1)
        options = {"save_strategy": "steps", "save_steps": 2, "metric_for_best_model": "flat"}
        trainer = make(early, load_best_model_at_end=True, **options)
        evaluate = trainer.evaluation_loop

        def flat(*arguments, **options):
            output = evaluate(*arguments, **options)
            output.metrics["eval_flat"] = 1
            return output

        trainer.evaluation_loop = flat
        return trainer

    best = train(stopping())
    last = make(Crash(4))
    with pytest.raises(InterruptedError):
        last.train()
    torch.testing.assert_close(saved_model(session, name), last.model.state_dict(), rtol=0, atol=0)
    with pytest.warns(UserWarning, match="trains no further"):
        assert_same(train(stopping()), best, 4)


@pytest.mark.parametrize(
    ("event", "step", "kept"),
    [
        ("on_step_end", 3, [3]),
        ("on_step_end", 4, [4]),
        ("on_epoch_end", 3, [3]),
        ("on_substep_end", 4, []),
    ],
)
def test_a_job_that_a_callback_interrupts_goes_on(make, train, session, name, event, step, kept):  # noqa: PLR0913, PLR0917
    def stop(_self, _args, state, control, **_):
        control.should_training_stop = control.should_save = state.global_step == step

    expected = make(eval_strategy="epoch")
    expected.train()
    stops = type("Stops", (transformers.TrainerCallback,), {event: stop})
    train(make(stops(), eval_strategy="epoch"), every=10)
    assert outlive.torch.steps(name, session=session) == kept
    assert_same(train(make(eval_strategy="epoch")), expected)


def test_code_that_adds_to_checkpoints_is_named(make, train, recwarn):
    class Averaging(transformers.Trainer):
        def _save_optimizer_and_scheduler(self, folder): ...

    class Writes(transformers.TrainerCallback):
        def on_save(self, *_, **__): ...

    train(make(max_steps=1))
    assert not [warning for warning in recwarn if "does not keep" in str(warning.message)]
    trainer = make(Writes(), max_steps=1)
    trainer.__class__ = Averaging
    with pytest.warns(UserWarning, match=r"Averaging\._save_optimizer_and_scheduler, Writes\.on_"):
        train(trainer)


def test_a_crash_right_after_going_back_resumes_that_step(make, train):
    expected = train(make())
    with pytest.raises(InterruptedError):
        train(make(Crash(STEPS)), step=STEPS - 1)
    assert_same(train(make()), expected)


@pytest.mark.parametrize("is_added_later", [False, True])
def test_the_events_that_a_restart_repeats_reset_no_part(make, session, name, is_added_later):
    def job(*callbacks, saves=True):
        average = Average()
        trainer = make(*callbacks, *([] if is_added_later else [average]))
        fetch = trainer.get_batch_samples

        def counting(*arguments):
            # Not the calls: transformers 4 makes some more at the end of a resumed epoch.
            batches, items = fetch(*arguments)
            average.values["batches"] += len(batches)
            return batches, items

        trainer.get_batch_samples, folder = counting, None
        if saves:
            folder = outlive.transformers.resume(
                trainer, name, session=session, every=1, average=average
            )
        if is_added_later:
            trainer.add_callback(average)
        trainer.train(folder)
        return average.values

    class Stops(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, **kwargs):
            control.should_training_stop = state.global_step == 5

    expected = job(saves=False)
    for step in (2, 4, 5):
        with pytest.raises(InterruptedError):
            job(Crash(step))
    job(Stops())
    # The second one finds the run finished.
    for _ in range(2):
        torch.testing.assert_close(job(), expected, rtol=0, atol=0)


def test_a_part_that_the_trainer_would_replace_is_refused(make, train):
    class Exported(Average, transformers.trainer_callback.ExportableState):
        def state(self):
            return {}

    part = Exported()
    with pytest.raises(outlive.Invalid, match="replaces the callback average"):
        train(make(part, restore_callback_states_from_checkpoint=True), average=part)


def away(monkeypatch, trainer, steps, error=outlive.Unreachable):
    """Let the server be away in these steps. Return those in which the training waits for it."""
    survey, waited = History.survey, []

    def instead(history):
        step = trainer.state.global_step
        if step in steps and not history.background.is_current:
            waited.append(step)
        if step in steps:
            raise error
        survey(history)

    class Slow(transformers.TrainerCallback):
        def on_step_begin(self, *_, **__):
            for run in list(outlive.torch._RUNS.values()):  # noqa: SLF001
                run._saver.history.wait()  # noqa: SLF001

    monkeypatch.setattr(History, "survey", instead)
    monkeypatch.setattr(Pace, "is_due", lambda *_: True)
    trainer.add_callback(Slow())
    return waited


@pytest.mark.parametrize(("every", "waits"), [(None, []), (1, [2])])
def test_an_outage_does_not_end_the_training(make, train, session, name, monkeypatch, every, waits):  # noqa: PLR0913, PLR0917
    expected = make()
    expected.train()
    trainer = make(Crash(8))
    waited = away(monkeypatch, trainer, range(2, 5))
    with pytest.warns(UserWarning, match="without saves"), pytest.raises(InterruptedError):
        train(trainer, every=every)
    assert waited == waits
    steps = outlive.torch.steps(name, session=session)
    assert steps[-1] == 7
    assert not {2, 3, 4}.intersection(steps)
    assert_same(train(make()), expected)


def test_by_default_it_skips_the_steps_that_are_not_due(make, train, session, name, monkeypatch):
    monkeypatch.setattr(Pace, "is_due", lambda *_: trainer.state.global_step == 4)
    expected = make()
    expected.train()
    trainer = make(Crash(7))
    with pytest.raises(InterruptedError):
        train(trainer, every=None)
    assert outlive.torch.steps(name, session=session) == [4]
    assert_same(train(make(), every=None), expected)
    assert outlive.torch.steps(name, session=session) == [4, STEPS]


@pytest.mark.parametrize(("step", "error"), [(STEPS, outlive.Unreachable), (2, outlive.Fenced)])
def test_what_no_later_save_mends_is_raised(make, train, monkeypatch, step, error):
    trainer = make()
    away(monkeypatch, trainer, [step], error)
    with pytest.raises(error):
        train(trainer)


def test_lines_that_count_tokens_are_not_taken_for_the_summary(make, train):
    options = {"include_num_input_tokens_seen": True}
    expected = make(**options)
    expected.train()
    with pytest.raises(InterruptedError):
        train(make(Crash(5), **options), every=3)
    assert_same(train(make(**options)), expected)


def test_a_best_model_that_an_interruption_finds_stays_the_best(make, train):
    class Stops(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, **kwargs):
            control.should_training_stop = state.global_step == 4

    def job(*callbacks):
        each = {"eval_strategy": "epoch", "save_strategy": "epoch", "save_total_limit": 1}
        trainer = make(
            *callbacks, load_best_model_at_end=True, metric_for_best_model="near", **each
        )
        evaluate = trainer.evaluation_loop

        def near(*arguments, **options):
            output = evaluate(*arguments, **options)
            output.metrics["eval_near"] = -abs(trainer.state.global_step - 4)
            return output

        trainer.evaluation_loop = near
        return train(trainer)

    best, resumed = job(Stops()), job()
    assert resumed.state.global_step == STEPS
    torch.testing.assert_close(resumed.model.state_dict(), best.model.state_dict(), rtol=0, atol=0)


@pytest.mark.parametrize("eval_on_start", [False, True])
def test_early_stopping_keeps_its_patience(make, train, eval_on_start):
    def stopping(*callbacks):
        early = transformers.EarlyStoppingCallback(3, early_stopping_threshold=100)
        return make(
            early,
            *callbacks,
            metric_for_best_model="loss",
            eval_on_start=eval_on_start,
            max_steps=20,
        )

    expected = stopping()
    expected.train()
    with pytest.raises(InterruptedError):
        train(stopping(Crash(6)))
    assert train(stopping()).state.global_step == expected.state.global_step == 8


def test_master_weights_keep_their_precision_and_their_weight(make, train):
    def mixed(order, *callbacks):
        trainer = make(*callbacks)
        layer = trainer.model.layers[0].bfloat16()
        layer.register_forward_pre_hook(lambda _, x: x[0].bfloat16())
        layer.register_forward_hook(lambda _, __, out: out.float())
        trainer.optimizer = Mixed(list(trainer.model.parameters())[::order], lr=1e-3)
        return trainer

    expected = mixed(1)
    expected.train()
    with pytest.raises(InterruptedError):
        train(mixed(1, Crash(5)))
    resumed = train(mixed(-1))
    assert_same(resumed, expected)
    masters = [it.optimizer.state[it.model.layers[0].weight] for it in (resumed, expected)]
    torch.testing.assert_close(*masters, rtol=0, atol=0)


@pytest.mark.parametrize("format_level", [4, 5])
def test_a_step_encodes_only_the_end_of_a_long_log(make, session, name, format_level):
    class Logs(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, **_):
            state.log_history += [{"at": at, "step": state.global_step} for at in range(500)]
            if state.global_step == 3:
                del state.log_history[7]

    class Site:
        def __getattr__(self, name):
            return getattr(session, name)

        def __reduce__(self):
            return session.__reduce__()

        def format_level(self):
            return format_level

    def job(*callbacks):
        trainer = make(Logs(), *callbacks)
        trainer.train(outlive.transformers.resume(trainer, name, session=Site(), every=1))
        return trainer.state.log_history[:-1]

    def without_times(lines):
        return [(it["step"], it.get("at"), it.get("loss")) for it in lines]

    expected = make(Logs())
    expected.train()
    with pytest.raises(InterruptedError):
        job(Crash(6))
    saved = outlive.torch.load(name, session=session)["parts"]["trainer"]
    lines = len(json.loads(saved["progress"])["log_history"])
    # Release 0.4.0 looks for the whole log there.
    assert lines > 2500 if format_level == 4 else lines < 64
    assert without_times(job()) == without_times(expected.state.log_history[:-1])


@pytest.mark.parametrize("strategy", ["steps", "best"])
def test_a_replaced_job_leaves_its_successors_files_alone(make, train, session, name, strategy):
    class Hangs(transformers.TrainerCallback):
        def on_step_begin(self, args, state, control, **kwargs):
            if state.global_step == 1:
                assert outlive.torch.steps(name, session=session) == [1]
                with session.open(name, take_over=True, content="training_run") as successor:
                    successor.save(b"step 2")

    trainer = make(Hangs(), save_strategy=strategy, save_steps=2, metric_for_best_model="loss")
    with pytest.raises(outlive.Fenced):
        train(trainer)
    assert not list(Path(trainer.args.output_dir).glob("checkpoint-*"))


def test_old_versions_of_transformers_are_refused_or_named(make, train, monkeypatch):
    with pytest.raises(InterruptedError):
        train(make(Crash(2)))
    # Transformers replaces its own module while it loads, so importers may have different ones.
    monkeypatch.setattr("outlive.transformers.transformers.__version__", "4.49.0")
    with pytest.raises(outlive.Invalid, match=r"transformers 4\.50 or newer, and 4\.49\.0 is"):
        train(make())
    for module in ("outlive.transformers", "outlive._trainer._order"):
        monkeypatch.setattr(f"{module}.transformers.__version__", "4.50.0.dev0")
    with pytest.warns(UserWarning, match=r"before transformers 4\.57"):
        train(make(), exact=False)
