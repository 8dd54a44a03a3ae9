"""Trains a LoRA adapter for four steps. As a program, it dies when two of them are saved."""

import os
from pathlib import Path

import peft
import safetensors.torch
import torch
import transformers

import outlive.torch
import outlive.transformers


def trainer_in(folder: Path) -> transformers.Trainer:
    transformers.set_seed(1)
    base = transformers.LlamaForCausalLM.from_pretrained(folder / "base")
    model = peft.get_peft_model(base, peft.LoraConfig(r=2, target_modules=["q_proj", "v_proj"]))
    arguments = transformers.TrainingArguments(
        folder / "output", max_steps=4, learning_rate=0.1, save_strategy="no", use_cpu=True
    )
    rows = [{"input_ids": [1, 2, 3, 4], "labels": [1, 2, 3, 4]}]
    return transformers.Trainer(model, arguments, train_dataset=rows)


class Crash(transformers.TrainerCallback):
    def on_step_begin(self, *_: object, **__: object) -> None:
        if 2 in outlive.torch.steps("lora"):
            os._exit(0)


if __name__ == "__main__":
    config = transformers.LlamaConfig(
        hidden_size=8, intermediate_size=8, num_hidden_layers=1, num_attention_heads=2, vocab_size=8
    )
    transformers.LlamaForCausalLM(config).save_pretrained("base")
    undisturbed = trainer_in(Path())
    undisturbed.train()
    safetensors.torch.save_file(undisturbed.model.state_dict(), "tuned.safetensors")
    trainer = trainer_in(Path())
    trainer.add_callback(Crash())
    trainer.train(outlive.transformers.resume(trainer, "lora"))
