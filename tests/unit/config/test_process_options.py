"""A target's own user, sandbox and grace period, and who may set them."""

import json

import pytest

from tests.builders import HOST, make_settings
from vacnet.config.pipe import read_pipe
from vacnet.config.sections import ProcessSettings
from vacnet.config.settings import read_settings
from vacnet.config.toml import SourceFile

TARGET = '[targets.own]\nmachine_model = "process"\nuser_data = "job"\n'
PIPE = '[pipes.vo]\nvacuum_pipe_url = "https://example.org/vo.pipe"\n'


def test_a_targets_user_is_enough_for_a_root_factory_and_the_rest_is_the_hosts():
    text = f'[runtimes.process]\nsandbox = "none"\n{TARGET}process_user = "rq"\n'
    settings = make_settings(text, runs_as_root=True)
    found = settings.targets[0].process_settings(settings.process)
    assert found == ProcessSettings(process_user="rq", sandbox="none")


@pytest.mark.parametrize("line", ['process_user = "root"', 'sandbox = "jail"', "grace_seconds = 3601"])
def test_bad_values_are_refused(line):
    file = SourceFile("vacnet.toml", f'[space]\nname = "s"\n{TARGET}{line}\n'.encode())
    assert [problem.code for problem in read_settings([file], HOST).problems] == ["value.invalid"]


@pytest.mark.parametrize(("asked", "given"), [(300, 300), (301, 30)])
def test_a_pipe_sets_neither_user_nor_sandbox_nor_a_long_grace_period(asked, given):
    settings = make_settings(PIPE)
    entry = {"suffix": "a", "root_image": "https://example.org/a.iso", "grace_seconds": asked}
    document = json.dumps({"machinetypes": [{**entry, "process_user": "rq", "sandbox": "none"}]})
    (target,) = read_pipe(settings.pipes[0], document.encode(), settings).targets
    assert (target.process_user, target.sandbox, target.grace_seconds) == ("", "", given)
