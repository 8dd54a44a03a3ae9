"""Hugging Face's Trainer. Kill it at any moment and start it again: it ends with the same weights.

python with_trainer.py run-17
torchrun --nproc-per-node 2 with_trainer.py run-18
"""

import sys

import sentences
from transformers import Trainer, TrainerCallback, TrainerState, TrainingArguments

import outlive.transformers


class Progress(TrainerCallback):
    """Prints the steps."""

    def on_train_begin(self, _args: object, state: TrainerState, *_: object, **__: object) -> None:
        """Print where the job goes on."""
        print(f"begins at step {state.global_step}", flush=True)

    def on_step_end(self, _args: object, state: TrainerState, *_: object, **__: object) -> None:
        """Print the step."""
        print(f"step {state.global_step}", flush=True)


def main(name: str) -> None:
    """Train, and save the steps that are due."""
    arguments = TrainingArguments(
        num_train_epochs=sentences.EPOCHS,
        per_device_train_batch_size=sentences.BATCH_SIZE,
        save_strategy="no",
        disable_tqdm=True,
        use_cpu=True,
    )
    model, data = sentences.model(), sentences.dataset(arguments.world_size)
    trainer = Trainer(model, arguments, train_dataset=data, callbacks=[Progress()])
    trainer.train(resume_from_checkpoint=outlive.transformers.resume(trainer, name))
    print("weights", sentences.digest(model.state_dict()))


if __name__ == "__main__":
    main(sys.argv[1])
