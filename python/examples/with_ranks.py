"""DDP or FSDP2. Kill any rank and start the job again: it ends with the same weights.

torchrun --nproc-per-node 2 with_ranks.py run-17 --fsdp
"""

import argparse

import sentences
import torch
import torch.distributed as dist
from torch.distributed.checkpoint.state_dict import StateDictOptions, get_model_state_dict
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard

import outlive.torch

STEPS = 9


def main() -> None:
    """Train on the CPU, and save the steps that are due."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", help="the run's name")
    parser.add_argument("--fsdp", action="store_true", help="shard the model")
    arguments = parser.parse_args()
    dist.init_process_group("gloo")
    rank, ranks = dist.get_rank(), dist.get_world_size()

    model = sentences.model()
    if arguments.fsdp:
        mesh = init_device_mesh("cpu", (ranks,))
        for layer in [*model.bert.encoder.layer, model]:
            fully_shard(layer, mesh=mesh)
    else:
        model = torch.nn.parallel.DistributedDataParallel(model)
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-4)
    data = sentences.dataset(ranks)
    torch.manual_seed(rank)

    with outlive.torch.Run(arguments.run, model=model, optimizer=optimizer) as run:
        print(f"begins at step {run.step}", flush=True)
        for step in range(run.step, STEPS):
            batch = torch.utils.data.default_collate([data[(step * ranks + rank) % len(data)]])
            model(**batch).loss.backward()
            optimizer.step()
            optimizer.zero_grad()
            run.maybe_save(step + 1, last=STEPS)
            print(f"step {step + 1}", flush=True)
    weights = get_model_state_dict(model, options=StateDictOptions(full_state_dict=True))
    print("weights", sentences.digest(weights), flush=True)
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
