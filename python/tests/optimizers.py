"""An optimizer whose state torch's own load would round."""

import torch


class Mixed(torch.optim.Optimizer):
    """Trains a float32 copy of each weight."""

    def __init__(self, weights, lr=1e-4):
        super().__init__(weights, {"lr": lr})

    def step(self, closure=None):
        loss = closure and closure()
        for group in self.param_groups:
            for weight in group["params"]:
                (master,) = self.state[weight].setdefault("masters", [weight.detach().float()])
                weight.data.copy_(master.sub_(weight.grad, alpha=group["lr"]))
        return loss
