"""A training run that can be killed at any moment, and ends as if it had not been.

Start it again after a crash, on this host or on another one: it goes on at its last saved step.

    python training.py run-17 --steps 400
"""

import argparse

import torch

import outlive.torch


def main() -> None:
    """Train, and save as often as that costs next to nothing."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", help="the run's name")
    parser.add_argument("--steps", type=int, default=400)
    arguments = parser.parse_args()

    torch.manual_seed(17)
    model = torch.nn.Sequential(
        torch.nn.Linear(64, 256),
        torch.nn.BatchNorm1d(256),
        torch.nn.ReLU(),
        torch.nn.Dropout(0.1),
        torch.nn.Linear(256, 1),
    )
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-3)
    scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, arguments.steps)

    with outlive.torch.Run(
        arguments.run, model=model, optimizer=optimizer, scheduler=scheduler
    ) as run:
        print(f"begins at step {run.step}", flush=True)
        for step in range(run.step, arguments.steps):
            batch = torch.randn(32, 64)
            loss = (model(batch).squeeze() - batch.sum(1)).square().mean()
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            scheduler.step()
            run.maybe_save(step + 1, last=arguments.steps)
            print(step + 1, loss.item(), flush=True)


if __name__ == "__main__":
    main()
