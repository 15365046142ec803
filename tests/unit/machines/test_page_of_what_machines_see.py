"""docs/reference/what-a-machine-sees.md tells what the code gives: no key more, none less."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.unit.machines.metadata_samples import SITE, resident
from tests.unit.machines.samples import HOST, spec
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.drivers.process.prepare import environment
from vacnet.machines import uploads
from vacnet.machines.directory import features
from vacnet.machines.metadata_pages import MachineMetadata, Response
from vacnet.machines.metadata_router import Request, SessionTokens, respond
from vacnet.machines.spec import machine_paths
from vacnet.machines.user_data import AUTOMATIC
from vacnet.quantities import size

PATTERNS_OF_OPTIONS = {"option_XXX", "file_XXX", "user_data_option_XXX", "user_data_file_XXX"}
PAGE = (Path(__file__).parents[3] / "docs/reference/what-a-machine-sees.md").read_text()


def section(title):
    """Return the words in back quotes of a section that look like names of keys."""
    text = PAGE.split(f"## {title}\n")[1].split("\n## ")[0]
    return set(re.findall(r"`([A-Za-z0-9_]+)`", text))


def test_features_are_those_of_the_page():
    host = replace(HOST, benchmark_per_processor=10.0, machinefeatures_options={})
    keys = features(spec(disk_bytes=1, target=Target(name="a", spare_machines=1)), host)
    assert section("Machine features") == set(keys["machinefeatures"])
    assert section("Job features") - {"hs06"} == set(keys["jobfeatures"])


def test_patterns_are_those_of_the_page():
    assert section("Patterns in user_data") - PATTERNS_OF_OPTIONS == set(AUTOMATIC)


def test_the_environment_is_that_of_the_page():
    told = section("The environment of a process") - {"bwrap"}
    with_token = spec(target=Target(name="a", machine_model=Model.PROCESS, token_file="/run/token"))  # noqa: S106 (a path)
    assert told == set(environment(with_token, "worker", sandboxed=False))
    assert told - {"BEARER_TOKEN_FILE"} == set(environment(spec(), "worker", sandboxed=False))


@pytest.mark.parametrize("model", [Model.DOCKER, Model.APPTAINER, Model.VM])
def test_paths_are_those_of_the_page(model, tmp_path):
    for place in machine_paths(model, tmp_path).values():
        assert f"`{place}`" in PAGE


def test_the_pages_of_a_virtual_machine_are_answered(tmp_path):
    told = MachineMetadata(resident(tmp_path), lambda: SITE)
    text = PAGE.split("## A virtual machine\n")[1].split("\n## ")[0]
    paths = re.findall(r"`(/[a-z_./-]+)`", text)
    assert len(paths) >= 14
    for path in paths:
        answer = respond(Request("GET", path), told, SessionTokens(b""), 0.0)
        assert isinstance(answer, Response)
        assert answer.status == 200, path


def test_the_bounds_of_what_it_puts_are_those_of_the_page():
    text = " ".join(PAGE.split("## A virtual machine\n")[1].split())
    each, total = size(uploads.FILE_BYTES_MAX), f"{uploads.TOTAL_BYTES_MAX >> 30} GiB"
    assert f"up to {uploads.FILES_MAX} files: at most {each} each, {total} in all" in text
