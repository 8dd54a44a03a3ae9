"""`python -m outlive`: the `outlive` command, wherever pip has put it."""

import os
import signal
import sys

from outlive import _command

if __name__ == "__main__":
    # Python ignores these signals, and the command would inherit that.
    for ignored in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(ignored, signal.SIG_DFL)
    try:
        command = _command.find()
        os.execv(command, [command, *sys.argv[1:]])  # noqa: S606
    except OSError as error:
        sys.exit(f"error: {error}")
