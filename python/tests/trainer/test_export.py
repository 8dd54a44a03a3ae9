"""A kept step becomes a folder for other tools."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import safetensors.torch
import torch
import transformers

import outlive
import outlive.torch
import outlive.transformers
from outlive import _versions

from .support import STEPS, Average, Model, assert_same


def test_an_exported_step_is_a_checkpoint_of_the_trainer(make, train, session, name, tmp_path):
    expected = train(make())
    outlive.transformers.export(name, tmp_path / "step", step=STEPS - 2, session=session)
    trainer = make()
    trainer.train(resume_from_checkpoint=str(tmp_path / "step"))
    assert_same(trainer, expected)
    with pytest.raises(FileExistsError):
        outlive.transformers.export(name, tmp_path / "step", session=session)


def test_an_exported_model_has_its_type_and_its_generation_config(make, session, name, tmp_path):
    config = transformers.GPT2Config(n_layer=1, n_head=1, n_embd=4, vocab_size=8, dtype="bfloat16")
    model = transformers.GPT2LMHeadModel(config).float()
    model.generation_config.max_new_tokens = 77
    part = outlive.transformers._Trained(make(model=model))  # noqa: SLF001
    with outlive.torch.Run(name, session=session, trainer=part) as run:
        run.save(1)
        outlive.transformers.export(name, tmp_path / "step", session=session)
    found = transformers.AutoModelForCausalLM.from_pretrained(tmp_path / "step", dtype="auto")
    assert found.generation_config.max_new_tokens == 77
    assert found.config.architectures == ["GPT2LMHeadModel"]
    torch.testing.assert_close(found.state_dict(), model.state_dict(), rtol=0, atol=0)


def test_adapters_are_not_exported_as_their_base_model(make, train, session, name, tmp_path):
    model = Model(8)
    model.config, model.peft_config = transformers.GPT2Config(), {"default": "LoRA"}
    train(make(model=model))
    outlive.transformers.export(name, tmp_path / "export", session=session)
    assert (tmp_path / "export/pytorch_model.bin").exists()
    assert not (tmp_path / "export/config.json").exists()


def test_an_export_names_what_the_trainer_will_not_find(make, train, session, name, tmp_path):
    average = Average()
    trainer = make(average, max_steps=1)
    trainer.processing_class = object()
    train(trainer, average=average)
    with (
        pytest.warns(UserWarning, match="no tokenizer"),
        pytest.warns(UserWarning, match=r"\['average'\] in parts\.pt"),
    ):
        outlive.transformers.export(name, tmp_path / "step", session=session)
    torch.testing.assert_close(torch.load(tmp_path / "step/parts.pt"), {"average": average.values})


def test_an_export_has_the_random_numbers_of_all_ranks(server, name, tmp_path):
    environment = {**os.environ, "OUTLIVE_CONTEXT": str(server.context), "OMP_NUM_THREADS": "1"}
    script = Path(__file__).parents[1] / "run_ranks.py"
    subprocess.run([sys.executable, script, "export", name, tmp_path], env=environment, check=True)


@pytest.mark.parametrize("kind", ["ViTForImageClassification", "MixtralForCausalLM"])
def test_weights_with_other_names_in_files_are_exported_both_ways(
    make, session, name, tmp_path, kind
):
    kind = getattr(transformers, kind)
    heads = {"num_attention_heads": 1, "num_key_value_heads": 1}
    model = kind(
        kind.config_class(num_hidden_layers=1, hidden_size=4, intermediate_size=4, **heads)
    )
    model.save_pretrained(tmp_path / "theirs")
    part = outlive.transformers._Trained(make(model=model))  # noqa: SLF001
    with outlive.torch.Run(name, session=session, trainer=part) as run:
        run.save(1)
        outlive.transformers.export(name, tmp_path / "ours", session=session)
    # Transformers 4 renames no weights, so the export needs no second file.
    renames = not _versions.is_before(transformers, "5.0")
    *shards, theirs = map(safetensors.torch.load_file, sorted(tmp_path.glob("*/*.safetensors")))
    (ours,) = shards if renames else [*shards, torch.load(tmp_path / "ours/pytorch_model.bin")]
    torch.testing.assert_close(ours, theirs, rtol=0, atol=0)
    resumed = make(model=kind(model.config))
    resumed._load_from_checkpoint(tmp_path / "ours")  # noqa: SLF001
    for found in (resumed.model, kind.from_pretrained(tmp_path / "ours", use_safetensors=renames)):
        torch.testing.assert_close(found.state_dict(), model.state_dict(), rtol=0, atol=0)
