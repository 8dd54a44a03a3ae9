"""A run of a PEFT model saves what is trained, and checks the rest."""

import json

import pytest
import safetensors.torch
import torch
import transformers

import outlive
import outlive.torch
import outlive.transformers

from .support import Crash, assert_same

peft = pytest.importorskip("peft")

STEPS = 4
SIZES = {"hidden_size": 32, "intermediate_size": 32, "num_hidden_layers": 1, "vocab_size": 2000}
EMBEDDING = "base_model.model.model.embed_tokens.weight"


def base(seed=1):
    torch.manual_seed(seed)
    return transformers.LlamaForCausalLM(transformers.LlamaConfig(num_attention_heads=2, **SIZES))


def config(**options):
    return peft.LoraConfig(r=16, lora_dropout=0.1, target_modules=["q_proj", "v_proj"], **options)


def lora(model):
    return peft.get_peft_model(model, config(task_type="CAUSAL_LM"))


def dora_with_head(model):
    return peft.get_peft_model(model, config(use_dora=True, modules_to_save=["lm_head"]))


def two_adapters(model):
    model = lora(model)
    model.add_adapter("reference", config(task_type="CAUSAL_LM"))
    return model


def added(model):
    model.add_adapter(config(), "own")
    return model


def prompt(model):
    tuning = peft.PromptTuningConfig(task_type="CAUSAL_LM", num_virtual_tokens=200)
    return peft.get_peft_model(model, tuning)


@pytest.fixture
def tune(make):
    def tune(model, *callbacks, **options):
        trainer = make(*callbacks, model=model, max_steps=STEPS, eval_strategy="no", **options)
        rows = torch.randint(100, (12, 4))
        trainer.train_dataset = [{"input_ids": row, "labels": row} for row in rows]
        return trainer

    return tune


def saved(session, name):
    return outlive.torch.load(name, session=session)["parts"]["trainer"]


def adapters_in(folder):
    files = folder.rglob("adapter_model.safetensors")
    return {str(file.relative_to(folder)): safetensors.torch.load_file(file) for file in files}


@pytest.mark.parametrize("adapt", [lora, dora_with_head, two_adapters, added, prompt])
def test_steps_are_small_and_exact_and_peft_opens_them(tune, train, session, name, tmp_path, adapt):  # noqa: PLR0913, PLR0917
    expected = tune(adapt(base()), save_strategy="steps", save_steps=STEPS)
    expected.train()
    for step in (2, 4):
        with pytest.raises(InterruptedError):
            train(tune(adapt(base()), Crash(step)))
    trainer, missing = tune(adapt(base())), []
    vars(trainer)["_issue_warnings_after_load"] = lambda load: missing.append(load.missing_keys)
    assert_same(train(trainer), expected, STEPS)
    assert missing == [[]]

    ours, theirs = tmp_path / "export", tmp_path / f"output/checkpoint-{STEPS}"
    written = sum(file.stat().st_size for file in theirs.rglob("*.*"))
    assert session.read(name).snapshot().bytes <= 2 * written
    outlive.transformers.export(name, ours, session=session)
    torch.testing.assert_close(adapters_in(ours), adapters_in(theirs), rtol=0, atol=0)
    opened, tokens = peft.PeftModel.from_pretrained(base(), ours), torch.tensor([[1, 2, 3]])
    torch.testing.assert_close(opened(tokens).logits, expected.model.eval()(tokens).logits)


def test_another_base_model_is_refused_and_an_export_moves_to_it(
    tune, train, session, name, tmp_path
):
    expected = train(tune(lora(base())))
    generation = session.describe(name).generation
    other = base()
    other.model.embed_tokens.weight.data[1999, 1] += 1
    with pytest.raises(outlive.Invalid, match=f"another base model: 1 of .*{EMBEDDING}"):
        train(trainer := tune(lora(other)))
    assert session.describe(name).generation == generation

    outlive.transformers.export(name, tmp_path / "export", step=STEPS - 1, session=session)
    outlive.torch.delete(name, session=session)
    assert outlive.transformers.resume(trainer, name, session=session) is None
    trainer.train(str(tmp_path / "export"))
    expected.model.state_dict()[EMBEDDING][1999, 1] += 1
    assert_same(trainer, expected, STEPS)


@pytest.mark.parametrize("how", ["merge", "element"])
def test_a_frozen_weight_that_changes_is_saved(tune, train, session, name, how):
    class Changes(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, model, **kwargs):
            layer = model.get_base_model().model.layers[0].self_attn.q_proj
            if state.global_step == 2 and how == "merge":
                layer.weight.data += layer.get_delta_weight("default")
            elif state.global_step == 2:
                layer.weight[0, 1] += 1

    expected = tune(lora(base()), Changes())
    expected.train()
    for step in (3, 4):
        with pytest.raises(InterruptedError):
            train(tune(lora(base()), Changes(), Crash(step)))
    assert_same(train(tune(lora(base()), Changes())), expected, STEPS)
    assert EMBEDDING not in saved(session, name)["model"]


def test_added_tokens_need_no_seed(tune, train, session, name, tmp_path):
    def job(seed):
        model = transformers.LlamaForCausalLM.from_pretrained(tmp_path / "base")
        torch.manual_seed(seed)
        model.resize_token_embeddings(2002, mean_resizing=False)
        return train(tune(lora(model)))

    base().save_pretrained(tmp_path / "base")
    assert_same(job(1), job(2), STEPS)
    outlive.transformers.export(name, tmp_path / "export", session=session)
    assert EMBEDDING in adapters_in(tmp_path / "export")["adapter_model.safetensors"]
    described = json.loads((tmp_path / "export/adapter_config.json").read_bytes())
    assert described["base_model_name_or_path"] == str(tmp_path / "base")


def test_a_new_head_needs_no_seed(tune, train, session, name, tmp_path, monkeypatch):  # noqa: PLR0913, PLR0917
    def job(seed):
        torch.manual_seed(seed)
        # Its pooler is new too, but PEFT trains and saves only the classifier.
        model = transformers.DebertaV2ForSequenceClassification.from_pretrained(tmp_path / "base")
        trainer = tune(peft.get_peft_model(model, peft.LoraConfig(task_type="SEQ_CLS")))
        trainer.train_dataset = [{**row, "labels": 1} for row in trainer.train_dataset]
        return train(trainer)

    # The DeBERTa of transformers 4 uses TorchScript, which recent versions of torch lack.
    monkeypatch.setattr(torch.jit, "script", lambda function: function, raising=False)
    backbone = transformers.DebertaV2Config(num_attention_heads=2, **SIZES)
    transformers.DebertaV2Model(backbone).save_pretrained(tmp_path / "base")
    assert_same(job(1), job(2), STEPS)
    assert not [key for key in saved(session, name)["model"] if "embeddings" in key]


def test_a_run_that_has_its_base_model_keeps_it(tune, train):
    expected = tune(lora(base()))
    expected.train()
    with pytest.raises(InterruptedError):
        train(tune(lora(base()), Crash(2)), keep_base=True)
    with pytest.raises(InterruptedError):
        train(tune(lora(base(2)), Crash(4)))
    assert_same(train(tune(lora(base(3)))), expected, STEPS)
