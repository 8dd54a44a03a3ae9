#!/usr/bin/env python3
"""Runs real job queues, locks and counters on `outlive kv` while its primary fails.

Exit codes: 0 nothing was lost, 1 a check failed, 2 wrong usage, 3 the libraries are unavailable.
"""

import argparse
import contextlib
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import libraries
from arq_trial import ArqTrial
from processes import Processes
from proxy_trial import ProxyTrial
from sentinel_trial import SentinelTrial
from trial import Trial

ROUTES: dict[str, Callable[[Path, Processes], Trial]] = {
    "proxy": ProxyTrial,
    "sentinel": SentinelTrial,
    "arq": ArqTrial,
}


def main() -> int:
    """Run the test, and keep its logs if it fails."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("outlive", type=Path, help="the path of the command to test")
    parser.add_argument("--kills", type=int, default=30, help="default: 30")
    parser.add_argument(
        "--route", choices=ROUTES, help="how the clients reach the primary; default: each in turn"
    )
    options = parser.parse_args()
    if not options.outlive.is_file() or options.kills < 1:
        parser.error("it needs the path of an existing command, and at least one kill")
    if status := subprocess.call([libraries.HERE / "install.sh"]):  # noqa: S603
        return status
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for route in [options.route] if options.route else ROUTES:
        folder = Path(tempfile.mkdtemp(prefix=f"outlive-queues-{route}-"))
        print(f"{route}: the logs are in {folder}, and stay if the test fails")
        with contextlib.closing(Processes(folder)) as processes:
            ROUTES[route](options.outlive.resolve(), processes).run(options.kills)
        shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
