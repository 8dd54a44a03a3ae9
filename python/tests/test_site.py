"""A session outlasts changes to a site's hosts."""

import contextlib
import json
import os
import shutil
import subprocess
import time

import outlive


@contextlib.contextmanager
def host(folder, number, *more):
    # Loopback addresses of this process alone.
    address = f"127.{100 + number}.{os.getpid() // 256 % 256}.{os.getpid() % 256}:17780"
    command = [os.environ.get("OUTLIVE_COMMAND", "outlive"), "--json", "serve", "--site", address]
    command += ["--media", f"file:{folder}/{number}.media,size=16MiB"]
    command += ["--context", folder / f"{number}.json", "--retry-for", "50s", *more]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            yield address, json.loads(process.stdout.readline())
        finally:
            process.kill()


def test_a_session_learns_of_a_host_that_joins(tmp_path):
    with host(tmp_path, 1) as (_, ready):
        context = shutil.copy(tmp_path / "1.json", tmp_path / "client.json")
        session = outlive.connect(context, retry_for=50)
        with host(tmp_path, 2, "--join", ready["token_files"][0]) as (address, _):
            deadline = time.monotonic() + 60
            while address not in context.read_text():
                assert time.monotonic() < deadline
                time.sleep(0.1)
            assert session.regions() == []
