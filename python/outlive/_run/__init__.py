"""The parts of `outlive.torch.Run`, which owns its name from its start."""
