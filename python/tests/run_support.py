"""What the tests of runs share."""

import os
import signal
import socket
import subprocess
from contextlib import contextmanager

import torch

import outlive.testing
import outlive.torch
from outlive._run._history import History


def begin(session, name, width=2, **options):
    """Return a run and its model."""
    model = torch.nn.Linear(width, 1)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    run = outlive.torch.Run(name, session=session, model=model, optimizer=optimizer, **options)
    return run, model


def go_on(session, name, until, pin=(), **options):
    """Save each step up to this one, with the step as the weights."""
    run, model = begin(session, name, **options)
    with run:
        for step in range(run.step + 1, until + 1):
            model.weight.data.fill_(step)
            run.save(step, pin=step in pin)
    return run


def saved(session, name, part="model", **which):
    return outlive.torch.load(name, session=session, **which)["parts"][part]


def equal(one, other):
    return list(one) == list(other) and all(torch.equal(one[key], other[key]) for key in one)


@contextmanager
def once(monkeypatch, method, act):
    """Call `act` before the next call of a method of `History`."""
    original = getattr(History, method)

    def instead(*arguments, **options):
        monkeypatch.setattr(History, method, original)
        act()
        return original(*arguments, **options)

    monkeypatch.setattr(History, method, instead)
    yield
    assert getattr(History, method) is original, "it was called"


@contextmanager
def handler(act, number=signal.SIGUSR1):
    before = signal.signal(number, lambda *_: act())
    try:
        yield
    finally:
        signal.signal(number, before)


@contextmanager
def elsewhere():
    """Hide the runs so far from the next ones, as if they were in another process."""
    runs = dict(outlive.torch._RUNS)  # noqa: SLF001
    outlive.torch._RUNS.clear()  # noqa: SLF001
    yield
    outlive.torch._RUNS.update(runs)  # noqa: SLF001


class Value:
    def __init__(self, value=None):
        self.value = value

    def state_dict(self):
        return {"value": self.value}

    def load_state_dict(self, state):
        self.value = state["value"]


class Restartable:
    """A server that comes back at the same address."""

    def __init__(self, folder, media):
        self.context, self.process = folder / "context.json", None
        with socket.socket() as control, socket.socket() as data:
            for listener in (control, data):
                listener.bind(("127.0.0.1", 0))
            ports = [f"127.0.0.1:{at.getsockname()[1]}" for at in (control, data)]
        self.arguments = [os.environ.get("OUTLIVE_COMMAND", "outlive"), "serve", "--media", media]
        self.arguments += ["--control", ports[0], "--data", ports[1], "--context", self.context]
        self.arguments += ["--trust", folder / "trust"]

    def start(self):
        self.process = subprocess.Popen(self.arguments, stdout=subprocess.PIPE)
        assert self.process.stdout.readline()

    def stop(self, number=signal.SIGKILL):
        self.process.send_signal(number)
        self.process.communicate()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        if self.process.poll() is None:
            self.stop()
