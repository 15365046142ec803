import pytest

from tests.integration.pilots.grid_site import GridSite


@pytest.fixture
def site():
    with GridSite() as made:
        yield made
