"""`vacnet doctor` tells a site with virtual machines that they have no IPv6."""

import json

import pytest
from msgspec.structs import replace

from tests import wording
from tests.support import scenes
from tests.support.canned_factory import answering, answers

pytestmark = pytest.mark.medium

TARGET = "[targets.a]\ntarget_share = 1\nmachine_model = '{}'\nroot_image = '/image'\nuser_data = '/run'\n"
PIPE = "[pipes.vo]\nvacuum_pipe_url = 'https://vo.example.org/pipe'\n"


@pytest.fixture
def findings(vacnet, tmp_path):
    """Return a function that returns the doctor's findings about IPv6 for some settings."""
    directory = tmp_path / "etc"
    vacnet("config", "init", "--config", directory, "--space", "test.example")

    def diagnose(lines, *words):
        (directory / "conf.d/more.toml").write_text(lines)
        done = vacnet("doctor", "--config", directory, "--json", *words)
        return [one for one in json.loads(done.stdout)["findings"] if one["about"] == "ipv6"]

    return diagnose


def test_a_site_with_virtual_machines_gets_only_a_warning(findings):
    (found,) = findings(TARGET.format("cernvm4"))
    assert (found["code"], found["verdict"]) == ("ipv6.off", "warning")
    wording.check(f"{found['words']}; {found['remedy']}")


def test_a_site_without_virtual_machines_is_not_told(findings):
    assert findings(TARGET.format("apptainer")) == []


def test_a_site_that_has_decided_against_ipv6_is_not_told(findings):
    assert findings(TARGET.format("vm") + "[runtimes.libvirt]\nipv6 = false") == []


@pytest.mark.parametrize(("allowed", "count"), [("", 1), ("allow_machine_models = ['docker']", 0)])
def test_without_a_factory_a_pipe_counts_if_it_may_bring_virtual_machines(findings, allowed, count):
    assert len(findings(PIPE + allowed)) == count


@pytest.mark.parametrize(("model", "count"), [("cernvm4", 1), ("docker", 0)])
def test_with_a_factory_a_pipe_counts_if_it_has_brought_virtual_machines(findings, short_path, model, count):
    space = scenes.SPACES["healthy"]
    space = replace(space, targets=tuple(replace(target, model=model) for target in space.targets))
    with answering(short_path / "control.sock", answers() | {"/v1/space": space}) as socket:
        assert len(findings(PIPE, "--socket", socket)) == count
