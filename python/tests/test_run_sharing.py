"""Several runs of one process do not undo each other."""

import random

import pytest

import outlive
import outlive.testing

torch = pytest.importorskip("torch")
np = pytest.importorskip("numpy")

from run_support import Value, elsewhere  # noqa: E402

import outlive.torch  # noqa: E402


@pytest.fixture
def make(session, name):
    runs = []

    def make(key, *, trains=False, model=None, **options):
        with torch.random.fork_rng():
            model = model or torch.nn.Linear(2, 1)
        if trains:
            options["optimizer"] = torch.optim.SGD(model.parameters())
        runs.append(outlive.torch.Run(f"{key}-{name}", session=session, model=model, **options))
        return runs[-1]

    with elsewhere():
        yield make
    for run in runs:
        run.close()
    for made in {run.name for run in runs}:
        outlive.torch.delete(made, session=session)


def draw():
    return torch.rand(()).item(), random.random(), np.random.rand()


def saved(run, step=1):
    """Return the numbers that follow the save."""
    with run:
        run.save(step)
    return draw()


@pytest.mark.parametrize("opened", [("main", "best"), ("best", "main")])
@pytest.mark.parametrize(
    ("order", "training"),
    [
        (("best", "main"), ["main"]),
        (("main", "best"), ["main"]),
        (("best", "main"), ["main", "best"]),
    ],
)
def test_random_numbers_follow_the_training(make, opened, order, training):
    expected = {key: saved(make(key, trains=key in training)) for key in order}
    first, second = opened
    make(first, trains=first in training)
    with pytest.warns(UserWarning, match="goes on with those of main"):
        make(second, trains=second in training)
    assert draw() == expected["main"]


def test_a_run_within_the_loop_rewinds_nothing(make):
    make("main").save(1)
    drawn = saved(make("best", trains=True))
    with pytest.warns(UserWarning, match="goes on with those of main"):
        make("best", trains=True)
    assert not set(draw()) & set(drawn)


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("opened", [("main", "best"), ("best", "main")])
def test_the_program_may_choose(make, opened):
    expected = {key: saved(make(key)) for key in ("main", "best")}
    for key in opened:
        make(key, restore_random=key == "main")
    assert draw() == expected["main"]


@pytest.mark.filterwarnings("error::UserWarning")
def test_runs_that_agree_need_no_warning(make):
    with make("one") as one:
        one.save(1)
        expected = saved(make("other"))
    for key in ("new", "one", "other"):
        make(key)
    assert draw() == expected


@pytest.mark.parametrize("shared", ["model", "position"])
def test_a_shared_part_is_not_rewound(make, shared):
    model, position = torch.nn.Linear(2, 1), Value(2)
    main = {"model": model, "position": position, "trains": True}
    best = {shared: torch.nn.Sequential(model) if shared == "model" else position}
    saved(make("best", **best), 2)
    position.value = model.bias.data[0] = 6
    saved(make("main", **main), 6)
    with make("main", **main), pytest.raises(outlive.Invalid, match=f"step 2 .*{shared}.* step 6"):
        make("best", **best)
    assert position.value == model.bias.item() == 6
    make("best", restore_random=False, **best)
    with pytest.warns(UserWarning, match="this loads step 6"):
        make("main", **main)
    assert position.value == model.bias.item() == 6


def test_the_same_name_on_another_server_is_another_run(make):
    main = make("main")
    main.save(1)
    with outlive.testing.server("64MiB") as remote:
        drawn = saved(outlive.torch.Run(main.name, session=remote.connect()))
        with pytest.warns(UserWarning, match="different random numbers"):
            outlive.torch.Run(main.name, session=remote.connect()).close()
    assert not set(draw()) & set(drawn)


@pytest.mark.parametrize("order", [("main", "best"), ("best", "main")])
def test_a_new_run_does_not_begin_with_anothers_weights_in_silence(make, order):
    model = torch.nn.Linear(2, 1)
    options = {"main": {"trains": True}, "best": {"restore_random": False}}
    saved(make("best", model=model), 2)
    make(order[0], model=model, **options[order[0]])
    with pytest.warns(UserWarning, match=r"step 2 .*model"):
        make(order[1], model=model, **options[order[1]])


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("options", [{}, {"trains": True, "restore_random": False}])
def test_a_reopened_run_does_not_save_its_old_weights_in_silence(make, options):
    model = torch.nn.Linear(2, 1)
    for step in (1, 2):
        with make("best", model=model, **options) as best:
            model.bias.data.fill_(step)
            best.save(step)
    saved(make("best", model=model, **options), 2)
    model.bias.data.fill_(3)
    with pytest.warns(UserWarning, match="step 3 with the weights of step 2"):
        saved(make("best", model=model, **options), 3)
