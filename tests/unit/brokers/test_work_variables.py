"""Which variables a `work_command` gets. `test_command.py` runs one with them."""

import pytest

from tests import codes
from vacnet.brokers.work_variables import read_work_variables
from vacnet.config.model import Target
from vacnet.machines.driver import UnavailableError


@pytest.fixture
def read(tmp_path):
    """Return a function that reads one variable for a target with this `environment`."""
    (tmp_path / "shop.env").write_text("URL=from-file\nPATH=from-file\nCELERY_APP=from-file")
    file = {"environment_file": "shop.env", "files_directory": str(tmp_path)}
    return lambda name, environment: read_work_variables(
        Target(name="shop", work_variables=(name,), environment=environment, **file)
    )


@pytest.mark.parametrize(
    ("name", "environment", "value"),
    [
        pytest.param("URL", {}, "from-file", id="a harmless one from the file"),
        pytest.param("OTHER", {"OTHER": "${URL}"}, "from-file", id="a harmless one that refers to the file"),
        pytest.param("PATH", {"PATH": "/opt/bin"}, "/opt/bin", id="any one from the settings"),
    ],
)
def test_only_the_listed_variable_is_given(read, name, environment, value):
    assert read(name, environment) == {name: value}


@pytest.mark.parametrize(
    ("name", "environment", "code"),
    [
        pytest.param("OTHER", {}, "variable.not-set", id="no value"),
        pytest.param("PATH", {}, "variable.chooses-code", id="code from the file"),
        pytest.param("PATH", {"PATH": "${URL}"}, "variable.chooses-code", id="code through a reference"),
        pytest.param("CELERY_APP", {}, "variable.chooses-code", id="code for a queue library"),
    ],
)
def test_a_variable_is_refused_by_its_name(read, name, environment, code):
    with codes.raises(UnavailableError, code, name):
        read(name, environment)
