import fcntl
import os
import signal
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

import outlive

BACKEND = Path(__file__).parent.parent / "backend" / "with_command.py"
OPEN = """
import os, sys, outlive
session = outlive.embedded(sys.argv[1])
region = session.open(sys.argv[2], size="1MiB")
"""
SAVE_AND_WAIT = "region.save(b'saved'); print(flush=True); sys.stdin.read()"
LOAD = "import sys, outlive; print(bytes(outlive.embedded(sys.argv[1]).load(sys.argv[2]).snapshot))"


@pytest.fixture
def file(tmp_path):
    file = tmp_path / "state.outlive"
    yield file
    await_no_server(file)
    file.unlink()


def await_no_server(file):
    with file.open() as medium:
        fcntl.flock(medium, fcntl.LOCK_EX)


def start(code, *arguments):
    return subprocess.Popen(
        [sys.executable, "-c", code, *map(str, arguments)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )


def run(code, *arguments):
    return start(code, *arguments).communicate()[0].strip()


def command(file, *arguments):
    context = f"{file}.trust/context.json"
    line = [sys.executable, "-m", "outlive", "--context", context, *arguments]
    return subprocess.run(line, capture_output=True, check=True).stdout


@pytest.mark.parametrize("server_has_ended", [False, True])
def test_the_state_outlives_a_killed_script(file, server_has_ended):
    with start(OPEN + SAVE_AND_WAIT, file, "r") as script:
        assert script.stdout.readline() == "\n"
        os.killpg(script.pid, signal.SIGKILL)
    if server_has_ended:
        await_no_server(file)
    assert run(OPEN + "print(bytes(session.load('r').snapshot))", file, "r") == "b'saved'"


def test_scripts_that_start_together_share_a_server_that_stays_for_the_last(file):
    scripts = [start(OPEN + SAVE_AND_WAIT, file, f"rank-{rank}") for rank in range(3)]
    assert [script.stdout.readline() for script in scripts] == ["\n"] * 3
    for rank, script in enumerate(scripts):
        assert command(file, "load", f"rank-{rank}") == b"saved"
        script.communicate()


def test_a_server_that_ends_is_started_again_for_the_sessions_that_exist(file):
    again = """
print(flush=True)
sys.stdin.readline()
for _ in range(10):
    try:
        region.reopen()
        region.save(b"later")
        break
    except outlive.Unreachable:
        pass
"""
    with start(OPEN + again, file, "r") as script:
        assert script.stdout.readline() == "\n"
        command(file, "stop", "--server")
        script.communicate("\n")
    assert run(LOAD, file, "r") == "b'later'"


def test_ctrl_c_does_not_reach_the_server(file):
    last_save = """
import signal
try:
    os.killpg(0, signal.SIGINT)
    sys.stdin.read()
except KeyboardInterrupt:
    region.save(b"last")
"""
    handled = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)"
    assert run(handled + OPEN + last_save, file, "r") == ""
    assert run(LOAD, file, "r") == "b'last'"


def test_a_forked_child_keeps_the_server_after_its_parent_has_ended(file):
    fork = """
region.close()
ended, alive = os.pipe()
if os.fork() == 0:
    os.close(alive)
    os.read(ended, 1)
    print(flush=True)
    sys.stdin.read()
    os._exit(0)
"""
    with start(OPEN + fork, file, "r") as script:
        assert script.stdout.readline() == "\n"
        script.wait()
        assert b"r" in command(file, "region", "ls")


def test_a_file_that_is_gone_is_not_replaced_in_silence(file):
    run(OPEN, file, "r")
    await_no_server(file)
    moved = file.rename(file.with_name("moved"))
    with pytest.raises(outlive.Unreachable, match="Put it back"):
        outlive.embedded(file)
    moved.rename(file)


def test_another_file_is_left_alone(file):
    file.write_text("a letter")
    with pytest.raises(outlive.Unreachable, match="cannot start"):
        outlive.embedded(file)
    assert file.read_text() == "a letter"


def test_without_a_context_the_error_says_how_to_start_a_server(tmp_path, monkeypatch):
    monkeypatch.delenv("OUTLIVE_CONTEXT", raising=False)
    monkeypatch.delenv("XDG_RUNTIME_DIR", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    with pytest.raises(outlive.ContextError, match=r"outlive serve.*outlive\.embedded"):
        outlive.connect()


def test_the_build_adds_the_command_to_a_wheel(tmp_path):
    wheel, program = tmp_path / "outlive.whl", tmp_path / "program"
    with zipfile.ZipFile(wheel, "w") as archive:
        archive.writestr("outlive-1.dist-info/RECORD", "outlive-1.dist-info/RECORD,,\n")
    program.write_bytes(b"code")
    notice = tmp_path / "NOTICES"
    notice.write_bytes(b"terms")
    subprocess.run([sys.executable, BACKEND, wheel, program, notice], check=True)
    with zipfile.ZipFile(wheel) as archive:
        script = archive.getinfo("outlive-1.data/scripts/outlive")
        assert archive.read(script) == b"code"
        assert script.external_attr >> 16 & 0o111
        assert script.filename in archive.read("outlive-1.dist-info/RECORD").decode()
        assert archive.read("outlive-1.dist-info/licenses/NOTICES") == b"terms"
        assert b"licenses/NOTICES,sha256=" in archive.read("outlive-1.dist-info/RECORD")


def test_a_static_command_gets_its_dynamic_build_beside_it(tmp_path):
    with zipfile.ZipFile(tmp_path / "wheel", "w") as archive:
        archive.writestr("outlive-1.dist-info/RECORD", "")
    for build in ("static", "dynamic"):
        (tmp_path / build).write_text(build)
    add = [sys.executable, BACKEND, "wheel", "static", "--dynamic", "dynamic"]
    subprocess.run(add, cwd=tmp_path, check=True)
    with zipfile.ZipFile(tmp_path / "wheel") as archive:
        assert archive.read("outlive-1.data/scripts/outlive") == b"static"
        assert archive.read("outlive-1.data/scripts/outlive-rdma") == b"dynamic"
        assert archive.getinfo("outlive-1.data/scripts/outlive-rdma").external_attr >> 16 & 0o111


def test_a_program_that_hangs_while_it_starts_the_server_blocks_nobody(file):
    folder = file.with_name(f"{file.name}.trust")
    folder.mkdir(mode=0o700)
    code = f"import outlive._embedded; outlive._embedded._TURN = 0\n{OPEN}"
    with (folder / "start.lock").open("w") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        subprocess.run([sys.executable, "-c", code, file, "r"], check=True, timeout=120)
