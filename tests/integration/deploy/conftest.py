"""Today's Debian package."""

from pathlib import Path

import pytest

from tests.package import built_package


@pytest.fixture(scope="session")
def package() -> Path:
    return built_package()
