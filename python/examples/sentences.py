"""What the examples for frameworks train: a small model from the hub learns to compare numbers."""

import hashlib
from collections.abc import Mapping

import torch
import transformers

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
BATCH_SIZE = 2
EPOCHS = 3


def model() -> torch.nn.Module:
    """Return the model with a new head for two classes. It trains with dropout."""
    transformers.set_seed(17)
    classifier = transformers.AutoModelForSequenceClassification.from_pretrained(MODEL)
    # Only the last layers learn, so that a laptop is enough.
    classifier.bert.embeddings.requires_grad_(requires_grad=False)
    classifier.bert.encoder.layer[:-2].requires_grad_(requires_grad=False)
    return classifier.train()


def dataset(ranks: int = 1) -> list[dict[str, torch.Tensor]]:
    """Return three batches of sentences for each rank, each labelled with whether it is true."""
    pairs = [(at * 7 % 10, at * 3 % 8) for at in range(3 * BATCH_SIZE * ranks)]
    texts = [f"{one} is more than {other}" for one, other in pairs]
    tokenizer = transformers.AutoTokenizer.from_pretrained(MODEL)
    tokens = tokenizer(texts, padding=True, return_tensors="pt")["input_ids"]
    return [
        {"input_ids": ids, "labels": torch.tensor(int(one > other))}
        for ids, (one, other) in zip(tokens, pairs, strict=True)
    ]


def digest(weights: Mapping[str, torch.Tensor]) -> str:
    """Return a text that differs if any bit of the weights does."""
    total = hashlib.sha256()
    for weight in weights.values():
        total.update(weight.cpu().contiguous().numpy())
    return total.hexdigest()
