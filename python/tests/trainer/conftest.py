"""Trainers of a small model."""

import pytest
import torch
import transformers

import outlive
import outlive.torch
import outlive.transformers

from .support import STEPS, Model


@pytest.fixture
def make(tmp_path):
    def make(*callbacks, width=8, model=None, **options):
        transformers.set_seed(1)
        data = [{"x": torch.randn(4), "labels": torch.randn(())} for _ in range(10)]
        arguments = transformers.TrainingArguments(
            tmp_path / "output",
            per_device_train_batch_size=2,
            gradient_accumulation_steps=2,
            learning_rate=0.1,
            eval_steps=2,
            logging_steps=1,
            disable_tqdm=True,
            use_cpu=True,
            **{"save_strategy": "no", "eval_strategy": "steps", "max_steps": STEPS, **options},
        )
        return transformers.Trainer(
            model or Model(width),
            arguments,
            train_dataset=data,
            eval_dataset=data[:2],
            callbacks=list(callbacks),
        )

    return make


@pytest.fixture
def train(session, name):
    def train(trainer, **options):
        # A test chooses the saved step by its crash, unless it asks for the default with None.
        options = {"every": 1, **options}
        folder = outlive.transformers.resume(trainer, name, session=session, **options)
        try:
            trainer.train(resume_from_checkpoint=folder)
        finally:
            trainer.pop_callback(outlive.transformers._Callback).close()  # noqa: SLF001
        return trainer

    return train
