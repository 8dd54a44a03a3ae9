"""Weights that others follow while they are trained.

    published = outlive.weights.Publisher("policy", model)  # in the trainer
    published.publish()  # after a step: sends what has changed

    followed = outlive.weights.Follower("policy", model)  # in every generator
    followed.pull()  # applies what is new

Followers read one-sidedly, so the trainer does not notice how many there are. After a step with a
small learning rate, most of a model's 16-bit weights are the same as before, and are not sent.
"""

from __future__ import annotations

from typing import Any

import torch

import outlive
from outlive import _image
from outlive._closing import Closing
from outlive._outlive import changes
from outlive._room import make_room, open_region

# Integers of the same width, to compare bits: numbers that are equal can differ, and NaN can be the
# same.
_BITS = {1: torch.int8, 2: torch.int16, 4: torch.int32, 8: torch.int64}
# An element that is named takes about twice its room.
_WHOLE_ABOVE = 0.5
# Room for changes beside that for two whole states.
_SPARE = 1 << 20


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
        """Publish the weights as they are, in a region of this name."""
        self._model = model
        self._sent = {name: weight.clone() for name, weight in _weights(model).items()}
        parts = _image.encode(self._sent)
        size = _image.size(parts)
        session = session or outlive.connect()
        updates = 2 * size + _SPARE
        self._region = open_region(
            session, name, size, slots=2, updates=updates, copies=copies, take_over=True
        )
        if size > self._region.max_snapshot:
            make_room(self._region, size)
            self._region.resize(session.describe(name).size + updates)
        self._region.save(*parts)

    def publish(self) -> int:
        """Send what has changed since the last call. Return how many bytes that were."""
        changed = {}
        for name, weight in _weights(self._model).items():
            sent = self._sent[name]
            change = _change(sent, weight)
            if change is not None:
                sent.copy_(weight)
                changed[name] = change
        if not changed:
            return 0
        update = b"".join(_image.encode(changed))
        try:
            return self._region.append(update).bytes
        except (outlive.Full, outlive.TooLarge):
            # A whole state makes room for more changes.
            return self._region.save(*_image.encode(self._sent)).bytes

    def close(self) -> None:
        """Let others publish. Followers keep what they have."""
        self._region.close()


class Follower:
    """Gives a model the weights that are published."""

    def __init__(
        self, name: str, model: torch.nn.Module, *, session: outlive.Session | None = None
    ) -> None:
        """Follow the weights in the region of this name. `pull` applies them."""
        self._model = model
        self._reader = (session or outlive.connect()).read(name)

    def pull(self) -> int:
        """Apply what is new to the model. Return how often something was published since."""
        found = self._reader.read_new()
        weights = _weights(self._model)
        for published in found:
            for name, change in _image.decode(published).items():
                _apply(change, weights[name])
        return len(found)


def _weights(model: torch.nn.Module) -> dict[str, torch.Tensor]:
    return {name: weight.detach() for name, weight in model.state_dict().items()}


def _change(old: torch.Tensor, new: torch.Tensor) -> Any:  # noqa: ANN401
    """Return None, or the new weight, or the distances between elements that differ, and these."""
    bits = _BITS.get(new.element_size())
    if bits is None or not new.is_contiguous():
        return None if torch.equal(old, new) else new
    if not new.numel():
        return None
    if new.is_cpu:
        raw = changes(_image.raw(old), _image.raw(new), new.element_size())
        if not raw[0]:
            return None
        values = torch.frombuffer(raw[1], dtype=new.dtype)
        wide = len(raw[0]) == 8 * len(values)
        distances = torch.frombuffer(raw[0], dtype=torch.int64 if wide else torch.uint16)
    else:
        flat = new.view(-1)
        places = (old.view(-1).view(bits) != flat.view(bits)).nonzero().view(-1)
        if not len(places):
            return None
        distances, values = places.diff(prepend=places.new_zeros(1)), flat[places]
    return new if len(values) > _WHOLE_ABOVE * new.numel() else (distances, values)


def _apply(change: Any, weight: torch.Tensor) -> None:  # noqa: ANN401
    if isinstance(change, torch.Tensor):
        weight.copy_(change)
        return
    distances, values = change
    places = distances.to(weight.device, torch.int64).cumsum(0)
    weight.view(-1)[places] = values.to(weight.device)
