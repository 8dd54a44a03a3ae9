"""Runs the tests of the frameworks with the oldest versions that the package's extras allow.

Only `cargo xtask torch` names this file: it downloads these versions, and takes minutes.
"""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

PACKAGE = Path(__file__).parent.parent
FRAMEWORKS = ("transformers", "lightning", "pytorch-lightning")
# Versions of the frameworks' own time. All other packages come from the present environment.
DEPENDENCIES = (
    "accelerate==1.10.1",
    "huggingface-hub==0.35.3",
    "peft==0.17.1",
    "setuptools==75.8.0",
    "tokenizers==0.22.1",
)


def test_the_oldest_declared_versions_pass(tmp_path):
    project = tomllib.loads((PACKAGE / "pyproject.toml").read_text())["project"]
    oldest = [project["optional-dependencies"][it][-1].replace(">=", "==") for it in FRAMEWORKS]
    install = ["pip", "install", "--no-deps", "--no-compile", "--target", tmp_path]
    subprocess.run([sys.executable, "-m", *install, *oldest, *DEPENDENCIES], check=True)
    subprocess.run(
        [sys.executable, "-m", "pytest", "tests/trainer", "tests/test_lightning.py"],
        cwd=PACKAGE,
        env={
            **os.environ,
            "PYTHONPATH": f"{tmp_path}{os.pathsep}{PACKAGE}",
            # The present packages register plugins that the older ones lack.
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        },
        check=True,
    )
