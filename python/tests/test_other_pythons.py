"""Typed states are the same in each version of Python, and pass from one to another.

It installs the interpreters with micromamba, and runs this file in each of them.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from test_generated_states import SCALARS, SLOTS, Program, Shelf, described

import outlive
from outlive._outlive import _hash_value
from outlive._typed.names import Names
from outlive._typed.values import Values
from outlive.testing import _Rehearsed

PACKAGE = Path(__file__).parent.parent
VERSIONS = ("3.11", "3.12", "3.13", "3.14", "3.15")
PUTS = 30


@pytest.fixture(scope="module")
def pythons():
    if not shutil.which("micromamba"):
        pytest.skip("micromamba is not installed")
    return [installed(it) for it in VERSIONS]


def installed(version):
    folder = PACKAGE.parent / "target/python" / version
    python, mark = folder / "bin/python", folder / "is-complete"
    if not mark.exists():
        requirements = (PACKAGE / "tests/requirements.txt").read_text().split()
        packages = [it for it in requirements if it.startswith(("pydantic", "pytest"))]
        create = [
            "micromamba",
            "create",
            "--yes",
            "--override-channels",
            "--channel",
            "conda-forge",
        ]
        for line in (
            [*create, "--prefix", folder, f"python={version}", "pip"],
            [python, "-m", "pip", "install", *packages],
        ):
            if subprocess.run(line, capture_output=True, check=False).returncode:
                pytest.skip(f"Python {version} cannot be installed")
        mark.touch()
    return python


def run(python, *arguments):
    variables = {**os.environ, "PYTHONPATH": str(PACKAGE)}
    line = [python, "-B", *map(str, arguments)]
    done = subprocess.run(line, cwd=PACKAGE, env=variables, capture_output=True, check=False)
    assert done.returncode == 0, f"{python}: {done.stdout.decode()}{done.stderr.decode()}"
    return done.stdout.decode().splitlines()


@pytest.mark.parametrize("place", range(len(VERSIONS)), ids=VERSIONS)
def test_each_version_keeps_all_values(pythons, place):
    files = "tests/test_values.py", "tests/test_generated_states.py"
    run(pythons[place], "-m", "pytest", "-p", "no:cacheprovider", *files)


def test_all_versions_give_a_value_the_same_hashes(pythons):
    first, *others = (run(it, __file__) for it in pythons)
    assert len(first) > len(SCALARS)
    assert others == [first] * len(others)


def test_each_version_goes_on_from_the_snapshot_and_the_journal_of_others(pythons):
    with outlive.testing.server() as server:
        for turn, python in enumerate([*pythons, *pythons[-2::-1]]):
            run(python, __file__, server.context, turn)


def print_hashes(program):
    values = Values(Names(Shelf, []))
    for value in [*SCALARS, *(program.value() for _ in range(300))]:
        print(_hash_value(values.write(value)[0]), type(value).__name__)


def serve(program, context, turn):
    """Check what the earlier turns have left. End with a snapshot, and a journal behind it."""
    options = {"size": "4MiB", "session": outlive.connect(context), "suspect_after": 20}
    alone = Shelf()
    for _ in range(2 * turn * PUTS):
        alone.put(program.random.randrange(SLOTS), program.value())
    for crashes in False, True:
        with _Rehearsed("shelf", Shelf, address="a", **options) as pair:
            assert pair.member.serving().wait() == "primary", pair.member.stopped
            alone.identity = pair.call(Shelf.identify).wait()
            assert pair.call(Shelf.describe).wait() == alone.describe()
            for _ in range(PUTS):
                slot, value = program.random.randrange(SLOTS), program.value()
                reply = pair.call(Shelf.put, slot, value).wait()
                assert described(reply, {}) == described(alone.put(slot, value), {})
            if crashes:
                pair.member._crash().wait()  # noqa: SLF001


if __name__ == "__main__":
    generated = Program(0, pytest.MonkeyPatch())
    if sys.argv[1:]:
        serve(generated, sys.argv[1], int(sys.argv[2]))
    else:
        print_hashes(generated)
