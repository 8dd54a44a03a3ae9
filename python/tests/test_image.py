"""A round trip through an image gives what `torch.save` and `torch.load` give."""

# ruff: noqa: SLF001

import collections
import copy
import copyreg
import dataclasses
import datetime as dt
import inspect
import json
import random
import sys
import time
import types
from pathlib import Path

import pytest

import outlive

torch = pytest.importorskip("torch")
np = pytest.importorskip("numpy")

import states  # noqa: E402
from states import drawn, filed, observed  # noqa: E402

import outlive.torch  # noqa: E402
from outlive._state import _filling, _image  # noqa: E402
from outlive._state._staging import Staging  # noqa: E402

nn, schedulers = torch.nn, torch.optim.lr_scheduler
pytestmark = pytest.mark.filterwarnings("ignore::UserWarning", "ignore::DeprecationWarning")
FIXTURES = Path(__file__).parent / "fixtures"


def image_of(state):
    return bytearray(b"".join(_image.encode(state)))


def back(state):
    return _image.decode(image_of(state), own=True)


def header_of(image):
    return json.loads(image[8 : 8 + int.from_bytes(image[:8], "little")])


def test_drawn_states_come_back_as_from_a_file_of_torch():
    staging = Staging()
    for seed in range(300):
        state = drawn(seed)
        expected, image = observed(filed(state)), image_of(state)
        assert observed(_image.decode(image)) == expected, f"seed {seed}"
        assert b"".join(staging.stage(state).parts()) == image, f"seed {seed}"
        assert _image.measure(state) == len(image), f"seed {seed}"


def test_drawn_states_come_back_from_a_region(session, name):
    for seed in range(300, 320):
        state = drawn(seed)
        outlive.torch.save(state, name, session=session)
        reader, expected = session.read(name), observed(filed(state))
        assert observed(outlive.torch.load(name, session=session)) == expected, f"seed {seed}"
        assert observed(_filling.load_state(reader, reader.snapshot())) == expected, f"seed {seed}"


def test_every_dtype_comes_back_also_those_that_torch_cannot_save():
    for dtype in states.PLAIN_DTYPES:
        base = states.noise(random.Random(1), dtype, 1 << 16)
        for state in (base, base.view(-1, 4).T, base[3:9:2], base[:4].view(1, 4)[:, 0], base[0]):
            assert observed(back(state)) == observed(state), dtype
            assert observed(_image.decode(image_of(state))) == observed(state), dtype
    for dtype in map(np.dtype, states.NUMPY_DTYPES):
        found = back(np.zeros(2, dtype)).dtype
        assert (repr(found), found.metadata) == (repr(dtype), dtype.metadata)


def test_what_a_file_of_torch_loses_comes_back_too():
    state = [torch.eye(2).to_sparse().requires_grad_(), dt.time(1, fold=1), torch.channels_last]
    assert observed(back(state)) == observed(state)


def test_shared_memory_is_stored_once_and_shared_again():
    flat = torch.randn(1 << 18)
    state = {
        "rows": flat.view(512, 512),
        "tied": flat.view(512, 512).T,
        "as": flat.view(torch.int16),
    }
    assert _image.measure(state) < flat.nbytes + 4096
    found = back(state)
    assert observed(found) == observed(state)
    found["rows"][1, 2] = 7
    assert found["tied"][2, 1] == 7
    assert _image.measure(flat[-4:]) < 4096, "a view does not bring its whole storage"
    assert back(flat[-4:]).storage_offset() == len(flat) - 4


def test_tensors_of_their_own_are_aligned_as_those_of_torch():
    # The sums of some math libraries depend on it.
    found = back([torch.randn(3), torch.randn(100_001), torch.randn(300, 301).T])
    assert [tensor.data_ptr() % 64 for tensor in found] == [0, 0, 0]


def test_a_save_leaves_a_small_buffer_resizable():
    observer = torch.ao.quantization.PerChannelMinMaxObserver()
    observer(torch.randn(2, 2))
    image_of(observer.state_dict())
    observer.min_val.resize_(100)


def tied():
    model = nn.Sequential(nn.Embedding(9, 4), nn.Linear(4, 9))
    model[1].weight = model[0].weight
    return model


MODULES = {
    "batch norm": lambda: nn.BatchNorm2d(3),
    "instance norm": lambda: nn.InstanceNorm1d(3, track_running_stats=True),
    "channels last": lambda: nn.Conv2d(3, 4, 3).to(memory_format=torch.channels_last),
    "lstm": lambda: nn.LSTM(3, 4, 2, bidirectional=True),
    "transformer": lambda: nn.Transformer(4, 2, 1, 1, 4),
    "tied": tied,
    "lazy": lambda: nn.Sequential(nn.LazyLinear(3), nn.LazyBatchNorm1d()),
    "spectral norm": lambda: nn.utils.spectral_norm(nn.Linear(3, 3)),
    "orthogonal": lambda: nn.utils.parametrizations.orthogonal(nn.Linear(3, 4)),
    "averaged": lambda: torch.optim.swa_utils.AveragedModel(nn.Linear(3, 3)),
    "quantized": lambda: torch.ao.quantization.quantize_dynamic(nn.Sequential(nn.Linear(4, 4))),
    "observer": torch.ao.quantization.FakeQuantize,
    "scaler": lambda: torch.amp.GradScaler("cpu"),
}


@pytest.mark.parametrize("kind", MODULES)
def test_the_modules_of_torch_come_back(kind):
    state, other = MODULES[kind]().state_dict(), MODULES[kind]()
    assert observed(back(state)) == observed(filed(state))
    other.load_state_dict(back(state))
    assert observed(other.state_dict()) == observed(state)


OPTIMIZERS = {
    name: (kind, {})
    for name, kind in vars(torch.optim).items()
    if inspect.isclass(kind) and issubclass(kind, torch.optim.Optimizer) and name != "Optimizer"
} | {
    "fused AdamW": (torch.optim.AdamW, {"fused": True}),
    "SGD with momentum": (torch.optim.SGD, {"momentum": 0.9}),
}


@pytest.mark.parametrize("kind", OPTIMIZERS)
def test_the_optimizers_of_torch_go_on_bit_for_bit(kind):
    def make():
        torch.manual_seed(0)
        model, data = MODULES["channels last"](), torch.randn(2, 3, 5, 5)
        if kind in ("SparseAdam", "Muon", "LBFGS"):
            model, data = nn.Embedding(9, 4, sparse=kind == "SparseAdam"), torch.tensor([1, 4, 4])
        optimizer = OPTIMIZERS[kind][0](model.parameters(), lr=0.01, **OPTIMIZERS[kind][1])

        def loss():
            optimizer.zero_grad()
            value = model(data).square().mean()
            value.backward()
            return value

        return model, optimizer, lambda: [optimizer.step(loss) for _ in range(2)]

    (model, optimizer, train), (again, its_optimizer, train_again) = make(), make()
    train()
    state = model.state_dict(), optimizer.state_dict()
    found = back(state)
    assert observed(found) == observed(filed(state))
    again.load_state_dict(found[0])
    its_optimizer.load_state_dict(found[1])
    train()
    train_again()
    assert observed(again.state_dict()) == observed(model.state_dict())


def two(optimizer):
    return [schedulers.ConstantLR(optimizer), schedulers.MultiStepLR(optimizer, [1, 4])]


SCHEDULERS = {
    "LambdaLR": lambda it: schedulers.LambdaLR(it, lambda step: np.cos(step / 9)),
    "MultiplicativeLR": lambda it: schedulers.MultiplicativeLR(it, lambda _: 0.9),
    "StepLR": lambda it: schedulers.StepLR(it, 2),
    "MultiStepLR": lambda it: schedulers.MultiStepLR(it, [2, 5, 5]),
    "ConstantLR": schedulers.ConstantLR,
    "LinearLR": schedulers.LinearLR,
    "ExponentialLR": lambda it: schedulers.ExponentialLR(it, 0.9),
    "PolynomialLR": schedulers.PolynomialLR,
    "CosineAnnealingLR": lambda it: schedulers.CosineAnnealingLR(it, 9),
    "CosineAnnealingWarmRestarts": lambda it: schedulers.CosineAnnealingWarmRestarts(it, 2),
    "CyclicLR": lambda it: schedulers.CyclicLR(it, 0.01, 0.1, 2),
    "OneCycleLR": lambda it: schedulers.OneCycleLR(it, 0.1, 20),
    "ReduceLROnPlateau": lambda it: schedulers.ReduceLROnPlateau(it, patience=1),
    "SequentialLR": lambda it: schedulers.SequentialLR(it, two(it), [2]),
    "ChainedScheduler": lambda it: schedulers.ChainedScheduler(two(it)),
    "SWALR": lambda it: torch.optim.swa_utils.SWALR(it, 0.05),
}


@pytest.mark.parametrize("kind", SCHEDULERS)
def test_the_schedulers_of_torch_go_on(kind):
    def make():
        optimizer = torch.optim.SGD([nn.Parameter(torch.ones(1))], lr=0.1, momentum=0.9)
        return optimizer, SCHEDULERS[kind](optimizer)

    def rates(optimizer, scheduler):
        for _ in range(3):
            optimizer.step()
            scheduler.step(*([1.0] if kind == "ReduceLROnPlateau" else []))
            yield optimizer.param_groups[0]["lr"]

    first, second = make(), make()
    list(rates(*first))
    state = [part.state_dict() for part in first]
    assert observed(back(state)) == observed(filed(state))
    for part, found in zip(second, back(state), strict=True):
        part.load_state_dict(found)
    assert list(rates(*second)) == list(rates(*first))


def test_a_tensor_that_consists_of_others_comes_back():
    two_tensor = pytest.importorskip("torch.testing._internal.two_tensor").TwoTensor
    weight = nn.Parameter(two_tensor(torch.ones(2), torch.zeros(2)))
    found = back(weight)
    assert (type(found), found.a.tolist(), found.b.tolist()) == (two_tensor, [1, 1], [0, 0])
    assert isinstance(found, nn.Parameter)
    assert found.requires_grad


@dataclasses.dataclass
class Vocabulary:
    words: list

    def __getstate__(self):
        return tuple(self.words)

    def __setstate__(self, state):
        self.words = list(state)
        self.index = {word: at for at, word in enumerate(state)}


class Cached(dict):
    def __getstate__(self):
        return {**vars(self), "cache": None}


class Counted(list):
    def __setstate__(self, state):
        vars(self).update(state, count=len(self))


@dataclasses.dataclass
class Reduced:
    def __reduce__(self):
        return dict, ()


class Packed(torch.Tensor):
    def __setstate__(self, state):
        self.bits = 8


def test_what_a_class_says_of_its_state_counts():
    cached, counted = Cached(a=1), Counted([1, 2])
    cached.cache = open
    cached.size = counted.size = 3
    for value in (Vocabulary(["a", "b"]), cached, counted, Counted()):
        found, expected = back(value), filed(value)
        assert (type(found), found, vars(found)) == (type(expected), expected, vars(expected))
    packed = torch.ones(1).as_subclass(Packed)
    packed.bits = 4
    for value, says in ((Reduced(), "`__reduce__` needs pickle"), (packed, "pickles itself")):
        with pytest.raises(TypeError, match=f"^x is a .*{says}"):
            _image.check({"x": value})


def refused():
    class Local(dict):
        pass

    cycle, deep, freed = [], [], torch.ones(4)
    cycle.append(cycle)
    for _ in range(200):
        deep = [deep]
    freed.untyped_storage().resize_(0)
    return [
        (object(), "is a object"),
        (nn.ReLU(), "is a ReLU"),
        ({print: 1}, "<key .*> is a builtin_function"),
        (collections.defaultdict(lambda: 0), "default_factory is a function"),
        (Local(), "is a Local, and a load would not find"),
        (cycle, "0 contains itself"),
        (deep, "is nested more than"),
        (np.ma.array([1]), "is a MaskedArray"),
        (torch.nested.nested_tensor([torch.ones(1)]), "is a tensor of a kind .* nested"),
        (freed, "is a tensor of a kind .* freed"),
    ]


def test_what_cannot_be_kept_is_refused_by_its_path():
    for value, says in refused():
        with pytest.raises(TypeError, match=rf"^parts\.1\b.*{says}"):
            _image.check({"parts": [None, value]})


def test_a_load_imports_nothing_and_makes_only_containers(monkeypatch):
    image = image_of(states.Config(1))
    monkeypatch.delitem(sys.modules, "states")
    with pytest.raises(ValueError, match=r"states\.Config: import or define"):
        _image.decode(image)
    assert "states" not in sys.modules
    for other in (print, Path):
        monkeypatch.setitem(sys.modules, "states", types.SimpleNamespace(Config=other))
        with pytest.raises(ValueError, match="the state holds a"):
            _image.decode(image)


def version_1():
    return {
        "model": {"w": torch.arange(6.0).view(2, 3), "n": torch.tensor(3), "e": torch.empty(0, 2)},
        "half": torch.ones(3, dtype=torch.bfloat16),
        "rest": [
            1,
            2**80,
            2.5,
            float("inf"),
            float("nan"),
            None,
            "é",
            (1, (True,)),
            {(1, "x"): {}},
        ],
    }


def test_an_image_of_version_1_opens(session, name):
    with session.open(name, size="1MiB") as region:
        region.save((FIXTURES / "image-1.safetensors").read_bytes())
    assert observed(outlive.torch.load(name, session=session)) == observed(version_1())
    weight = torch.zeros(2, 3)
    outlive.torch.load_into({"model": {"w": weight}}, name, session=session)
    assert torch.equal(weight, version_1()["model"]["w"])


def test_older_builds_read_a_plain_state_and_refuse_any_other():
    old, new = (
        header_of((FIXTURES / "image-1.safetensors").read_bytes()),
        header_of(image_of(version_1())),
    )
    trees = [json.dumps(json.loads(it.pop("__metadata__")["outlive.tree"])) for it in (old, new)]
    assert (old, trees[0]) == (new, trees[1])
    for state in (torch.ones(2, 3).T, tied().state_dict(), b"", [[]] * 2):
        header = header_of(image_of(state))
        # They look this name up among the tensors.
        wanted = json.loads(header["__metadata__"]["outlive.tree"])["#"]
        assert wanted not in header
        assert "upgrade outlive" in wanted


def test_a_later_version_and_a_short_image_are_refused():
    image = image_of([b"", torch.ones(4)])
    with pytest.raises(ValueError, match="format 3: upgrade"):
        _image.decode(image.replace(rb"version\":2", rb"version\":3"))
    with pytest.raises(ValueError, match="lacks bytes of 1"):
        _image.decode(image[:-1])


def test_safetensors_opens_every_image_and_reads_true_values():
    safetensors = pytest.importorskip("safetensors")
    for seed in range(100):
        safetensors.deserialize(bytes(image_of(drawn(seed))))
    flat = torch.randn(24)
    state = {
        "last": torch.randn(2, 3, 4, 5).contiguous(memory_format=torch.channels_last),
        "q": flat[:12].view(3, 4).T,
        "k": flat[12::2],
        "positions": torch.arange(4).expand(2, 4),
        "array": np.arange(6).reshape(2, 3).T,
    }
    load = pytest.importorskip("safetensors.torch").load
    found = load(bytes(image_of({**state, "conj": torch.randn(2, dtype=torch.complex64).conj()})))
    assert found.keys() == {*state, "conj:raw"}
    assert all(torch.equal(found[key], torch.as_tensor(state[key])) for key in state)


def test_transformers_and_accelerate_open_a_model_with_tied_weights(tmp_path):
    transformers, accelerate = (
        pytest.importorskip("transformers"),
        pytest.importorskip("accelerate"),
    )
    config = transformers.GPT2Config(vocab_size=16, n_positions=8, n_embd=8, n_layer=1, n_head=2)
    model, other = transformers.GPT2LMHeadModel(config), transformers.GPT2LMHeadModel(config)
    config.save_pretrained(tmp_path)
    (tmp_path / "model.safetensors").write_bytes(image_of(model.state_dict()))
    accelerate.load_checkpoint_in_model(other, str(tmp_path / "model.safetensors"))
    for found in (other, transformers.GPT2LMHeadModel.from_pretrained(tmp_path)):
        assert found.lm_head.weight is found.transformer.wte.weight
        pairs = zip(found.parameters(), model.parameters(), strict=True)
        assert all(torch.equal(*pair) for pair in pairs)


def layouts(side):
    """Tensors with the same values and other memory."""
    values = torch.randn(side, side, dtype=torch.complex64)
    return [
        values,
        values.T.contiguous().T,
        values.repeat_interleave(2, 1)[:, ::2],
        torch.cat([values, values])[side:],
        values.conj().resolve_conj().conj(),
        nn.Parameter(values.clone()),
    ]


@pytest.mark.parametrize("side", [3, 100])
def test_load_into_is_right_for_any_two_layouts(session, name, side):
    saved = layouts(side)
    saved += [saved[0][:], saved[0].T.T, saved[0].to_sparse()]
    outlive.torch.save(states.Config(saved), name, session=session)
    for kind in range(6):
        into = [layouts(side)[kind] for _ in saved]
        before = [(tensor.stride(), tensor._version) for tensor in into]
        outlive.torch.load_into(states.Config(into), name, session=session)
        for tensor, (strides, version) in zip(into, before, strict=True):
            assert torch.equal(tensor, saved[0])
            assert tensor.stride() == strides
            assert tensor._version > version, "autograd notices the change"


def test_load_into_treats_ties_as_load_state_dict_does(session, name):
    def make(is_tied):
        model = nn.Sequential(nn.Embedding(300, 200), nn.Linear(200, 300))
        if is_tied:
            model[1].weight = model[0].weight
        model.register_buffer("row", model[1].weight.data[7] if is_tied else torch.randn(200))
        return model

    for is_saved_tied in (False, True):
        saved = make(is_saved_tied).state_dict()
        outlive.torch.save(saved, name, session=session)
        for is_tied in (False, True):
            ours, theirs = make(is_tied), make(is_tied)
            outlive.torch.load_into(ours.state_dict(), name, session=session)
            theirs.load_state_dict(copy.deepcopy(saved))
            assert observed(ours.state_dict()) == observed(theirs.state_dict())


def test_load_into_refuses_what_it_cannot_fill(session, name):
    sparse, quantized = torch.eye(2).to_sparse(), MODULES["quantized"]().state_dict()
    outlive.torch.save([sparse, quantized, torch.ones(2, device="meta")], name, session=session)
    for into, says in (
        ([sparse], "cannot be filled in place"),
        ([None, quantized], "cannot be filled in place"),
        ([None, None, torch.ones(2)], "saved without values"),
        ([nn.UninitializedParameter()], "has no memory"),
    ):
        with pytest.raises(outlive.Invalid, match=says):
            outlive.torch.load_into(into, name, session=session)


@pytest.fixture
def mesh():
    fake = pytest.importorskip("torch.testing._internal.distributed.fake_pg")
    pytest.importorskip("torch.distributed.tensor")
    torch.distributed.init_process_group("fake", rank=1, world_size=2, store=fake.FakeStore())
    yield torch.distributed.device_mesh.init_device_mesh("cpu", (2,), mesh_dim_names=("data",))
    torch.distributed.destroy_process_group()


def test_a_rank_gets_its_shard_back_only_on_the_same_mesh(session, name, mesh):
    tensors = torch.distributed.tensor

    def sharded(placement):
        local = torch.randn(2, 4)
        return tensors.DTensor.from_local(local, mesh, [placement], shape=(5, 4), stride=(4, 1))

    strided = tensors.placement_types._StridedShard(0, split_factor=2)
    placements = [tensors.Shard(0), tensors.Replicate(), tensors.Partial("max"), strided]
    state = [nn.Parameter(sharded(placements[0])), *map(sharded, placements)]
    image = image_of(state)
    for found, saved in zip(_image.decode(image, meshes=_image.meshes(state)), state, strict=True):
        assert (found.shape, found.placements) == (saved.shape, saved.placements)
        assert isinstance(found, nn.Parameter) == found.requires_grad == saved.requires_grad
        assert torch.equal(found.to_local(), saved.to_local())
    assert torch.equal(_image.decode(image)[0].local, state[0].to_local())
    other = torch.distributed.device_mesh.DeviceMesh("cpu", [1, 0], mesh_dim_names=("data",))
    with pytest.raises(ValueError, match="start the same ranks"):
        _image.decode(image, meshes=[other])

    outlive.torch.save(state, name, session=session)
    into = sharded(tensors.Shard(0))
    outlive.torch.load_into([into], name, session=session)
    assert torch.equal(into.to_local(), state[0].to_local())
    for wrong in (sharded(tensors.Shard(1)), torch.zeros(2, 4)):
        with pytest.raises(outlive.Invalid, match="is sharded as"):
            outlive.torch.load_into([wrong], name, session=session)


class Unshaped(nn.UninitializedParameter):
    def __new__(cls):
        return super().__new__(cls)


class OwnBits(np.random.PCG64):
    pass


@pytest.mark.parametrize(
    "make",
    [
        time.localtime,
        FIXTURES.stat,
        Unshaped,
        lambda: np.random.RandomState(OwnBits()),
        lambda: torch.sparse_csr_tensor([0, 2], [1, 0], [1.0, 2.0], check_invariants=False),
    ],
)
def test_what_a_load_could_not_rebuild_does_not_replace_a_state(session, name, make):
    outlive.torch.save({"odd": 1}, name, session=session)
    with pytest.raises(TypeError, match=r"odd is a .* could not rebuild"):
        outlive.torch.save({"odd": make()}, name, session=session)
    assert outlive.torch.load(name, session=session) == {"odd": 1}


def test_a_sparse_tensor_still_requires_grad():
    for tensor in (torch.eye(2).to_sparse(), torch.eye(2).to_sparse_csr()):
        assert back(tensor.requires_grad_()).requires_grad


class Recent(list):
    def __reduce__(self):
        return Recent, (self[-2:],)


class Forgetful:
    def __getstate__(self):
        return None


class Initialized(Forgetful, collections.OrderedDict):
    def __init__(self):
        self.hits = 0


class Made(Forgetful, dict):
    def __new__(cls):
        made = super().__new__(cls)
        made.hits = 0
        return made


class Mirrored(dict):
    def __init__(self, **items):
        for key, item in items.items():
            self[key] = item

    def __setitem__(self, key, item):
        vars(self)[key] = Mirrored(**item) if isinstance(item, dict) else item
        super().__setitem__(key, vars(self)[key])


class MirroredAnew(Forgetful, Mirrored):
    pass


class Dotted(collections.OrderedDict):
    def __init__(self):
        self.__dict__ = self


class Window(collections.deque):
    def __init__(self, size):
        super().__init__([1], size)


@dataclasses.dataclass
class Registered:
    count: int = 1


copyreg.pickle(Registered, lambda _: (Registered, (9,)))


class Halved(torch.Tensor):
    def __reduce_ex__(self, protocol):
        return self.as_subclass(torch.Tensor).half().__reduce_ex__(protocol)


@pytest.mark.parametrize(
    "make",
    [
        Initialized,
        Dotted,
        Made,
        Registered,
        Halved,
        lambda: Recent([1, 2, 3]),
        lambda: MirroredAnew(a=1),
    ],
)
def test_what_pickle_would_rebuild_differently_is_refused(make):
    with pytest.raises(TypeError, match=rf"^x is a {type(make()).__name__}, which .*pickle"):
        _image.check({"x": make()})


def test_code_of_a_container_that_changes_nothing_is_no_obstacle():
    for value in (Recent([1]), Mirrored(a={"b": torch.ones(2), "c": float("nan")}), Window(3)):
        assert observed(back(value)) == observed(value)
    for seed in range(20):
        _image.check(Recent([drawn(seed)]))


def test_a_named_tuple_gets_the_defaults_of_new_fields_or_is_refused(monkeypatch):
    image, named = image_of(states.Point(1, 2)), collections.namedtuple  # noqa: PYI024
    monkeypatch.setattr(states, "Point", named("Point", "x y z", defaults=[8, 9]))
    assert _image.decode(image) == (1, 2, 9)
    for other in (named("Point", "x y z"), named("Point", "x"), states.Config):
        monkeypatch.setattr(states, "Point", other)
        with pytest.raises(ValueError, match="with the class as it was"):
            _image.decode(image)


def test_a_setstate_that_a_class_has_gained_is_called(monkeypatch):
    def convert(self, state):
        vars(self).update(outer=state["inner"])

    image = image_of(states.Config(1))
    monkeypatch.setattr(states.Config, "__setstate__", convert, raising=False)
    assert vars(_image.decode(image)) == {"outer": 1}


class Buffered(list):
    buffer = np.zeros(2)

    def __getstate__(self):
        self.buffer[:] = self[0]
        return {"values": self.buffer[:]}


def test_arrays_tie_nothing_that_a_file_of_torch_keeps_apart():
    array = np.zeros(2)
    for state in ([Buffered([1]), Buffered([2])], [torch.from_numpy(array) for _ in range(2)]):
        assert observed(back(state)) == observed(filed(state))
