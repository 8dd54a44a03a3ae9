import copy
import random

import pytest
from outages import AfterOutage

import outlive
from outlive._outlive import changes

torch = pytest.importorskip("torch")

import outlive.torch  # noqa: E402
import outlive.weights  # noqa: E402
from outlive._state import _image  # noqa: E402


def model(dtype=torch.bfloat16):
    torch.manual_seed(1)
    return torch.nn.Sequential(
        torch.nn.Linear(100, 700, dtype=dtype),
        torch.nn.BatchNorm1d(700, dtype=dtype),
        torch.nn.Linear(700, 3, dtype=dtype),
    )


def same(one, other):
    """The same bits, so also the same NaN."""
    pairs = zip(one.state_dict().values(), other.state_dict().values(), strict=True)
    return all(
        bytes(a.view(-1).view(torch.uint8).numpy()) == bytes(b.view(-1).view(torch.uint8).numpy())
        for a, b in pairs
    )


def test_followers_have_what_was_published_last(session, name):
    trained, early, late = model(), model(), model()
    optimizer = torch.optim.AdamW(trained.parameters(), lr=1e-5)
    with outlive.weights.Publisher(name, trained, session=session) as publisher:
        follower = outlive.weights.Follower(name, early, session=session)
        assert follower.pull() == 1
        sent = []
        for _ in range(20):
            trained(torch.randn(8, 100, dtype=torch.bfloat16)).square().mean().backward()
            optimizer.step()
            optimizer.zero_grad()
            sent.append(publisher.publish())
            assert follower.pull() == 1
            assert same(early, trained)
        assert publisher.publish() == follower.pull() == 0
        whole = sum(weight.nbytes for weight in trained.state_dict().values())
        assert min(sent) < whole / 4, "only what has changed is sent"
        late_follower = outlive.weights.Follower(name, late, session=session)
        assert late_follower.pull() > 0
        assert same(late, trained)


@pytest.mark.parametrize("how", ["forward", "load", "fused", "data", "numpy", "replaced"])
def test_a_follower_whose_model_was_changed_gets_all_weights_again(session, name, how):
    def normed():
        return torch.nn.Sequential(torch.nn.Linear(64, 64), torch.nn.BatchNorm1d(64))

    trained, follows = normed(), normed()
    with outlive.weights.Publisher(name, trained, session=session) as publisher:
        follower = outlive.weights.Follower(name, follows, session=session)
        follower.pull()
        if how == "forward":
            follows(torch.randn(8, 64))
        elif how == "fused":
            follows[0](torch.randn(8, 64)).sum().backward()
            torch.optim.AdamW(follows.parameters(), fused=True).step()
        elif how == "data":
            follows[0].weight.data[37, 11] += 1
        elif how == "numpy":
            follows[1].bias.detach().numpy()[5] = -0.0
        elif how == "replaced":
            follows.half().float()
        else:
            follows.load_state_dict(normed().state_dict())
        trained[0].weight.data[0, 0] += 1
        publisher.publish()
        assert follower.pull() == 1
        assert same(follows, trained)
        follows.load_state_dict(normed().state_dict())
        assert follower.pull() == 1
        assert same(follows, trained)
        loss = follows[0].weight.square().sum()
        assert follower.pull() == 0
        loss.backward()  # Raises if that pull has written the weight.


def test_a_follower_in_inference_mode_notices_a_change(session, name):
    trained = model()
    with outlive.weights.Publisher(name, trained, session=session) as publisher:
        with torch.inference_mode():
            follows = model()
            follower = outlive.weights.Follower(name, follows, session=session)
            follower.pull()
            follows[0].weight[3, 3] = 7
        trained[0].weight.data[0, 0] = 7
        publisher.publish()
        assert follower.pull() == 1
        assert same(follows, trained)


def test_an_interrupted_pull_loses_no_change(session, name):
    class Interrupted:
        def read_new(self):
            self.read_new = reader.read_new
            reader.read_new()
            raise KeyboardInterrupt

    trained, follows = model(), model()
    with outlive.weights.Publisher(name, trained, session=session) as publisher:
        follower = outlive.weights.Follower(name, follows, session=session)
        follower.pull()
        trained[0].weight.data[0, 0] += 1
        publisher.publish()
        reader, follower._reader = follower._reader, Interrupted()  # noqa: SLF001
        with pytest.raises(KeyboardInterrupt):
            follower.pull()
        follower.pull()
        assert same(follows, trained)


def test_every_bit_counts_and_a_full_region_gets_a_whole_state(session, name):
    trained, follows = model(torch.float32), model(torch.float32)
    weight = trained[0].weight.data
    with outlive.weights.Publisher(name, trained, session=session) as publisher:
        follower = outlive.weights.Follower(name, follows, session=session)
        weight[0, :3] = torch.tensor([float("nan"), 0.0, -0.0])
        publisher.publish()
        weight[0, 1] = -0.0  # Equal, and yet another number.
        assert publisher.publish() > 0
        follower.pull()
        assert same(follows, trained)
        for _ in range(40):
            weight.normal_()
            publisher.publish()
        follower.pull()
        assert same(follows, trained)


def test_a_new_publisher_stops_the_one_before(session, name):
    stale = model()
    first = outlive.weights.Publisher(name, stale, session=session)
    trained, follows = model(), model()
    trained[2].bias.data.fill_(7)
    with outlive.weights.Publisher(name, trained, session=session):
        stale[0].weight.data.fill_(1)
        with pytest.raises(outlive.Fenced):
            first.publish()
        outlive.weights.Follower(name, follows, session=session).pull()
        assert same(follows, trained)


@pytest.mark.parametrize("width", [1, 2, 4, 8])
def test_changes_are_found_wherever_they_are(width):
    random.seed(width)
    for count in (0, 1, 63, 64, 65, 200_000):
        old = bytearray(random.randbytes(count * width))
        new = bytearray(old)
        places = sorted(random.sample(range(count), min(count, 3)))
        for place in places:
            new[place * width + random.randrange(width)] ^= 1 << random.randrange(8)
        distances, elements = changes(old, new, width)
        size = len(distances) // len(places) if places else 1
        found = 0
        for at, place in enumerate(places):
            found += int.from_bytes(distances[at * size : (at + 1) * size], "little")
            assert found == place
            expected = new[place * width : (place + 1) * width]
            assert elements[at * width : (at + 1) * width] == expected
    with pytest.raises(ValueError, match="same elements"):
        changes(b"1234", b"12345678", 4)


def test_a_larger_model_can_take_the_place_of_another(session, name):
    small, large = torch.nn.Linear(4, 4), torch.nn.Linear(1000, 1000)
    outlive.weights.Publisher(name, small, session=session).close()
    with outlive.weights.Publisher(name, large, session=session) as publisher:
        follows = torch.nn.Linear(1000, 1000)
        follower = outlive.weights.Follower(name, follows, session=session)
        large.weight.data[0, 0] = 7
        publisher.publish()
        assert follower.pull() == 2
        assert same(follows, large)


def convolution(*, last=False, tied=False, dtype=torch.float32):
    layers = [torch.nn.Conv2d(64, 64, 3, dtype=dtype) for _ in range(2)]
    if tied:
        layers[1].weight = layers[0].weight
    layout = torch.channels_last if last else torch.contiguous_format
    return torch.nn.Sequential(*layers).to(memory_format=layout)


@pytest.mark.parametrize("last", [False, True])
def test_followers_may_have_other_strides_ties_and_dtypes(session, name, last):
    trained = convolution(last=last, tied=True)
    models = [
        convolution(),
        convolution(last=True, tied=True),
        convolution(last=True, dtype=torch.float64),
    ]
    with outlive.weights.Publisher(name, trained, session=session) as publisher:
        assert len(session.load(name).snapshot) < 1.1 * trained[0].weight.nbytes, "stored once"
        followers = [outlive.weights.Follower(name, it, session=session) for it in models]
        for step in range(3):
            trained[0].weight.data[step, 5, 1] += 1
            assert 0 < publisher.publish() < 2000
            for follower, follows in zip(followers, models, strict=True):
                follower.pull()
                for key, weight in trained.state_dict().items():
                    assert torch.equal(follows.state_dict()[key].float(), weight)


@pytest.mark.parametrize(
    ("misfit", "says"),
    [
        (lambda: convolution(tied=True), "ties 1.weight to 0.weight"),
        (lambda: convolution()[:1], "no such weight"),
        (lambda: torch.nn.Sequential(torch.nn.Conv2d(64, 64, 1)), "0.weight was published with"),
    ],
)
def test_a_follower_that_does_not_fit_says_so_each_time(session, name, misfit, says):
    follows = misfit()
    before = copy.deepcopy(follows)
    with outlive.weights.Publisher(name, convolution(), session=session):
        follower = outlive.weights.Follower(name, follows, session=session)
        for _ in range(2):
            with pytest.raises(outlive.Invalid, match=says):
                follower.pull()
    assert same(follows, before)
    trained = misfit()
    with outlive.weights.Publisher(name, trained, session=session):
        follower.pull()
    assert same(follows, trained)


def test_a_follower_names_the_weights_that_it_never_gets(session, name):
    with outlive.weights.Publisher(name, convolution()[:1], session=session):
        follower = outlive.weights.Follower(name, convolution(), session=session)
        with pytest.warns(UserWarning, match=r"1\.bias"):
            follower.pull()


def test_an_interrupted_publisher_or_follower_loses_no_change(session, name, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    trained, follows = model(), model()
    with outlive.weights.Publisher(name, trained, session=session) as publisher:
        follower = outlive.weights.Follower(name, follows, session=session)
        trained[0].weight.data[0, 0] = 7
        for act, step in ((publisher.publish, "encode"), (follower.pull, "decode")):
            with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
                patch.setattr(f"outlive._state._image.{step}", interrupt)
                act()
            assert act() > 0
        assert same(follows, trained)


def test_a_weight_that_is_replaced_is_published_whole(session, name):
    trained, follows = torch.nn.Linear(4, 4), torch.nn.Linear(4, 4)
    with outlive.weights.Publisher(name, trained, session=session) as publisher:
        follower = outlive.weights.Follower(name, follows, session=session)
        follower.pull()
        for it in (trained, follows):
            it.weight = torch.nn.Parameter(torch.randn(1000, 1000))
        publisher.publish()
        follower.pull()
        assert same(follows, trained)


def test_a_follower_goes_on_when_the_region_is_made_anew(session, name):
    trained, follows = model(), model()
    outlive.weights.Publisher(name, trained, session=session).close()
    follower = outlive.weights.Follower(name, follows, session=session)
    follower.pull()
    session.delete(name)
    with pytest.raises(outlive.NotFound):
        follower.pull()
    trained[2].bias.data.fill_(7)
    with outlive.weights.Publisher(name, trained, session=session):
        assert follower.pull() == 1
    assert same(follows, trained)


def test_a_publisher_neither_overwrites_nor_stops_a_run(session, name):
    trained = model()
    with outlive.torch.Run(name, model=trained, session=session) as run:
        run.save(1)
        run.settle()
        with pytest.raises(outlive.Exists, match="holds a run"):
            outlive.weights.Publisher(name, trained, session=session)
        run.save(2)


@pytest.mark.parametrize("has_more", [False, True])
def test_a_publisher_and_a_plain_save_leave_each_other_alone(session, name, has_more):
    state = {"model": model().state_dict(), "epoch": 7} if has_more else model().state_dict()
    outlive.torch.save(state, name, session=session)
    with pytest.raises(outlive.Exists, match="something else than published weights"):
        outlive.weights.Publisher(name, model(), session=session)
    assert list(outlive.torch.load(name, session=session)) == list(state)
    outlive.torch.delete(name, session=session)
    outlive.weights.Publisher(name, model(), session=session).close()
    with pytest.raises(outlive.Exists, match="something else than a saved state"):
        outlive.torch.save(state, name, session=session)


def test_a_load_has_what_was_published_last(session, name):
    trained = convolution(last=True, tied=True)
    with outlive.weights.Publisher(name, trained, session=session) as publisher:
        for step in range(3):
            trained[0].weight.data[step, 5, 1] += 1
            trained[1].bias.data += 1
            publisher.publish()
    filled = convolution()
    outlive.torch.load_into(filled.state_dict(), name, session=session)
    for found in (outlive.torch.load(name, session=session), filled.state_dict()):
        assert all(torch.equal(found[key], it) for key, it in trained.state_dict().items())


@pytest.mark.parametrize("has_changed", [False, True])
@pytest.mark.parametrize("width", [4, 3000])
def test_weights_that_commit_627c14c0_has_published_go_on(session, name, has_changed, width):
    trained = torch.nn.Linear(width, 1000)
    parts = _image.encode(dict(trained.state_dict()))
    size = _image.size(parts)
    room = int(size * 1.25) + (1 << 20)
    total = 2 * room + 2 * size + (1 << 20)
    with session.open(name, size=total, slots=2, max_snapshot=room) as region:
        region.save(*parts)
        if has_changed:
            region.append(b"".join(_image.encode({"bias": trained.bias.data.add_(1)})))
    filled = torch.nn.Linear(width, 1000)
    outlive.torch.load_into(filled.state_dict(), name, session=session)
    assert same(filled, trained)
    outlive.weights.Publisher(name, trained, session=session).close()


class Counting(torch.nn.Linear):
    count = 0

    def get_extra_state(self):
        return torch.tensor(self.count)

    def set_extra_state(self, state):
        self.count = int(state)


def converting(*shape):
    def convert(_module, state, *_):
        state.update({key: value.bfloat16() for key, value in state.items()})

    module = torch.nn.Linear(*shape)
    module.register_state_dict_post_hook(convert)
    return module


@pytest.mark.parametrize("make", [Counting, converting])
def test_copies_in_a_state_dict_reach_the_model(session, name, make):
    trained, following = make(4, 4), make(4, 4)
    with outlive.weights.Publisher(name, trained, session=session) as published:
        follower = outlive.weights.Follower(name, following, session=session)
        for step in (1, 2):
            trained.count = trained.weight.data[step, 0] = step
            published.publish()
            follower.pull()
            assert same(trained, following)


def test_a_load_into_copies_that_nothing_keeps_is_an_error(session, name):
    trained, filled = converting(4, 4), converting(4, 4)
    outlive.torch.save({"model": trained.state_dict()}, name, session=session)
    with pytest.raises(outlive.Invalid, match=r"weight.*gave a copy"):
        outlive.torch.load_into({"model": filled.state_dict()}, name, session=session)
    state = filled.state_dict()
    outlive.torch.load_into({"model": state}, name, session=session)
    filled.load_state_dict(state)
    assert same(filled, trained)


def test_extra_state_that_would_not_arrive_is_refused(session, name):
    trained, deaf = Counting(2, 2), Counting(2, 2)
    trained.count, deaf.set_extra_state = 7, lambda _: None
    outlive.weights.Publisher(name, trained, session=session).close()
    with pytest.raises(outlive.Invalid, match="is extra state"):
        outlive.torch.load_into(deaf.state_dict(), name, session=session)
    follower = outlive.weights.Follower(name, deaf, session=session)
    for _ in range(2):
        with pytest.raises(outlive.Invalid, match="copy of _extra_state"):
            follower.pull()


def test_an_outage_that_is_over_fails_no_publication(session, name):
    trained = torch.nn.Linear(1, 1)
    with outlive.weights.Publisher(name, trained, session=session) as published:
        AfterOutage.befall(published)
        trained.bias.data.fill_(7)
        published.publish()
    assert outlive.torch.load(name, session=session)["bias"] == 7


def test_a_pull_before_the_first_weights_says_so(session, name):
    session.create(name, "1MiB")
    with pytest.warns(UserWarning, match="no weights are published"):
        assert outlive.weights.Follower(name, model(), session=session).pull() == 0


class Versioned(torch.nn.Linear):
    def _load_from_state_dict(self, state, prefix, metadata, *others):
        self.loaded = metadata["version"]
        super()._load_from_state_dict(state, prefix, metadata, *others)


def test_published_weights_load_with_the_versions_of_their_modules(session, name):
    trained, other = Versioned(4, 4), Versioned(4, 4)
    with outlive.weights.Publisher(name, trained, session=session) as publisher:
        for version in (1, 2, 2):
            trained._version = version  # noqa: SLF001
            trained.bias.data += 1
            publisher.publish()
            other.load_state_dict(outlive.torch.load(name, session=session))
            assert other.loaded == version
            # Released followers know only version 1 of images.
            assert b"outlive.state" not in bytes(session.load(name).snapshot)
            assert same(other, trained)


def test_publisher_and_follower_work_after_inference_mode(session, name):
    trained, follows = model(), model()
    with torch.inference_mode():
        publisher = outlive.weights.Publisher(name, trained, session=session)
        follower = outlive.weights.Follower(name, follows, session=session)
        follower.pull()
    with publisher:
        trained[0].bias.data += 1
        publisher.publish()
    follower.pull()
    assert same(follows, trained)


def folding():
    module = torch.nn.Linear(4, 4)
    module.register_load_state_dict_post_hook(lambda it, _: setattr(it, "folded", it.weight * 2))
    return module


class Doubling(torch.nn.Linear):
    def _load_from_state_dict(self, state, *others):
        state["weight"] *= 2
        super()._load_from_state_dict(state, *others)


@pytest.mark.parametrize(
    "make", [folding, lambda: Doubling(4, 4), lambda: converting(4, 4), lambda: Versioned(4, 4)]
)
def test_a_pull_does_what_load_state_dict_does(session, name, make):
    def seen(it):
        return it.weight, it.bias, getattr(it, "folded", 0), getattr(it, "loaded", 0)

    trained, follows, expected = torch.nn.Linear(4, 4), make(), make()
    trained._version = 7  # noqa: SLF001
    with outlive.weights.Publisher(name, trained, session=session) as publisher:
        follower = outlive.weights.Follower(name, follows, session=session)
        for changed in (trained, trained, follows):
            changed.weight.data[0, 0] += 1
            publisher.publish()
            assert follower.pull() > 0
            assert follower.pull() == 0
            expected.load_state_dict(copy.deepcopy(trained.state_dict()))
            torch.testing.assert_close(seen(follows), seen(expected), rtol=0, atol=0)


def test_a_load_hook_that_has_failed_runs_again(session, name):
    follows, divisors = torch.nn.Linear(4, 4), [1, 0, 1]
    follows.register_load_state_dict_post_hook(lambda it, _: setattr(it, "x", 1 / divisors.pop()))
    outlive.weights.Publisher(name, torch.nn.Linear(4, 4), session=session).close()
    follower = outlive.weights.Follower(name, follows, session=session)
    follower.pull()
    follows.bias.data += 1
    with pytest.raises(ZeroDivisionError):
        follower.pull()
    assert (follower.pull(), follower.pull(), divisors) == (1, 0, [])
