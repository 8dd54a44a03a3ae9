"""A loop with accelerate. Kill it at any moment and start it again: it ends with the same weights.

python with_accelerate.py run-17
"""

import sys

import sentences
import torch
from accelerate import Accelerator, DataLoaderConfiguration

import outlive.torch


def main(name: str) -> None:
    """Train, and save the steps that are due."""
    # The order of the data then depends only on the epoch.
    order = DataLoaderConfiguration(use_seedable_sampler=True, data_seed=17)
    accelerator = Accelerator(dataloader_config=order)
    model = sentences.model()
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-4)
    scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)
    # With a generator of its own, the loader draws none of the model's random numbers.
    loader = torch.utils.data.DataLoader(
        sentences.dataset(), sentences.BATCH_SIZE, shuffle=True, generator=torch.Generator()
    )
    model, optimizer, scheduler, loader = accelerator.prepare(model, optimizer, scheduler, loader)

    with outlive.torch.Run(name, model=model, optimizer=optimizer, scheduler=scheduler) as run:
        print(f"begins at step {run.step}", flush=True)
        for epoch in range(run.step // len(loader), sentences.EPOCHS):
            loader.set_epoch(epoch)
            for batch in accelerator.skip_first_batches(loader, run.step % len(loader)):
                accelerator.backward(model(**batch).loss)
                optimizer.step()
                scheduler.step()
                optimizer.zero_grad()
                run.maybe_save(run.step + 1, last=sentences.EPOCHS * len(loader))
                print(f"step {run.step}", flush=True)
    print("weights", sentences.digest(model.state_dict()))


if __name__ == "__main__":
    main(sys.argv[1])
