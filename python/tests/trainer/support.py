"""What the tests of Hugging Face's Trainer share."""

import random

import numpy as np
import torch
import transformers

# Three steps are an epoch, and the last of them is short.
STEPS = 8


class Model(torch.nn.Module):
    def __init__(self, width):
        super().__init__()
        self.layers = torch.nn.Sequential(
            torch.nn.Linear(4, width), torch.nn.Dropout(), torch.nn.Linear(width, 1)
        )

    def forward(self, x, labels):
        noise = random.random() + np.random.rand()  # noqa: NPY002
        return {"loss": (self.layers(x + noise).squeeze(1) - labels).square().mean()}


class Crash(transformers.TrainerCallback):
    def __init__(self, step):
        self.step = step

    def on_step_end(self, args, state, control, **kwargs):
        if state.global_step == self.step:
            raise InterruptedError


class Average(transformers.TrainerCallback):
    """Sets its state up in each of the events that a restart repeats."""

    def __init__(self):
        self.values = {"mean": torch.zeros(8), "epochs": 0, "steps": 0, "batches": 0}

    def on_train_begin(self, *_, model, **__):
        self.values["mean"].copy_(model.layers[0].bias.detach())

    def on_epoch_begin(self, *_, **__):
        self.values.update(epochs=self.values["epochs"] + 1, steps=0)

    def on_step_end(self, *_, model, **__):
        self.values["steps"] += 1
        self.values["mean"].lerp_(model.layers[0].bias.detach(), 0.1 * self.values["steps"])

    def state_dict(self):
        return self.values

    def load_state_dict(self, state):
        torch.rand(())
        self.values = state


def assert_same(trainer, expected, steps=STEPS):
    assert trainer.state.global_step == steps
    torch.testing.assert_close(
        trainer.model.state_dict(), expected.model.state_dict(), rtol=0, atol=0
    )
    losses = [
        [(line.get("loss"), line.get("eval_loss")) for line in one.state.log_history]
        for one in (trainer, expected)
    ]
    assert losses[0] == losses[1]
