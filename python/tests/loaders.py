"""Data whose loading draws from all global generators, as masks and augmentations do."""

import random

import numpy as np
import torch


def noise():
    return float(torch.rand(())) + random.random() + np.random.rand()  # noqa: NPY002


class Noisy(torch.utils.data.Dataset):
    def __init__(self, length):
        self.length, self.loaded = length, 0

    def __len__(self):
        return self.length

    def __getitem__(self, at):
        self.loaded += 1
        return {"x": torch.full((4,), at / 8 + noise()), "labels": torch.tensor(at / 8)}


class NoisyStream(torch.utils.data.IterableDataset):
    def __iter__(self):
        return map(Noisy(100).__getitem__, range(100))
