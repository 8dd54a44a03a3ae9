"""A resume gives each tensor back on its device. The device `meta` stands for a GPU."""

import types

import pytest

torch = pytest.importorskip("torch")
pytest.importorskip("numpy")

from run_support import Value, saved  # noqa: E402

import outlive.torch  # noqa: E402
from outlive._run import _placement  # noqa: E402
from outlive._state import _image  # noqa: E402

LARGE = 1 << 15


@pytest.mark.parametrize("step", [None, 1])
def test_a_part_gets_its_tensors_on_the_device_that_they_had(session, name, monkeypatch, step):
    state = {"far": torch.ones(LARGE), "turned": torch.ones(3, 4)[:, 1:].T, "near": torch.ones(3)}
    with (
        monkeypatch.context() as patched,
        outlive.torch.Run(name, session=session, it=Value(state)) as run,
    ):
        far = ["parts.it.value.far", "parts.it.value.turned"]
        patched.setattr(_image, "_devices_of", lambda _: {"meta": far})
        run.save(1)
    assert saved(session, name, "it")["value"]["far"].is_cpu
    # The second start shows that going back has kept the devices, also on a host without them.
    outlive.torch.Run(name, session=session, step=step, it=(part := Value())).close()
    assert torch.equal(part.value["far"], state["far"])
    monkeypatch.setattr(_placement, "_exists", lambda _: True)
    outlive.torch.Run(name, session=session, it=(part := Value())).close()
    assert [it.device.type for it in part.value.values()] == ["meta", "meta", "cpu"]
    assert part.value["turned"].stride() == state["turned"].stride()


@pytest.mark.parametrize(
    ("before", "now", "has_room", "expected"),
    [
        (["cuda:0"] * 3, ["cuda:0"], True, ["cuda:0"] * 3),
        (["cuda:1"] * 3, ["cuda:0"], True, ["cuda:0"] * 3),
        (["cuda:0"] * 3, ["cpu"], True, [None] * 3),
        (["cuda:0"] * 3, ["cuda:0"], False, [None, None, "cuda:0"]),
        (
            ["cuda:2", "cuda:3", "cuda:3"],
            ["cuda:0", "cuda:1"],
            True,
            ["cuda:0", "cuda:1", "cuda:1"],
        ),
        (["cuda:0", "cuda:0", "cuda:1"], ["cuda:0"], True, ["cuda:0", "cuda:0", "cuda:1"]),
        (["cuda:0", "cuda:0", "cuda:7"], ["cuda:0"], True, ["cuda:0", "cuda:0", None]),
    ],
)
def test_tensors_follow_the_weights_of_the_job(monkeypatch, before, now, has_room, expected):
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 2)
    monkeypatch.setattr(_placement, "_has_room", lambda *_: has_room)
    names, devices = ["model.a", "model.b", "average.a"], {}
    for name, device in zip(names, before, strict=True):
        devices.setdefault(device, []).append(name)
    entries = dict.fromkeys(names, _image.Stored(0, torch.float32, (LARGE,)))
    weights = [types.SimpleNamespace(device=torch.device(it), is_meta=False) for it in now]
    found = _image.Contents(entries, [], None, None, devices)
    chosen = _placement.choose(found, weights=weights, moving=("model.",), on_host=())
    assert [chosen.get(name) and str(chosen[name]) for name in names] == expected


@pytest.mark.skipif(not torch.cuda.is_available(), reason="it needs a GPU")
def test_an_average_on_a_gpu_goes_on(session, name):
    model, average = torch.nn.Linear(300, 300).cuda(), Value(torch.ones(300, 300).cuda())
    with outlive.torch.Run(name, session=session, model=model, average=average) as run:
        run.save(1)
    outlive.torch.Run(name, session=session, model=model, average=(loaded := Value())).close()
    assert torch.equal(loaded.value, average.value)
