"""Weights that others follow while they are trained.

    published = outlive.weights.Publisher("policy", model)  # in the trainer
    published.publish()  # after a step: sends what has changed

    followed = outlive.weights.Follower("policy", model)  # in every generator
    followed.pull()  # applies what is new

Followers read one-sidedly, so the trainer does not notice how many there are. After a step with a
small learning rate, most of a model's 16-bit weights are the same as before, and are not sent.
"""

from __future__ import annotations

import collections
import contextlib
import copy
import warnings
from functools import partial
from typing import TYPE_CHECKING, Any

import torch

import outlive
from outlive import _contents, _published
from outlive._closing import Closing
from outlive._outlive import changes
from outlive._room import make_room, open_region, read, set_copies
from outlive._run._ranks import Ranks
from outlive._state import _filling, _image, _memory, _shards

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

# An element that is named takes about twice its room.
_WHOLE_ABOVE = 0.5
_LOADING = ("load_state_dict", "_load_from_state_dict", "set_extra_state")


class Publisher(Closing):
    """Publishes the weights of a model.

    The publisher that is ready last stops the others. Under FSDP2 and tensor parallelism, all
    ranks of the model make the publisher and call `publish` alike, and the first of them sends.
    """

    def __init__(
        self,
        name: str,
        model: torch.nn.Module,
        *,
        session: outlive.Session | None = None,
        copies: int = 0,
    ) -> None:
        """Publish the weights as they are, in a region of this name.

        `outlive.Exists` if that holds a run, a saved state or other data.
        """
        self._model = model
        self._session = session or outlive.connect()
        self._sent: dict[str, torch.Tensor] = {}
        # What `state_dict()` says of the modules, such as their versions. Some reset weights
        # that come without one.
        self._metadata: object = None
        # Of the weights that followers have. None while it is not known what they have.
        self._outline: object = None
        self._is_closed = False
        self._opened = contextlib.ExitStack()
        with self._opened:
            self._ranks = Ranks(_holders(model), "make the publisher on every rank of the model")
            self._opened.callback(self._ranks.close)
            self._on_first_rank(f"Publisher({name!r})", partial(self._open, name, copies))
            self._opened = self._opened.pop_all()

    def publish(self) -> int:
        """Send what has changed since the last call. Return how many bytes that were.

        After an error, such as an outage, the next call sends all weights.
        """
        if self._is_closed:
            message = "the publisher is closed"
            raise outlive.Closed(message)
        return self._on_first_rank("publish", self._send)

    def close(self) -> None:
        """Let others publish. Followers keep what they have."""
        was_closed, self._is_closed = self._is_closed, True
        with self._opened:
            if not (was_closed or self._ranks.rank):
                # An idle owner still has the error of an outage that may be over.
                with contextlib.suppress(outlive.Forked):
                    self._region.reopen()

    def _on_first_rank(self, call: str, act: Callable[[dict[str, torch.Tensor]], int]) -> int:
        """Call `act` with the whole weights. All ranks get its result or its error."""
        ranks, own = self._ranks, {}
        # No rank enters the model's collectives unless all do.
        ranks.together(call, lambda: own.update(self._read_model()))
        weights = _gathered(own, keeps=ranks.rank == 0)
        return ranks.together(call, lambda: 0 if ranks.rank else act(weights))[0]

    def _read_model(self) -> dict[str, torch.Tensor]:
        state = self._model.state_dict()
        self._metadata = getattr(state, "_metadata", None)
        return _weights(state)

    def _open(self, name: str, copies: int, weights: dict[str, torch.Tensor]) -> int:
        size = _image.measure(weights, self._metadata)
        _contents.refuse_reserved(name)
        with contextlib.suppress(outlive.NotFound):
            _published.refuse_others(self._session, name)
            set_copies(self._session, self._session.describe(name), copies)
        self._region = open_region(
            self._session,
            name,
            size,
            slots=_published.SLOTS,
            updates=_published.room(size),
            copies=copies,
            take_over=True,
        )
        self._opened.enter_context(self._region)
        return self._send(weights)

    def _send(self, weights: dict[str, torch.Tensor]) -> int:
        firsts = _firsts(weights)
        outline: list[object] = [
            (name, it.dtype, it.shape, it.device, firsts[name]) for name, it in weights.items()
        ]
        outline.append(b"".join(_image.encode(self._metadata)))
        known, self._outline = self._outline, None
        generation = self._region.generation
        self._region.reopen()
        if known == outline and self._region.generation == generation:
            sent = self._send_changes(weights, firsts)
        else:
            self._sent = {}
            for name, weight in weights.items():
                self._sent[name] = (
                    _copy(weight) if firsts[name] == name else self._sent[firsts[name]]
                )
            sent = self._send_all()
        self._outline = outline
        return sent

    def _send_changes(self, weights: dict[str, torch.Tensor], firsts: dict[str, str]) -> int:
        changed = {}
        for name, weight in weights.items():
            if firsts[name] == name and (change := _advance(self._sent[name], weight)) is not None:
                changed[name] = change
            elif firsts[name] in changed:
                # The image holds it once, and a follower whose weights are not tied gets both.
                changed[name] = changed[firsts[name]]
        if not changed:
            return 0
        try:
            return self._region.append(b"".join(_image.encode(changed))).bytes
        except (outlive.Full, outlive.TooLarge):
            # A whole state makes room for more changes.
            return self._send_all()

    def _send_all(self) -> int:
        parts = _image.encode(self._sent, self._metadata)
        size = _image.size(parts)
        if size > self._region.max_snapshot:
            make_room(self._session, self._region, size)
            self._region.resize(
                self._session.describe(self._region.name).size + _published.room(size)
            )
        return self._region.save(*parts, label=_published.LABEL, copy=False).bytes


class Follower:
    """Gives a model the weights that are published.

    It keeps a copy of them in the host's memory, and each `pull` compares the model with that:
    torch does not count every write, such as those of fused optimizers.
    """

    def __init__(
        self, name: str, model: torch.nn.Module, *, session: outlive.Session | None = None
    ) -> None:
        """Follow the weights in the region of this name. `pull` applies them."""
        self._model = model
        self._open = partial(read, session or outlive.connect(), name, lambda reader: reader)
        # None unless `_published` has all that it has read.
        self._reader: outlive.Reader | None = self._open()
        self._published: dict[str, torch.Tensor] = {}
        self._unreported = 0
        # A load that has failed may have left equal weights, and a hook undone.
        self._is_loading = False

    def pull(self) -> int:
        """Give the newest weights to the model's `load_state_dict`, unless it still has them.

        Return how often something was published since, and at least 1 if the model has changed.
        If the weights do not fit the model, none changes, and each call raises until they do.
        """
        state = self._model.state_dict()
        weights = _weights(state)
        self._read_new()
        if not self._published:
            warnings.warn("no weights are published yet, so the model keeps its own", stacklevel=2)
            return 0
        _refuse_misfit(self._published, weights)
        if self._unreported and (absent := sorted(_absent(weights, self._published))):
            warnings.warn(f"these weights are not published, and stay: {absent}", stacklevel=2)
        copies = _copies(self._model, {name: weights[name] for name in self._published})
        if self._unreported or self._is_loading:
            self._unreported = self._unreported or 1
            self._load(state, copies)
        elif (other := self._differing(weights, self._published)) or copies:
            # A hook may make the same other values of them at each load, which is no change.
            before = {name: weights[name].to("cpu", copy=True) for name in other}
            self._load(state, copies)
            after = self._model.state_dict()
            self._unreported = int(any(not _holds(after[it], before[it]) for it in other))
        count, self._unreported = self._unreported, 0
        return count

    def _read_new(self) -> None:
        # After an error or Ctrl-C, a new reader begins with the whole weights.
        reader, self._reader = self._reader or self._open(), None
        sets = reader.read_new()
        for found in sets:
            if found.kind == "update" and self._published:
                for name, change in _image.decode(found).items():
                    _published.apply(change, self._published[name])
            else:
                self._published = {} if found.kind == "clear" else _whole(found)
        self._unreported += sum(found.kind != "clear" for found in sets)
        self._reader = reader

    def _differing(self, weights: dict[str, torch.Tensor], names: Iterable[str]) -> list[str]:
        return [name for name in names if not _holds(weights[name], self._published[name])]

    def _load(self, own: dict[str, Any], copies: list[str]) -> None:
        """Let the model, whose `state_dict()` is `own`, load the published weights."""
        model, self._is_loading = self._model, True
        state = collections.OrderedDict(self._published)
        if not all(map(_only_copies, model.modules())):
            # Its code may keep or change what it gets, and the next changes apply to these.
            state = copy.deepcopy(state)
        versions = [getattr(it, "_metadata", None) or {} for it in (own, self._published)]
        vars(state)["_metadata"] = {**versions[0], **versions[1]}
        options = {} if state.keys() == own.keys() else {"strict": False}
        tensors = [*model.parameters(), *model.buffers()]
        with torch.inference_mode(any(it.is_inference() for it in tensors)), torch.no_grad():
            result = model.load_state_dict(state, **options)
        if ignored := getattr(result, "unexpected_keys", None):
            message = (
                f"the model's `load_state_dict` ignores {ignored[0]}: to follow it, that must take "
                "the names that its `state_dict` gives"
            )
            raise outlive.Invalid(message)
        if copies and (lost := self._differing(model.state_dict(), copies)):
            message = (
                f"the model's `state_dict` gives a copy of {lost[0]}: to follow it, its "
                "`load_state_dict` must restore that exactly"
            )
            raise outlive.Invalid(message)
        self._is_loading = False


def _only_copies(module: torch.nn.Module) -> bool:
    """Tell whether only the code of `torch.nn` sees the tensors that a module loads."""
    homes = [getattr(getattr(module, it), "__globals__", {}).get("__name__", "") for it in _LOADING]
    has_hooks = getattr(module, "_load_state_dict_pre_hooks", True)
    return not has_hooks and all(home.startswith("torch.nn.") for home in homes)


def _copies(model: torch.nn.Module, weights: dict[str, torch.Tensor]) -> list[str]:
    """Return the weights that are not the model's own memory, and so may hide a change of it."""
    tensors = [*model.parameters(), *model.buffers()]
    own = {it.untyped_storage() for it in tensors if it.layout == torch.strided}
    return [
        name
        for name, weight in weights.items()
        if type(weight) is torch.Tensor
        and weight.numel()
        and (_filling.is_extra_state(name) or weight.untyped_storage() not in own)
    ]


def _holds(weight: torch.Tensor, values: torch.Tensor) -> bool:
    return _is_same(values.to(weight.device, weight.dtype), weight)


def _whole(found: outlive.Set) -> dict[str, torch.Tensor]:
    weights = _image.decode(found) if found.kind == "snapshot" else None
    if not isinstance(weights, dict) or not all(map(torch.is_tensor, weights.values())):
        message = "the region holds something else than a model's weights"
        raise outlive.Invalid(message)
    return weights


def _refuse_misfit(published: dict[str, torch.Tensor], weights: dict[str, torch.Tensor]) -> None:
    for name, values in published.items():
        shape = tuple(values.shape)
        found = tuple(weights[name].shape) if name in weights else "no such weight"
        if found != shape:
            message = f"{name} was published with the shape {shape}; the model has {found}"
            raise outlive.Invalid(message)
        if _shards.is_sharded(weights[name]):
            message = (
                f"{name} is sharded, and its ranks could pull different weights: follow with a "
                "whole model on one rank, and let `set_model_state_dict` broadcast that"
            )
            raise outlive.Invalid(message)
    for name, first in _firsts({name: weights[name] for name in published}).items():
        if not _is_same(published[name], published[first]):
            message = f"the model ties {name} to {first}, and they were published as different"
            raise outlive.Invalid(message)


def _weights(state: dict[str, Any]) -> dict[str, torch.Tensor]:
    weights = {}
    for name, weight in state.items():
        is_tensor = isinstance(weight, torch.Tensor) and not torch.nn.parameter.is_lazy(weight)
        if not is_tensor or weight.is_meta or weight.is_quantized or weight.layout != torch.strided:
            message = (
                f"{name} is no dense tensor with values: only those are published and followed"
            )
            raise TypeError(message)
        weights[name] = weight.detach()
    return weights


def _holders(model: torch.nn.Module) -> list[int]:
    """Return the ranks that hold shards of the model."""
    meshes = {it.device_mesh for it in model.state_dict().values() if _shards.is_sharded(it)}
    return sorted({rank for mesh in meshes for rank in mesh.mesh.flatten().tolist()})


def _gathered(weights: dict[str, Any], *, keeps: bool) -> dict[str, torch.Tensor]:
    """Collect sharded weights one by one, on the host of the rank that `keeps` them."""
    shards = {name: _shards.local(it) for name, it in weights.items() if _shards.is_sharded(it)}
    whole = dict(weights)
    for name, first in _firsts(shards).items():
        # Also a tied one: a rank whose shard is empty cannot see the tie, and would wait.
        weight = _shards.local(weights[name].full_tensor())
        if keeps:
            whole[name] = weight.cpu() if first == name else whole[first]
    return whole


def _firsts(weights: dict[str, torch.Tensor]) -> dict[str, str]:
    """Return for each name the first one that is tied to it, which may be itself."""
    seen: dict[object, str] = {}
    return {name: seen.setdefault(_memory.identity(it), name) for name, it in weights.items()}


def _absent(weights: dict[str, torch.Tensor], published: dict[str, torch.Tensor]) -> list[str]:
    reached = {_memory.identity(weights[name]) for name in published}
    return [name for name, weight in weights.items() if _memory.identity(weight) not in reached]


def _copy(weight: torch.Tensor) -> torch.Tensor:
    """Return the values row by row, in which order changes are counted."""
    # Torch would refuse to write it again outside of inference mode.
    with torch.inference_mode(mode=False):
        memory = torch.empty(weight.shape, dtype=weight.dtype, device=weight.device)
    return memory.copy_(weight)


def _advance(sent: torch.Tensor, weight: torch.Tensor) -> Any:  # noqa: ANN401
    """Make `sent` equal to the weight.

    Return None, or all of it, or the distances between the elements that differed, and these.
    """
    if not weight.numel():
        return None
    is_usable = _memory.is_flat(weight) and weight.nbytes >= _memory.SMALL_BYTES
    new = weight if is_usable else _copy(weight)
    # Bits are compared: numbers that are equal can differ, and NaN can be the same.
    old_bits, new_bits = _memory.bits(sent).view(-1), _memory.bits(new).view(-1)
    if len(new_bits) != new.numel():
        return None if torch.equal(old_bits, new_bits) else sent.copy_(new)
    if new.is_cpu:
        raw = changes(_image.raw(sent), _image.raw(new), new.element_size())
        if not raw[0]:
            return None
        values = torch.frombuffer(raw[1], dtype=new.dtype)
        wide = len(raw[0]) == 8 * len(values)
        distances = torch.frombuffer(raw[0], dtype=torch.int64 if wide else torch.uint16)
    else:
        places = (old_bits != new_bits).nonzero().view(-1)
        if not len(places):
            return None
        distances = places.diff(prepend=places.new_zeros(1))
        values = new_bits[places].view(new.dtype)
    if len(values) > _WHOLE_ABOVE * new.numel():
        return sent.copy_(new)
    # Not from the weight, which another thread may have changed since it was compared.
    _published.apply((distances, values), sent)
    return distances, values


def _is_same(one: torch.Tensor, other: torch.Tensor) -> bool:
    """Compare the bits of two tensors of one shape, on one device."""
    if one is other or one.dtype != other.dtype or not one.numel():
        return bool(one.dtype == other.dtype)
    if any(hasattr(it, "__tensor_flatten__") for it in (one, other)):
        # A wrapper, as of quantized weights, does not show its bits.
        return False
    pair = [_memory.bits(it.detach().resolve_conj().resolve_neg()) for it in (one, other)]
    if all(it.is_contiguous() and not it.storage_offset() and it.nbytes % 8 == 0 for it in pair):
        # Torch compares one element at a time.
        pair = [it.as_strided((it.numel(),), (1,)).view(torch.int64) for it in pair]
    return bool(torch.equal(*pair))
