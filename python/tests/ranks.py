"""One rank of a job that saves a tensor by rows and loads it by columns. The tests start several.

Environment: RANK, WORLD_SIZE, OUTLIVE_CONTEXT, and JOIN, a file for the ranks to find each other.
"""

import multiprocessing
import os
import signal
import sys
import weakref

import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
from torch.distributed.checkpoint.state_dict_saver import AsyncCheckpointerType
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.tensor import Replicate, Shard, distribute_tensor

import outlive
from outlive.dcp import Reader, Writer


class Dies(Writer):
    """Dies when its part is saved, and the others' perhaps not."""

    def write_data(self, plan, planner):
        written = super().write_data(plan, planner)
        written.wait()
        os.kill(os.getpid(), signal.SIGKILL)
        return written


class Proxy:
    def __init__(self, inner):
        self.inner = inner

    def __getattr__(self, name):
        return getattr(self.inner, name)


class OneReader(Proxy):
    """A session that allows one reader at a time, since a unit limits its connections."""

    def __init__(self, inner):
        super().__init__(inner)
        self.readers = weakref.WeakSet()

    def read(self, name):
        assert not self.readers
        self.readers.add(reader := Proxy(self.inner.read(name)))
        return reader


def state(step, sharding):
    whole = torch.arange(4096, dtype=torch.float32).reshape(64, 64) + step
    mesh = init_device_mesh("cpu", (dist.get_world_size(),))
    return {"weights": distribute_tensor(whole, mesh, [sharding]), "step": step}


def load(name):
    found = state(-1, Shard(1))
    dcp.load(found, storage_reader=Reader(name, session=OneReader(outlive.connect())))
    expected = state(found["step"], Replicate())["weights"].full_tensor()
    assert torch.equal(found["weights"].full_tensor(), expected), "a mix of several steps"
    return found["step"]


def main():
    action, name, *steps = sys.argv[1:]
    dist.init_process_group(
        "gloo",
        init_method=f"file://{os.environ['JOIN']}",
        rank=int(os.environ["RANK"]),
        world_size=int(os.environ["WORLD_SIZE"]),
    )
    if action == "load":
        print(load(name), flush=True)
    for step in map(int, steps):
        dies = action == "die" and dist.get_rank() == 1 and step == int(steps[-1])
        if step == int(steps[0]) or dies:
            writer = (Dies if dies else Writer)(name)
        saved = state(step, Shard(0))
        if action == "async":
            dcp.async_save(saved, storage_writer=writer).result()
        elif action == "process":
            kind = AsyncCheckpointerType.PROCESS
            writer_at = writer.at(step)
            dcp.async_save(saved, storage_writer=writer_at, async_checkpointer_type=kind).result()
        else:
            dcp.save(saved, storage_writer=writer)
        print(step, flush=True)
    dist.barrier()


if __name__ == "__main__":
    main()
    # The process in which `async_save` saves.
    for child in multiprocessing.active_children():
        child.kill()
    # Without this, torch sometimes aborts when its threads end.
    os._exit(0)
