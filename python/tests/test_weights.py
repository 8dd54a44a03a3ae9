import random

import pytest

import outlive
from outlive._outlive import changes

torch = pytest.importorskip("torch")

import outlive.weights  # noqa: E402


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
