"""One cloud for all tests, and a project of its own for each."""

import pytest

from tests.engines.openstack.api import Project
from tests.engines.openstack.cloud import running


@pytest.fixture(scope="session")
def cloud():
    with running():
        yield


@pytest.fixture
def project(cloud, tmp_path):
    made = Project(tmp_path)
    yield made
    made.clear()
