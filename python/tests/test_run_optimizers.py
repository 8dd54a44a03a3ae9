"""Each weight gets its own state of the optimizer back, as it was saved."""

import pytest

import outlive

torch = pytest.importorskip("torch")

from optimizers import Mixed  # noqa: E402

import outlive.torch  # noqa: E402

NAMES = ("query", "key", "value")


def build(*groups, kind=torch.optim.AdamW, dtype=torch.float32, rates=(0.1, 0.1, 0.1)):
    model = torch.nn.ParameterDict({name: torch.ones(2, dtype=dtype) for name in NAMES})
    options = [
        {"params": [model[name] for name in group.split()], "lr": rate}
        for group, rate in zip(groups, rates, strict=False)
    ]
    return {"model": model, "optimizer": kind(options)}


def train(session, name, parts, until, **options):
    def loss():
        parts["optimizer"].zero_grad()
        weights = parts["model"]
        total = sum((weights[it] * (at - 0.5)).square().sum() for at, it in enumerate(NAMES, 1))
        total.backward()
        return total

    with outlive.torch.Run(name, session=session, **parts, **options) as run:
        for step in range(run.step, until):
            parts["optimizer"].step(loss)
            run.save(step + 1)
    state = parts["optimizer"].state
    return {key: (weight, state.get(weight)) for key, weight in parts["model"].items()}


def undisturbed(session, parts, until):
    try:
        return train(session, "undisturbed", parts, until)
    finally:
        outlive.torch.delete("undisturbed", session=session)


@pytest.mark.parametrize(
    "orders",
    [
        (["query key value"], ["value query key"], ["key query value"]),
        (["query", "key value"], ["value", "key query"], ["key", "query value"]),
    ],
)
def test_moments_follow_their_weights_into_any_order(session, name, orders):
    expected = undisturbed(session, build(*orders[0]), 6)
    train(session, name, build(*orders[0]), 3)
    # Going back saves the step again, with the order that it had.
    train(session, name, build(*orders[1]), 2, step=2)
    train(session, name, build(*orders[2]), 4)
    torch.testing.assert_close(train(session, name, build(*orders[1]), 6), expected, rtol=0, atol=0)


@pytest.mark.parametrize(
    ("saved", "present", "options", "why"),
    [
        (["query key"], ["query value"], {}, "saved with model.key"),
        (["query", "key"], ["key", "query"], {"rates": (0.1, 0.2)}, "with other options"),
        (["query key"], ["key query"], {"kind": torch.optim.LBFGS}, "one history"),
    ],
)
def test_a_state_that_fits_other_weights_is_refused(session, name, saved, present, options, why):  # noqa: PLR0913, PLR0917
    train(session, name, build(*saved, **options), 1)
    with pytest.raises(outlive.Invalid, match=why):
        train(session, name, build(*present, **options), 2)
    assert outlive.torch.steps(name, session=session) == [1]


@pytest.mark.filterwarnings("error::FutureWarning")
def test_master_weights_keep_their_precision(session, name):
    def parts():
        return build("query key value", kind=Mixed, dtype=torch.bfloat16, rates=[1e-4])

    expected = undisturbed(session, parts(), 4)
    train(session, name, parts(), 2)
    resumed = parts()
    torch.testing.assert_close(train(session, name, resumed, 4), expected, rtol=0, atol=0)
    assert "load_state_dict" not in vars(resumed["optimizer"])


def test_moments_follow_their_weights_into_another_dtype(session, name):
    train(session, name, build("query key value"), 1)
    found = train(session, name, build("query key value", dtype=torch.bfloat16), 2)
    assert found["key"][1]["exp_avg"].dtype == torch.bfloat16
