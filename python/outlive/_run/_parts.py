"""What a run saves: the states of its parts, and the random numbers."""

from __future__ import annotations

import contextlib
import itertools
import random
import warnings
from typing import TYPE_CHECKING, Any

import numpy as np
import torch
from torch.utils.data import DataLoader

import outlive
from outlive import _exactness
from outlive._run import _omissions, _optimizers, _placement
from outlive._state import _image, _shards, _staging

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

GENERATORS = (torch.Generator, np.random.RandomState, np.random.Generator, random.Random)
# Where `state_dict()` is known to change nothing.
_READING_MODULES = ("torch.nn.", "torch.optim.", "torch.amp.", "accelerate.optimizer", "outlive.")
# Where a part that is no module is known to hold no weights, and no scheduler unless it is one.
_PLAIN_MODULES = ("torch.optim.", "torch.amp.", "torchdata.", "accelerate.optimizer", __name__)
OUT_OF_ORDER = (
    "whose workers deliver batches out of order, so that a resume repeats and omits samples: leave "
    "`in_order` on"
)
_OF_STATE = ("parts", "random", "layouts", "is_accumulating")


class Parts:
    """The objects that make up the state of a run."""

    ON_HOST: tuple[str, ...] = ()
    """How the names of the entries begin that a load leaves on the host."""

    def __init__(self, parts: Mapping[str, object], *, exact: bool = True) -> None:
        """Refuse a part that has no state."""
        self.exact = exact
        self._parts = {name: _stateful(name, part) for name, part in parts.items()}
        self._given = dict(parts)
        self._meshes: list[Any] = []
        # The optimizers that load the parts' states, and their layouts now and in the loaded step.
        self._loading = {
            name: (optimizer, _optimizers.Layout())
            for name, part in self._parts.items()
            if isinstance(optimizer := _loading_optimizer(part), torch.optim.Optimizer)
        }
        self._layouts: dict[str, str] = {}
        self.changed: list[str] = []
        """The parts that were given a saved state, also if they refused it."""

    def state(self) -> dict[str, Any]:
        """Return the state. Its tensors are those of the parts."""
        parts = {name: part.state_dict() for name, part in self._parts.items()}
        modules = self.targets()
        layouts = {
            name: it.of(optimizer, modules) for name, (optimizer, it) in self._loading.items()
        }
        state = {"parts": parts, "random": get_random(), "layouts": layouts}
        return state | ({"is_accumulating": True} if self.are_accumulating() else {})

    def check(self) -> None:
        """Refuse what cannot be saved, as far as asking for it cannot change the training.

        Other parts wait for the first save. For example, torch's `get_state_dict` lets a new
        optimizer take a step, and a loader begins its epoch.
        """
        parts = {name: it.state_dict() for name, it in self._parts.items() if _only_reads(it)}
        _image.check({"parts": parts})

    def refuse_omissions(self, name: str) -> None:
        """Object to what is sure to be missing after a restart, before the training begins."""
        for key, part in self._given.items():
            if isinstance(part, DataLoader) and not is_in_order(part):
                self._object(name, f"cannot keep the place of {key}, {OUT_OF_ORDER}")
        if self._has_own_parts():
            # These may hold anything. `load` sees whether one holds the scheduler.
            return
        # FSDP exchanges the weights of its modules.
        if not any(map(_is_fsdp, self._modules())) and (
            lost := _omissions.lost_weights(self.optimizers(), self._modules())
        ):
            self._object(name, lost)
        if self._other_schedulers():
            self._object(name, _omissions.LOST_SCHEDULER)

    def are_accumulating(self) -> bool:
        """Tell whether accelerate has gradients that no step has applied yet."""
        states = (getattr(part, "gradient_state", None) for part in self._parts.values())
        return not all(getattr(state, "sync_gradients", True) for state in states)

    def trains(self) -> bool:
        """Tell whether an optimizer is known to be among the parts."""
        return bool(self.optimizers())

    def models(self) -> list[str]:
        """Return the names of the modules that have weights."""
        return [
            name
            for name, part in self._parts.items()
            if isinstance(part, torch.nn.Module) and list(part.parameters())
        ]

    def targets(self) -> Mapping[str, object]:
        """Return the objects that a load changes."""
        return self._given

    def shared_with(self, other: Parts) -> list[str]:
        """Return the parts whose load would also change one of the other's."""
        theirs = {at for part in other.targets().values() for at in _identities(part)}
        return [name for name, part in self.targets().items() if _identities(part) & theirs]

    def read(self, step: Callable[..., dict[str, Any]]) -> dict[str, Any]:
        """Return the state that `step` reads when it is given the parts' `meshes` and `place`."""
        for module in self._modules():
            if _is_fsdp2(module):
                module.reshard()
        # Detached as in a `state_dict`: a weight's attributes may be any objects.
        sharded = [weight.detach() for weight in self._weights() if hasattr(weight, "device_mesh")]
        self._meshes = self._meshes or _image.meshes(sharded)
        with contextlib.suppress(_shards.NoMesh):
            return step(meshes=self._meshes, place=self._place)
        # A part may wrap a sharded model. The load undoes what asking it sets off.
        self._meshes += _image.meshes(self.state())
        return step(meshes=self._meshes, place=self._place)

    def load(self, name: str, state: dict[str, Any]) -> None:
        """Give the parts their states from a step of this run."""
        self._layouts = state.get("layouts", {})
        if other := self._parts.keys() ^ state["parts"].keys():
            self._object(name, f"was saved with other parts; the difference: {sorted(other)}")
        if state.get("is_accumulating"):
            self._object(name, "was saved while gradients were accumulated, and lacks them")
        has_own_parts, showed = self._has_own_parts(), self._show_schedulers()
        with _omissions.unloaded(self._other_schedulers() if has_own_parts else []) as unloaded:
            for key in filter(state["parts"].__contains__, self._parts):
                if key not in self.changed:
                    self.changed.append(key)
                self.give(key, state["parts"][key])
        # A scheduler that is made after the run shows only in the saved options of its optimizer.
        is_made_later = self._show_schedulers() and not (showed or has_own_parts)
        if unloaded or is_made_later:
            self._object(name, _omissions.LOST_SCHEDULER)

    def give(self, key: str, state: object) -> None:
        """Let one part load its state."""
        with contextlib.ExitStack() as loading:
            if key in self._loading:
                optimizer, layout = self._loading[key][0], self._layouts.get(key)
                loading.enter_context(_optimizers.loading(optimizer, layout, self.targets()))
            self._parts[key].load_state_dict(state)

    def state_in(self, image: outlive.Set) -> dict[str, Any]:
        """Return what `state` gave when the image that was loaded was saved."""
        saved = _image.decode(image, meshes=self._meshes)
        return {key: saved[key] for key in _OF_STATE if key in saved}

    def optimizers(self) -> list[torch.optim.Optimizer]:
        """Return the optimizers, without wrappers such as accelerate's."""
        found = []
        for part in self._parts.values():
            inner = _optimizers.innermost(part)
            if isinstance(inner, torch.optim.Optimizer) and inner not in found:
                found.append(inner)
        return found

    def lendable(self, optimizers: list[torch.optim.Optimizer]) -> Callable[[torch.Tensor], bool]:
        """Tell which tensors normally change only in the step of one of these optimizers."""
        # An embedding with `max_norm` changes its weights in the forward pass.
        normed = {
            id(module.weight)
            for module in self._modules()
            if isinstance(module, (torch.nn.Embedding, torch.nn.EmbeddingBag)) and module.max_norm
        }
        tensors: list[object] = []
        for optimizer in optimizers:
            for group in optimizer.param_groups:
                tensors += [weight for weight in group["params"] if id(weight) not in normed]
            for moments in optimizer.state.values():
                tensors += moments.values() if isinstance(moments, dict) else []
        return _staging.among([tensor for tensor in tensors if isinstance(tensor, torch.Tensor)])

    def process_group(self) -> object:
        """Return the ranks that train these parts together, or None."""
        if any(hasattr(weight, "device_mesh") for weight in self._weights()):
            return torch.distributed.group.WORLD
        for module in self._modules():
            group = getattr(module, "process_group", None)
            kinds = {kind.__name__ for kind in type(module).__mro__}
            if "DistributedDataParallel" in kinds:
                return group
            # Torch's composable `replicate` gives a module the class `DDP`.
            if _is_fsdp(module) or "DDP" in kinds:
                return torch.distributed.group.WORLD
        shards = (part for part in self._parts.values() if isinstance(part, _OptimizerShard))
        return next((shard.optimizer.process_group for shard in shards), None)

    def are_sharded(self) -> bool:
        """Tell whether this rank is known to have only a share of the state."""
        return (
            any(hasattr(weight, "device_mesh") for weight in self._weights())
            or any(map(_is_fsdp, self._modules()))
            or any(isinstance(part, _OptimizerShard) for part in self._parts.values())
        )

    def _place(self, found: _image.Contents) -> dict[str, torch.device]:
        kinds = (torch.nn.Module, torch.optim.Optimizer)
        moving = tuple(f"parts.{key}." for key, it in self._given.items() if isinstance(it, kinds))
        modules = (it for it in self.targets().values() if isinstance(it, torch.nn.Module))
        weights = itertools.chain(self._weights(), *(it.parameters() for it in modules))
        return _placement.choose(found, weights=weights, moving=moving, on_host=self.ON_HOST)

    def _object(self, name: str, difference: str) -> None:
        _exactness.object_to(f"run {name} {difference}", exact=self.exact)

    def _has_own_parts(self) -> bool:
        return not all(
            isinstance(part, torch.nn.Module)
            or _omissions.is_scheduler(part)
            or type(part).__module__.startswith(_PLAIN_MODULES)
            for part in self._parts.values()
        )

    def _show_schedulers(self) -> bool:
        """Tell whether an optimizer has the option that a scheduler adds to it."""
        return any("initial_lr" in group for it in self.optimizers() for group in it.param_groups)

    def _other_schedulers(self) -> list[Any]:
        return _omissions.other_schedulers(self.optimizers(), self._parts.values())

    def _modules(self) -> Iterator[Any]:
        for part in self._parts.values():
            if isinstance(part, torch.nn.Module):
                yield from part.modules()

    def _weights(self) -> Iterator[torch.Tensor]:
        for part in self._parts.values():
            if isinstance(part, torch.nn.Module):
                yield from part.parameters()
                yield from part.buffers()
        for optimizer in self.optimizers():
            for group in optimizer.param_groups:
                yield from group["params"]


def _only_reads(part: Any) -> bool:  # noqa: ANN401
    return (getattr(part.state_dict, "__module__", None) or "").startswith(_READING_MODULES)


def is_in_order(loader: object) -> bool:
    """Tell whether the batches that a loader has delivered are the first ones of its epoch."""
    return bool(getattr(loader, "in_order", True)) or getattr(loader, "num_workers", 0) <= 1


def _identities(part: object) -> set[int]:
    """Identify a part and its weights. Frozen ones, as of a common backbone, are always alike."""
    weights = part.parameters() if isinstance(part, torch.nn.Module) else ()
    return {id(part), *(id(weight) for weight in weights if weight.requires_grad)}


def _loading_optimizer(part: object) -> object:
    if isinstance(part, _OptimizerShard):
        return part.optimizer.optim
    # A scheduler has an optimizer too, and loads none of its state.
    return _optimizers.innermost(part) if isinstance(part, torch.optim.Optimizer) else None


def _is_fsdp(module: object) -> bool:
    kinds = {kind.__name__ for kind in type(module).__mro__}
    return "FullyShardedDataParallel" in kinds or _is_fsdp2(module)


def _is_fsdp2(module: object) -> bool:
    """Tell whether FSDP2 shards it. After a forward pass, its weights may be plain tensors."""
    return any(kind.__name__ == "FSDPModule" for kind in type(module).__mro__)


def with_scalers(parts: Mapping[str, object]) -> dict[str, object]:
    """Add the gradient scaler that accelerate hides in its optimizer, unless it is a part."""
    found = dict(parts)
    for name, part in parts.items():
        scaler = getattr(part, "scaler", None) if isinstance(part, torch.optim.Optimizer) else None
        if hasattr(scaler, "state_dict") and not any(scaler is other for other in found.values()):
            found[f"{name}.scaler"] = scaler
    return found


def set_random(state: Mapping[str, Any]) -> None:
    """Continue the random numbers of this process from a saved state."""
    torch.set_rng_state(state["torch"])
    random.setstate(state["python"])
    if "numpy" in state:
        np.random.set_state(state["numpy"])  # noqa: NPY002
    saved, devices = state["cuda"], torch.cuda.device_count()
    if saved and len(saved) != devices:
        message = (
            f"the run was saved with {len(saved)} GPUs and goes on with {devices}: its random "
            "numbers on GPUs may differ from those of an undisturbed run"
        )
        warnings.warn(message, stacklevel=4)
    if saved and devices:
        torch.cuda.set_rng_state_all(saved[:devices])


def get_random() -> dict[str, Any]:
    """Return the state of the random numbers of this process."""
    # A process that has not used its GPUs must not claim them for this.
    uses_cuda: Callable[[], bool] = torch.cuda.is_initialized
    return {
        "torch": torch.get_rng_state(),
        "cuda": torch.cuda.get_rng_state_all() if uses_cuda() else [],
        "python": random.getstate(),
        "numpy": np.random.get_state(legacy=False),  # noqa: NPY002
    }


@contextlib.contextmanager
def same_random() -> Iterator[None]:
    """Undo what the block does to the random numbers of this process."""
    state = get_random()
    try:
        yield
    finally:
        set_random(state)


class _Generator:
    """A generator of random numbers, with the methods of a part."""

    def __init__(self, read: Callable[[], Any], write: Callable[[Any], object]) -> None:
        self.state_dict = read
        self.load_state_dict = write


class _NumpyGenerator:
    """The bits of a numpy generator, and the seeds from which it spawns others."""

    def __init__(self, bits: Any) -> None:  # noqa: ANN401
        self._bits = bits
        # Before numpy 2, the seeds cannot be set, and a pickle loses them too.
        self._has_seeds = isinstance(bits.__getstate__(), tuple)

    def state_dict(self) -> dict[str, Any]:
        state: dict[str, Any] = self._bits.state
        if self._has_seeds and type(self._bits.seed_seq) is np.random.SeedSequence:
            state["seeds"] = self._bits.seed_seq
        return state

    def load_state_dict(self, state: dict[str, Any]) -> None:
        bits = {key: value for key, value in state.items() if key != "seeds"}
        if self._has_seeds and "seeds" in state:
            self._bits.__setstate__((bits, state["seeds"]))
        else:
            self._bits.state = bits


class _OptimizerShard:
    """One rank's share of a `ZeroRedundancyOptimizer`, whose `state_dict` is absent or stale."""

    def __init__(self, name: str, optimizer: Any) -> None:  # noqa: ANN401
        if not isinstance(getattr(optimizer, "optim", None), torch.optim.Optimizer):
            message = (
                f"{name} is a ZeroRedundancyOptimizer whose state cannot be loaded: make it "
                "without overlap_with_ddp"
            )
            raise TypeError(message)
        self.optimizer = optimizer

    def state_dict(self) -> dict[str, Any]:
        # A scheduler changes these, and only the next step passes them on to the shard.
        options = [
            {key: value for key, value in group.items() if key != "params"}
            for group in self.optimizer.param_groups
        ]
        shard = self.optimizer.optim.state_dict()
        return {"shard": shard, "options": options, "place": self._place()}

    def load_state_dict(self, state: dict[str, Any]) -> None:
        if "shard" not in state:
            # It was consolidated.
            self.optimizer.load_state_dict(state)
            return
        if state["place"] != self._place():
            message = (
                f"the optimizer was saved as (rank, ranks) {state['place']}, and is "
                f"{self._place()} here: start as many ranks, or use outlive.dcp, which reshards"
            )
            raise outlive.Invalid(message)
        self.optimizer.optim.load_state_dict(state["shard"])
        for group, options in zip(self.optimizer.param_groups, state["options"], strict=True):
            group.update(options)

    def _place(self) -> tuple[int, int]:
        return self.optimizer.rank, self.optimizer.world_size


def _stateful(name: str, part: Any) -> Any:  # noqa: ANN401
    if any(kind.__name__ == "ZeroRedundancyOptimizer" for kind in type(part).__mro__):
        return _OptimizerShard(name, part)
    if hasattr(part, "state_dict") and hasattr(part, "load_state_dict"):
        return part
    if isinstance(part, (torch.Generator, np.random.RandomState)):
        return _Generator(part.get_state, part.set_state)
    if isinstance(part, random.Random):
        return _Generator(part.getstate, part.setstate)
    if isinstance(part, np.random.Generator):
        return _NumpyGenerator(part.bit_generator)
    message = (
        f"{name} is a {type(part).__name__}: a part of a run needs `state_dict()` and "
        "`load_state_dict()`, or is a generator of random numbers"
    )
    raise TypeError(message)
