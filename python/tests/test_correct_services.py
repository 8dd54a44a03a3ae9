"""No check harms a correct service, in whichever style it is written."""

import contextlib
import os
import subprocess
import sys

import accounts
import pytest
from test_deploy import ask, command, warns

CUSTOMERS = "abcdefgh"
# What the status says about these styles. It has no warning for any but the first.
REMARKS = {
    "Cache": "`keys`. Correct",
    "Sets": "in another order",
    "Pickle": "state is not compared",
    "Gzip": "state is not compared",
    "Stamped": "state is not compared",
}


@pytest.fixture
def start(server, name, style, tmp_path):
    def start(role, seed):
        settings = {"OUTLIVE_CONTEXT": server.context, "PYTHONHASHSEED": seed, "TMPDIR": tmp_path}
        process = subprocess.Popen(
            [sys.executable, "-Bu", accounts.__file__, style, name],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=os.environ | settings,
        )
        processes.enter_context(process)
        processes.callback(process.terminate)
        assert process.stdout.readline().strip() == role
        return process

    with contextlib.ExitStack() as processes:
        yield start


def pay(member, balance):
    assert ask(member, " ".join(CUSTOMERS)).split() == [str(balance)] * len(CUSTOMERS)


@pytest.mark.parametrize("style", accounts.STYLES)
def test_it_serves_switches_over_and_survives(start, server, name, style, capfd):
    first, second = start("primary", "1"), start("backup", "2")
    pay(first, 10)
    assert ask(first, "await a trial") == "True"
    pay(first, 20)
    assert style not in REMARKS or warns(server, name, REMARKS[style])
    command(server, "switchover", name).check_returncode()
    pay(second, 30)
    second.kill()
    pay(first, 40)
    first.kill()
    first.wait()
    pay(start("primary", "3"), 50)
    assert (f"pair {name}" in capfd.readouterr().err) == (style == "Cache")
