"""Draws states from a seed, and compares two states in all that a program can observe."""

# ruff: noqa: SLF001

import argparse
import collections
import dataclasses
import datetime as dt
import decimal
import enum
import fractions
import io
import math
import pathlib
import random
import struct
import types
import typing
import uuid

import numpy as np
import torch

DTYPES = sorted({it for it in vars(torch).values() if isinstance(it, torch.dtype)}, key=str)
QUANTIZED = [torch.qint8, torch.quint8, torch.qint32, torch.quint4x2, torch.quint2x4]
PLAIN_DTYPES = [dtype for dtype in DTYPES if dtype not in QUANTIZED]
NUMPY_DTYPES = [
    *"?bBhHiIlLefdgFDG",
    *(">i4", ">f8", "U3", "S4", "V5", "M8[ns]", "m8[D]"),
    [("a", "u1"), (("title", "b"), "f4", (2,))],
    np.dtype([("a", "u1"), ("b", "f8")], align=True),
    np.dtype("f4", metadata={"unit": "m"}),
]


class Point(typing.NamedTuple):
    x: object
    y: object


class Stage(enum.StrEnum):
    FIT = "fit"


class Flags(enum.IntFlag):
    A = 1
    B = 2


@dataclasses.dataclass(frozen=True)
class Config:
    inner: object


@dataclasses.dataclass(slots=True)
class Slotted:
    inner: object


class Attributes(dict):
    pass


class Image(torch.Tensor):
    pass


def filed(state):
    """What `torch.save` and `torch.load` make of a state."""
    file = io.BytesIO()
    torch.save(state, file)
    file.seek(0)
    return torch.load(file, weights_only=False)


def noise(draw, dtype, count):
    """Any bits, so also every kind of NaN."""
    data = bytearray(draw.randbytes(count * dtype.itemsize))
    memory = torch.tensor(data, dtype=torch.uint8)
    return memory % 2 == 0 if dtype == torch.bool else memory.view(dtype)


def _view(draw, base):
    """Up to 4 x 4 x 4 elements that lie anyhow among the 256 of `base`."""
    shape = [draw.choice([0, 1, 1, 2, 3, 3, 4, 4]) for _ in range(draw.randrange(4))]
    start = draw.choice([0, 0, 1, 16, 64])
    match draw.randrange(5):
        case 0:
            tensor = base
        case 1:
            tensor = base.as_strided(shape, [draw.randrange(9) for _ in shape], start)
        case 2:
            tensor = base[start : start + math.prod(shape)].view(shape)
        case _:
            tensor = base[start : start + math.prod(shape)].view(shape)
            tensor = tensor.permute(draw.sample(range(len(shape)), len(shape)))
    if tensor.dtype in (torch.complex64, torch.complex128) and draw.random() < 0.5:
        tensor = tensor.conj()
    if tensor.dtype in (torch.float32, torch.complex64) and draw.random() < 0.2:
        tensor = torch._neg_view(tensor)
    return tensor


def _tensor(draw, bases):
    if not bases or draw.random() < 0.4:
        common = [torch.float32, torch.bfloat16, torch.complex64, torch.complex128, torch.bool]
        dtypes = common if draw.random() < 0.5 else [it for it in DTYPES if _torch_saves(it)]
        bases.append(noise(draw, draw.choice(dtypes), 256))
    tensor = _view(draw, draw.choice(bases))
    if tensor.dtype != torch.float32:
        return tensor
    match draw.randrange(6):
        case 0:
            tensor = torch.nn.Parameter(tensor, requires_grad=draw.random() < 0.5)
        case 1:
            tensor = tensor.detach().requires_grad_()
        case 2:
            tensor = tensor.as_subclass(Image)
            tensor.mode = "RGB"
    return tensor


def _torch_saves(dtype, known={}):  # noqa: B006
    if dtype not in known:
        try:
            known[dtype] = filed(torch.zeros(16, dtype=torch.uint8).view(dtype)).dtype == dtype
        except (KeyError, RuntimeError):
            known[dtype] = False
    return dtype not in QUANTIZED and known[dtype]


def _odd_tensor(draw):
    dense = torch.tensor(
        [[draw.choice([0, 0, 1.5, -2]) for _ in range(4)] for _ in range(4)]
    ).float()
    scales, zeros = torch.tensor([0.1, 0.2, 0.3, 0.4]), torch.tensor([0, 1, 2, 3])
    makers = [
        dense.to_sparse,
        lambda: dense.to_sparse(1),
        lambda: torch.sparse_coo_tensor([[1, 1, 0]], [1, 2, 3], (4,), check_invariants=True),
        dense.to_sparse_csr,
        dense.to_sparse_csc,
        lambda: dense.to_sparse_bsr((2, 2)),
        lambda: dense.to_sparse_bsc((2, 2)),
        lambda: torch.quantize_per_tensor(dense, 0.1, 2, draw.choice(QUANTIZED)),
        lambda: torch.quantize_per_tensor(dense, 0.1, 2, torch.qint8)[1:].T,
        lambda: torch.quantize_per_channel(dense, scales, zeros, draw.randrange(2), torch.qint8),
        lambda: torch.quantize_per_channel(dense, scales, zeros.float(), 0, torch.quint8),
        lambda: dense.to("meta").T,
        lambda: torch.nn.Parameter(dense.to("meta")),
        lambda: dense.expand(2, 3, 4, 4).contiguous(memory_format=torch.channels_last),
        lambda: dense.expand(1 << 15, 4, 4),
        lambda: dense.max(0),
        torch.nn.UninitializedParameter,
    ]
    return draw.choice(makers)()


def _array(draw):
    dtype = np.dtype(draw.choice(NUMPY_DTYPES))
    shape = draw.choice([(), (0, 2), (3,), (2, 3), (20, 30)])
    array = np.frombuffer(draw.randbytes(math.prod(shape) * dtype.itemsize), dtype).reshape(shape)
    if dtype.kind in "bUgG":
        array = np.arange(array.size).reshape(shape).astype(dtype)
    choices = [array, array.T, array[::2] if shape else array[()], dtype]
    objects = np.empty((2, 1), dtype=object)
    objects[:, 0] = [[1, 2], None]
    others = [objects, np.array([(1, "x")], "i4,O"), np.str_("a"), np.bytes_(b""), np.float32]
    if hasattr(np.dtypes, "StringDType"):
        others.append(np.array(["a", "bc"], dtype=np.dtypes.StringDType()))
    return draw.choice(choices if draw.random() < 0.8 else others)


def _generator(draw):
    seed = draw.randrange(100)
    legacy = np.random.RandomState(seed)
    legacy.normal()
    bits = getattr(np.random, draw.choice(["MT19937", "PCG64", "PCG64DXSM", "Philox", "SFC64"]))
    modern = np.random.Generator(bits(seed))
    modern.spawn(1)
    modern.integers(9, dtype=np.uint32)
    others = [random.Random(seed), torch.Generator().manual_seed(seed)]
    return draw.choice([legacy, legacy.get_state(), modern, modern.bit_generator.state, *others])


def _key(draw):
    return draw.choice(
        [
            *("weight", "a.b", "a", "b", "", "__metadata__", "#", "é\ud83d\ude00", "😀"),
            *(None, True, 0, -1, 2**70, 0.5, -0.0, math.inf, 1j, b"", b"\xff", (1, "x"), ()),
            *(frozenset({1}), Stage.FIT, Flags.A | Flags.B, torch.float16, torch.Size([2, 3])),
        ]
    )


def _scalar(draw):
    odd_nan = struct.unpack("<d", struct.pack("<Q", 0xFFF8_0000_0000_0123))[0]
    zone = dt.timezone(dt.timedelta(hours=2), "two")
    return draw.choice(
        [
            *(math.nan, odd_nan, 5e-324, -(7**9000), complex(-0.0, math.nan), draw.random()),
            *(draw.randbytes(2000), bytearray(b"ab"), range(1, 9, 2), slice(None, 2), ...),
            *(decimal.Decimal("1.10"), fractions.Fraction(1, 3), uuid.UUID(int=7)),
            *(pathlib.Path("a/b"), dt.date(2020, 1, 2), dt.timedelta(1, 2, 3), dt.time(1)),
            *(dt.datetime(2020, 1, 2, 3, tzinfo=zone), dt.UTC, torch.__version__, torch.optim.SGD),
            *(torch.device("cuda:1"), torch.sparse_csr),
            torch.per_tensor_affine,
        ]
    )


def _container(draw, items):
    pairs = {_key(draw): item for item in items}
    ordered, attributes = collections.OrderedDict(pairs), Attributes(pairs)
    ordered._metadata = collections.OrderedDict({"": {"version": 2}})
    attributes.note = "kept"
    return draw.choice(
        [
            *(pairs, pairs, items, tuple(items), ordered, attributes, set(pairs)),
            collections.defaultdict(draw.choice([None, list, int]), pairs),
            collections.Counter(dict.fromkeys(pairs, 2)),
            collections.deque(items, draw.choice([None, 9])),
            *(Point(items, 1), Config(items), Slotted(items)),
            *(argparse.Namespace(inner=items), types.SimpleNamespace(inner=items)),
        ]
    )


def drawn(seed):
    draw, bases, made = random.Random(seed), [], []

    def value(depth):
        if made and draw.random() < 0.1:
            return draw.choice(made)
        if depth < 3 and draw.random() < 0.3:
            made.append(_container(draw, [value(depth + 1) for _ in range(draw.randrange(5))]))
        elif draw.random() < 0.5:
            made.append(_tensor(draw, bases))
        else:
            made.append(draw.choice([_odd_tensor, _array, _generator, _key, _scalar])(draw))
        return made[-1]

    return {f"item{at}": value(0) for at in range(6)}


def observed(state):
    """Plain data that is equal for two states if no program can tell them apart."""
    return _Observer().look(state)


class _Observer:
    def __init__(self):
        self.objects, self.storages = {}, {}

    def look(self, value):
        kind = type(value)
        mutable = (torch.Tensor, np.ndarray, list, dict, set, bytearray, collections.deque, Slotted)
        if isinstance(value, mutable):
            if id(value) in self.objects:
                return "the same as", self.objects[id(value)][0]
            self.objects[id(value)] = len(self.objects), value
        attributes = None if isinstance(value, (type, enum.Enum)) else getattr(value, "__dict__", 0)
        return kind, self.contents(value), self.look(dict(attributes)) if attributes else None

    def contents(self, value):  # noqa: C901, PLR0911, PLR0912
        match value:
            case torch.Tensor():
                return value.requires_grad, value.dtype, value.device, self.tensor(value)
            case np.ndarray() | np.generic():
                return self.array(np.asarray(value))
            case dict():
                items = [(self.look(key), self.look(item)) for key, item in value.items()]
                return items, getattr(value, "default_factory", None)
            case list() | tuple() | collections.deque():
                return [self.look(item) for item in value], getattr(value, "maxlen", None)
            case set() | frozenset():
                return sorted(repr(self.look(item)) for item in value)
            case float() | complex():
                return struct.pack("<dd", value.real, value.imag)
            case int():
                return hex(value)
            case Slotted():
                return self.look(value.inner)
            case Config() | argparse.Namespace() | types.SimpleNamespace():
                return None
            case random.Random():
                return value.getstate()
            case torch.Generator():
                return value.get_state().tolist()
            case np.random.RandomState():
                return self.look(value.get_state())
            case np.random.Generator():
                return self.look([value.bit_generator.state, value.bit_generator.seed_seq.state])
        return repr(value)

    def array(self, array):
        # Pickle gives arrays this machine's byte order.
        native = array.dtype if array.dtype.isnative else array.dtype.newbyteorder("=")
        array = array.astype(native, copy=False)
        if array.dtype.names:
            data = [self.array(array[name]) for name in array.dtype.names]
        elif array.dtype.hasobject or array.dtype.char in "gG":
            data = repr(array.tolist())
        else:
            data = array.tobytes()
        return (
            array.dtype.str,
            array.dtype.fields,
            array.shape,
            array.flags.fnc,
            data,
        )

    def tensor(self, tensor):  # noqa: PLR0911
        if torch.nn.parameter.is_lazy(tensor):
            return None
        tensor = tensor.detach()
        if tensor.layout == torch.sparse_coo:
            parts = tensor._indices(), tensor._values()
            return tensor.shape, tensor.is_coalesced(), [part.tolist() for part in parts]
        if tensor.layout != torch.strided:
            return tensor.layout, tensor.values().tolist(), tensor.to_dense().tolist()
        if tensor.is_meta:
            return tensor.shape, tensor.stride()
        layout = tensor.shape, tensor.stride(), tensor.storage_offset()
        if tensor.is_quantized:
            return layout, tensor.qscheme(), tensor.dequantize().tolist()
        if not tensor.numel():
            return layout
        storage, width = tensor.untyped_storage(), tensor.element_size()
        number, _ = self.storages.setdefault(storage.data_ptr(), (len(self.storages), storage))
        memory = torch.empty(0, dtype=torch.uint8).set_(
            storage,
            tensor.storage_offset() * width,
            (*tensor.shape, width),
            (*(stride * width for stride in tensor.stride()), 1),
        )
        return layout, tensor.is_conj(), tensor.is_neg(), number, memory.numpy().tobytes()
