"""A rank's part of a `DTensor`, as FSDP2 and tensor parallelism make them."""

from __future__ import annotations

import dataclasses
import sys
from typing import TYPE_CHECKING, Any

import torch

if TYPE_CHECKING:
    from collections.abc import Sequence

    from outlive._state._memory import Node

# The module is slow to import, and no `DTensor` exists before it was.
_MODULE = "torch.distributed.tensor"
_FIELDS = {
    "Replicate": (),
    "Shard": ("dim",),
    "_StridedShard": ("dim", "split_factor"),
    "Partial": ("reduce_op",),
}


class NoMesh(ValueError):
    """None of the given meshes is like that of a saved shard."""


@dataclasses.dataclass(frozen=True, eq=False)
class Shard:
    """What one rank saved of a `DTensor`, when it is loaded without a mesh."""

    local: torch.Tensor
    shape: torch.Size
    """Of the whole tensor."""
    layout: dict[str, Any]
    """Its shape, strides, placements and mesh, and the rank's coordinate."""


def is_sharded(tensor: object) -> bool:
    """Tell whether this is a `DTensor`."""
    return isinstance(tensor, getattr(sys.modules.get(_MODULE), "DTensor", ()))


def local(tensor: Any) -> torch.Tensor:  # noqa: ANN401
    """Return the tensor without autograd, or this rank's part of it."""
    if is_sharded(tensor):
        with torch.no_grad():
            tensor = tensor.to_local()
    # The result of a collective that may still be running.
    if type(tensor).__name__ == "AsyncCollectiveTensor":
        tensor = tensor.wait()
    plain: torch.Tensor = tensor.detach()
    return plain


def layout(tensor: Any) -> Node:  # noqa: ANN401
    """Describe which part of the whole a rank's part is."""
    placements = []
    for placement in tensor.placements:
        kind = type(placement).__name__
        if kind not in _FIELDS:
            message = f"its placement is {placement!r}"
            raise RuntimeError(message)
        placements.append([kind, {field: getattr(placement, field) for field in _FIELDS[kind]}])
    return {
        "shape": list(tensor.shape),
        "strides": list(tensor.stride()),
        "placements": placements,
        "mesh": _mesh(tensor.device_mesh),
    }


def rebuild(part: torch.Tensor, saved: Node, meshes: Sequence[Any] | None) -> Any:  # noqa: ANN401
    """Return a `DTensor` on the mesh that is like the saved one. Without meshes, a `Shard`."""
    shape = torch.Size(saved["shape"])
    if meshes is None:
        return Shard(part, shape, saved)
    mesh = next((mesh for mesh in meshes if _mesh(mesh) == saved["mesh"]), None)
    if mesh is None:
        message = (
            f"the state has shards of the mesh {saved['mesh']}, and this rank has "
            f"{[_mesh(mesh) for mesh in meshes] or 'none'}: start the same ranks as before, or "
            "save with `outlive.dcp`, which can reshard"
        )
        raise NoMesh(message)
    module = sys.modules[_MODULE]
    kinds = {kind: getattr(module.placement_types, kind, None) for kind in _FIELDS}
    placements = [kinds[kind](**fields) for kind, fields in saved["placements"]]  # type: ignore[misc]
    strides = tuple(saved["strides"])
    return module.DTensor.from_local(part, mesh, placements, shape=shape, stride=strides)


def _mesh(mesh: Any) -> Node:  # noqa: ANN401
    return {
        "ranks": mesh.mesh.tolist(),
        "names": list(mesh.mesh_dim_names or ()),
        "coordinate": list(mesh.get_coordinate() or ()),
    }
