"""Today's Debian package."""

import os
import subprocess
from pathlib import Path

import pytest

from tools.space.space import CHECKOUT


@pytest.fixture(scope="session")
def package(tmp_path_factory) -> Path:
    command = [CHECKOUT / "tools/deb/build", tmp_path_factory.mktemp("package")]
    built = subprocess.check_output(command, env=os.environ | {"PYTHONS": "3.11"}, text=True)
    return Path(built.splitlines()[-1])
