"""No check harms a correct service, in whichever style it is written."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import accounts
import pytest
from test_deploy import ask, command, warns

CUSTOMERS = "abcdefgh"
# A trial warns of these styles.
CACHES = dict.fromkeys(["Cache", "CachedConnection"], "`keys`. Correct")
# The status has a note on these.
NOTES = {
    "KeysFromSets": "in another order",
    "Sets": "in another order",
    "Pickle": "state is not compared",
    "Gzip": "state is not compared",
    "Stamped": "state is not compared",
}


@pytest.fixture
def start(server, name, style, tmp_path):
    def start(role, seed, **more):
        settings = {"OUTLIVE_CONTEXT": server.context, "PYTHONHASHSEED": seed, "TMPDIR": tmp_path}
        process = subprocess.Popen(
            [sys.executable, "-Bu", accounts.__file__, style, name],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=os.environ | settings | more,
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
    def assert_ok():
        status = command(server, "status", name, "--check", "--wait", "50s")
        assert status.returncode == 0, status.stdout

    first, second = start("primary", "1"), start("backup", "2")
    pay(first, 10)
    assert style not in NOTES or warns(server, name, NOTES[style])
    assert_ok()
    assert ask(first, "fill the journal") == "{True}"
    pay(first, 20)
    assert_ok()
    command(server, "switchover", name).check_returncode()
    pay(second, 30)
    assert_ok()
    assert [ask(member, "count forks") for member in (first, second)] == ["0", "0"]
    second.kill()
    pay(first, 40)
    third = start("backup", "3")
    assert_ok()
    for member in third, first:
        member.kill()
        member.wait()
    pay(start("primary", "4"), 50)
    assert f"pair {name}" not in capfd.readouterr().err


@pytest.mark.parametrize(
    "style", [it for it in accounts.STYLES if it not in accounts.NOT_FOR_TRIALS]
)
def test_so_it_does_with_trials(start, server, name, style, capfd):
    first, second = start("primary", "1", TRIALS="1"), start("backup", "2", TRIALS="1")
    pay(first, 10)
    assert ask(first, "await a trial") == "True"
    pay(first, 20)
    remark = (CACHES | NOTES).get(style)
    assert not remark or warns(server, name, remark)
    command(server, "switchover", name).check_returncode()
    pay(second, 30)
    second.kill()
    pay(first, 40)
    first.kill()
    first.wait()
    pay(start("primary", "3", TRIALS="1"), 50)
    assert (f"pair {name}" in capfd.readouterr().err) == (style in CACHES)


@pytest.mark.parametrize("style", accounts.STYLES)
def test_its_snapshots_pass_the_check_for_tests(style, tmp_path):
    # Some styles change their process for good.
    check = (
        f"import accounts, outlive.testing as t; t.check_snapshots(accounts.{style}, [b'a'] * 3)"
    )
    done = subprocess.run(
        [sys.executable, "-Bc", check],
        cwd=Path(accounts.__file__).parent,
        env=os.environ | {"TMPDIR": tmp_path},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode != 0) == (style in CACHES), done.stderr
    assert CACHES.get(style, "") in done.stderr
