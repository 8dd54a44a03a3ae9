"""A Trainer that resumes gets the same batches."""

import contextlib
import warnings

import numpy as np
import pytest
import torch
import transformers
from loaders import Noisy, NoisyStream

import outlive
import outlive.torch
import outlive.transformers

from .support import STEPS, Average, Crash, assert_same


def test_batches_that_are_grouped_by_length_keep_their_order(make, train):
    def grouping(*callbacks):
        trainer = make(*callbacks)
        sampler = transformers.trainer_pt_utils.LengthGroupedSampler(4, lengths=[1] * 10)
        trainer._get_train_sampler = lambda *_: sampler  # noqa: SLF001
        return trainer

    expected = grouping()
    expected.train()
    for step in range(2, STEPS + 1):
        with pytest.raises(InterruptedError):
            train(grouping(Crash(step)))
    assert_same(train(grouping()), expected)


@pytest.mark.parametrize(
    ("kind", "workers", "persistent"),
    [(Noisy, 0, False), (Noisy, 3, False), (Noisy, 2, True), (NoisyStream, 0, False)],
)
def test_loading_draws_as_in_an_undisturbed_run(make, train, kind, workers, persistent):
    class Stops(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, **kwargs):
            control.should_training_stop = state.global_step == 6

    def noisy(*callbacks):
        options = {"dataloader_num_workers": workers, "dataloader_persistent_workers": persistent}
        trainer = make(*callbacks, eval_strategy="no", **options)
        trainer.train_dataset = Noisy(15) if kind is Noisy else kind()
        return trainer

    def job(*callbacks, train=train):
        trainer = noisy(*callbacks)
        with contextlib.suppress(InterruptedError):
            train(trainer)
        # Persistent workers take seconds to end if that is left to the collector.
        trainer.callback_handler.train_dataloader.base_dataloader._iterator = None  # noqa: SLF001
        return trainer

    expected = job(train=transformers.Trainer.train)
    # Four steps are an epoch.
    for crash in (2, 4, 5, 6):
        assert job(Crash(crash)).state.global_step == crash
    job(Stops())
    last = job()
    assert_same(last, expected)
    if (kind, workers) == (Noisy, 0):
        assert last.train_dataset.loaded == 7


class Shuffler(torch.utils.data.SubsetRandomSampler):
    def __init__(self):
        super().__init__(range(10), torch.Generator().manual_seed(3))

    def state_dict(self):
        return {"random": self.generator.get_state()}

    def load_state_dict(self, state):
        self.generator.set_state(state["random"])


def sampling(trainer, sampler):
    trainer._get_train_sampler = lambda *_: sampler  # noqa: SLF001
    return trainer


@pytest.mark.parametrize("part", ["generator", "sampler"])
def test_a_part_that_shuffles_keeps_the_epochs_order(make, train, part):
    class Stops(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, **kwargs):
            control.should_training_stop = state.global_step == 5

    def job(*callbacks, train=train):
        sampler, noise = Shuffler(), np.random.default_rng(1)
        trainer = sampling(make(*callbacks), sampler)
        trainer.model.layers.register_forward_hook(lambda _, __, out: out + noise.random())
        train(trainer, order=sampler if part == "sampler" else sampler.generator, noise=noise)
        return trainer

    expected = job(train=lambda trainer, **_: trainer.train())
    for step in range(2, 6):
        with pytest.raises(InterruptedError):
            job(Crash(step))
    job(Stops())
    assert_same(job(), expected)


@pytest.mark.parametrize("event", ["on_train_begin", "on_epoch_begin"])
@pytest.mark.parametrize("is_part", [True, False])
def test_an_event_that_a_restart_repeats_draws_the_same(make, train, event, is_part):
    def job(*callbacks, train=train):
        def shuffle(*_, **__):
            order = torch.randperm(10, generator=generator if is_part else None)
            trainer.train_dataset[:] = [data[at] for at in order]

        generator = torch.Generator().manual_seed(3)
        trainer = make(
            type("Shuffles", (transformers.TrainerCallback,), {event: shuffle}), *callbacks
        )
        data = list(trainer.train_dataset)
        train(trainer, generator=generator)
        return trainer

    expected = job(train=lambda trainer, **_: trainer.train())
    for step in range(2, 7):
        with pytest.raises(InterruptedError):
            job(Crash(step))
    assert_same(job(), expected)


class Lazy(torch.utils.data.Sampler):
    """Applies a loaded place when it is next iterated."""

    place = start = 0

    def __len__(self):
        return 10

    def __iter__(self):
        self.place, self.start = self.start, 0
        while self.place < 10:
            self.place += 1
            yield self.place - 1

    def state_dict(self):
        return {"place": self.place}

    def load_state_dict(self, state):
        self.start = state["place"]


def test_a_part_that_keeps_a_place_in_the_data_is_exact_or_named(make, train):
    def job(*callbacks, train=train, **options):
        trainer = sampling(make(*callbacks), sampler := Lazy())
        train(trainer, order=sampler, keep=STEPS, **options)
        return trainer

    with pytest.raises(outlive.Invalid, match="part data would skip"):
        job(data=torch.utils.data.DataLoader([1]))
    with pytest.raises(InterruptedError):
        job(Crash(2))
    assert_same(job(), job(train=lambda trainer, **_: trainer.train()))
    with pytest.raises(outlive.Invalid, match=r"no data after step 3.*'order'"):
        job(step=3)


def test_a_part_finds_the_next_batch_if_the_trainer_skips_nothing(make, train):
    def job(crash):
        trainer, sampler = make(Crash(crash), ignore_data_skip=True), Lazy()
        loader = torch.utils.data.DataLoader(trainer.train_dataset, 2, sampler=sampler)
        trainer.get_train_dataloader = lambda: loader
        with pytest.raises(InterruptedError):
            train(trainer, order=sampler)
        return sampler.place

    assert job(2) == job(2) == 8


def test_a_part_that_hides_the_samplers_generator_is_refused(make, train):
    def job(*callbacks, **options):
        sampler = Shuffler()
        methods = {"state_dict": sampler.state_dict, "load_state_dict": sampler.load_state_dict}
        trainer = sampling(make(*callbacks), sampler)
        train(trainer, data=type("Data", (), methods)(), idle=Average(), **options)

    with pytest.raises(InterruptedError):
        job(Crash(2))
    with pytest.raises(outlive.Invalid, match="does not repeat the order"):
        job()
    with pytest.warns(UserWarning, match="does not repeat the order"):
        job(exact=False)


def test_a_sampler_whose_generator_is_no_part_is_refused_in_a_later_epoch(make, train):
    with pytest.raises(InterruptedError):
        train(sampling(make(Crash(5)), Shuffler()))
    with pytest.raises(outlive.Invalid, match="does not repeat the order"):
        train(sampling(make(), Shuffler()))


@pytest.mark.parametrize(
    "change",
    [
        lambda it: setattr(it.args, "per_device_train_batch_size", 8),
        lambda it: setattr(it.args, "gradient_accumulation_steps", 1),
        lambda it: it.train_dataset.pop(),
    ],
    ids=["batch size", "accumulation", "data"],
)
def test_other_batches_are_refused_until_the_option_accepts_them(make, train, change):
    with pytest.raises(InterruptedError):
        train(make(Crash(3)))
    change(trainer := make())
    with pytest.raises(outlive.Invalid, match="was saved with"):
        train(trainer)
    with pytest.warns(UserWarning, match="repeats? (or|and) omits? samples"):
        assert train(trainer, exact=False).state.global_step == STEPS


def test_a_loader_that_delivers_out_of_order_is_refused_within_an_epoch(make, train):
    def unordered(*callbacks):
        trainer = make(*callbacks)
        loader = torch.utils.data.DataLoader(
            trainer.train_dataset, 2, num_workers=2, in_order=False
        )
        trainer.get_train_dataloader = lambda: loader
        return trainer

    with pytest.raises(InterruptedError):
        train(unordered(Crash(2)))
    with pytest.raises(outlive.Invalid, match="in_order"):
        train(unordered())


@pytest.mark.parametrize("is_grouped", [False, True])
def test_a_new_seed_counts_as_with_the_trainers_checkpoint(make, train, tmp_path, is_grouped):
    def job(*callbacks, **options):
        trainer = make(*callbacks, **options)
        sampler = transformers.trainer_pt_utils.LengthGroupedSampler(4, lengths=[1] * 10)
        return sampling(trainer, sampler) if is_grouped else trainer

    train(job(save_strategy="steps", save_steps=4), keep=STEPS)
    expected = job(seed=7)
    expected.train(str(tmp_path / "output" / "checkpoint-4"))
    with pytest.raises(outlive.Invalid, match="seed 42 and goes on with 7"):
        train(job(seed=7), step=4)
    with warnings.catch_warnings(record=True, action="always") as heard:
        with pytest.raises(InterruptedError):
            train(job(Crash(6), seed=7), step=4, exact=False)
        assert_same(train(job(seed=7)), expected)
    assert sum("seed 42 and goes on with 7" in str(it.message) for it in heard) == 1


def test_a_stream_in_which_the_trainer_loses_its_place_is_refused(make, train):
    def streaming(*callbacks):
        trainer = make(*callbacks)
        data = trainer.train_dataset[:8]
        methods = {"__iter__": lambda _: iter(data)}
        trainer.train_dataset = type("Stream", (torch.utils.data.IterableDataset,), methods)()
        return trainer

    with pytest.raises(InterruptedError):
        train(streaming(Crash(4)))
    with pytest.raises(outlive.Invalid, match="other batches"):
        train(streaming())
    with pytest.warns(UserWarning, match="other batches"):
        train(streaming(), exact=False)
