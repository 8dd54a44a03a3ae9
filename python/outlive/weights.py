"""Weights that others follow while they are trained.

    published = outlive.weights.Publisher("policy", model)  # in the trainer
    published.publish()  # after a step: sends what has changed

    followed = outlive.weights.Follower("policy", model)  # in every generator
    followed.pull()  # applies what is new

Followers read one-sidedly, so the trainer does not notice how many there are. After a step with a
small learning rate, most of a model's 16-bit weights are the same as before, and are not sent.
"""

from __future__ import annotations

import contextlib
import warnings
from functools import partial
from typing import Any

import torch

import outlive
from outlive import _contents, _published
from outlive._closing import Closing
from outlive._outlive import changes
from outlive._room import make_room, open_region, read, set_copies
from outlive._state import _filling, _image, _memory

# An element that is named takes about twice its room.
_WHOLE_ABOVE = 0.5


class Publisher(Closing):
    """Publishes the weights of a model.

    Publishing the same weights elsewhere stops this one.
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
        weights = _weights(model)
        self._sent: dict[str, torch.Tensor] = {}
        # Of the weights that followers have. None while it is not known what they have.
        self._outline: object = None
        size = _image.measure(weights)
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
        try:
            self.publish()
        except BaseException:
            with contextlib.suppress(outlive.Error):
                self._region.close()
            raise

    def publish(self) -> int:
        """Send what has changed since the last call. Return how many bytes that were.

        After an error, such as an outage, the next call sends all weights.
        """
        weights = _weights(self._model)
        firsts = _firsts(weights)
        outline = [
            (name, it.dtype, it.shape, it.device, firsts[name]) for name, it in weights.items()
        ]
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

    def close(self) -> None:
        """Let others publish. Followers keep what they have."""
        self._region.close()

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
        parts = _image.encode(self._sent)
        size = _image.size(parts)
        if size > self._region.max_snapshot:
            make_room(self._session, self._region, size)
            self._region.resize(
                self._session.describe(self._region.name).size + _published.room(size)
            )
        return self._region.save(*parts, label=_published.LABEL, copy=False).bytes


class Follower:
    """Gives a model the weights that are published."""

    def __init__(
        self, name: str, model: torch.nn.Module, *, session: outlive.Session | None = None
    ) -> None:
        """Follow the weights in the region of this name. `pull` applies them."""
        self._model = model
        self._open = partial(read, session or outlive.connect(), name, lambda reader: reader)
        self._reader: outlive.Reader = self._open()
        # Of the model, when it last got weights.
        self._writes: object = None
        self._has_gap = False
        # What was read stays here until it is applied, so an error loses nothing.
        self._unapplied: list[outlive.Set] = []
        self._shapes: dict[str, torch.Size] = {}

    def pull(self) -> int:
        """Apply what is new to the model. Return how often something was published since.

        If the weights do not fit the model, none changes, and each call raises until they do.
        """
        weights = _weights(self._model)
        # Ctrl-C may come between the read and the keeping of its result.
        has_gap, self._has_gap = self._has_gap, True
        try:
            self._unapplied += self._reader.read_new()
        except outlive.Error:
            self._has_gap = has_gap
            raise
        count = sum(published.kind != "clear" for published in self._unapplied)
        only_changes = all(published.kind == "update" for published in self._unapplied)
        if has_gap or (only_changes and self._writes not in (None, _writes(self._model))):
            # Changes fit only the weights that were published before them.
            reader = self._open()
            self._reader, self._unapplied = reader, list(reader.read_new())
        self._has_gap = False
        whole = [at for at, published in enumerate(self._unapplied) if published.kind != "update"]
        del self._unapplied[: max(whole, default=0)]
        while self._unapplied:
            if self._unapplied[0].kind != "clear":
                self._apply(self._unapplied[0], weights)
                self._writes = _writes(self._model)
            del self._unapplied[0]
        return count

    def _apply(self, published: outlive.Set, weights: dict[str, torch.Tensor]) -> None:
        changes = _image.decode(published)
        if published.kind == "snapshot":
            if not isinstance(changes, dict) or not all(map(torch.is_tensor, changes.values())):
                message = "the region holds something else than a model's weights"
                raise outlive.Invalid(message)
            self._shapes = {name: weight.shape for name, weight in changes.items()}
        for name, shape in self._shapes.items():
            if name not in weights or weights[name].shape != shape:
                found = tuple(weights[name].shape) if name in weights else "no such weight"
                message = (
                    f"{name} was published with the shape {tuple(shape)}; the model has {found}"
                )
                raise outlive.Invalid(message)
        firsts = _firsts({name: weights[name] for name in self._shapes})
        for name, first in firsts.items():
            if not _is_same(changes.get(name), changes.get(first)):
                message = f"the model ties {name} to {first}, and they were published as different"
                raise outlive.Invalid(message)
        if published.kind == "snapshot" and (absent := sorted(_absent(weights, self._shapes))):
            warnings.warn(f"these weights are not published, and stay: {absent}", stacklevel=3)
        for name, change in changes.items():
            if firsts[name] == name:
                _published.apply(change, weights[name])
        self._hand_over({name: weights[name] for name in self._shapes})

    def _hand_over(self, weights: dict[str, torch.Tensor]) -> None:
        """Let the model load these weights, if its `state_dict()` gives copies of some."""
        state = self._model.state_dict()
        copies = [
            name
            for name, weight in weights.items()
            if type(weight) is torch.Tensor
            and weight.numel()
            and (_filling.is_extra_state(name) or weight.data_ptr() != state[name].data_ptr())
        ]
        if not copies:
            return
        # This dictionary carries the versions of the modules.
        state.clear()
        state.update(weights)
        with torch.inference_mode(any(it.is_inference() for it in self._model.parameters())):
            self._model.load_state_dict(state, strict=False)
        state = self._model.state_dict()
        for name in copies:
            if not _is_same(_copy(weights[name]).cpu(), _copy(state[name].detach()).cpu()):
                message = (
                    f"the model's `state_dict` gives a copy of {name}: to follow it, its "
                    "`load_state_dict` must restore that exactly"
                )
                raise outlive.Invalid(message)


def _weights(model: torch.nn.Module) -> dict[str, torch.Tensor]:
    weights = {}
    for name, weight in model.state_dict().items():
        is_tensor = isinstance(weight, torch.Tensor) and not torch.nn.parameter.is_lazy(weight)
        if not is_tensor or weight.is_meta or weight.is_quantized or weight.layout != torch.strided:
            message = (
                f"{name} is no dense tensor with values: only those are published and followed"
            )
            raise TypeError(message)
        weights[name] = weight.detach()
    return weights


def _writes(model: torch.nn.Module) -> list[tuple[int, int]]:
    """Return what changes with each write to the model that torch counts."""
    tensors = [*model.parameters(), *model.buffers()]
    return [(id(it), 0 if it.is_inference() else it._version) for it in tensors]  # noqa: SLF001


def _firsts(weights: dict[str, torch.Tensor]) -> dict[str, str]:
    """Return for each name the first one that is tied to it, which may be itself."""
    seen: dict[object, str] = {}
    return {name: seen.setdefault(_memory.identity(it), name) for name, it in weights.items()}


def _absent(weights: dict[str, torch.Tensor], published: dict[str, torch.Size]) -> list[str]:
    reached = {_memory.identity(weights[name]) for name in published}
    return [name for name, weight in weights.items() if _memory.identity(weight) not in reached]


def _copy(weight: torch.Tensor) -> torch.Tensor:
    """Return the values row by row, in which order changes are counted."""
    return torch.empty(weight.shape, dtype=weight.dtype, device=weight.device).copy_(weight)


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


def _is_same(one: Any, other: Any) -> bool:  # noqa: ANN401
    if one is other or one is None or type(one) is not type(other):
        return one is other
    if isinstance(one, tuple):
        return all(map(_is_same, one, other))
    return bytes(_image.raw(one)) == bytes(_image.raw(other))
