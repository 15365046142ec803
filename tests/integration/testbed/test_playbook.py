"""One place for the settings of all hosts: an admin edits a file and runs the playbook of `conf/ansible`."""

from __future__ import annotations

import secrets
from pathlib import Path

import pytest

from tests.integration.testbed.playbook import Playbook
from tests.integration.testbed.stage import PATIENCE_SECONDS, Stage, works
from tools.testbed import Node
from vacnet.cli import run
from vacnet.config.key_file import format_key

pytestmark = [
    pytest.mark.engine("docker"),
    pytest.mark.engine("ansible"),
    pytest.mark.slow,  # each run of the playbook asks the nodes some ten times, one after the other
    pytest.mark.timeout(1800),
]


@pytest.fixture
def playbook(own_stage: Stage, tmp_path: Path) -> Playbook:
    made = Playbook(own_stage.bed, tmp_path)
    for target in ("edited", "other"):
        made.add_program(target, works(30))
    return made


def _targets(share: object) -> dict[str, object]:
    """Return the settings of two targets, of which one has a share of 1."""
    common = {"user_data": "payload", "fizzle_seconds": 60}
    return {"targets": {"edited": {"target_share": share, **common}, "other": {"target_share": 1, **common}}}


def _shares(stage: Stage) -> list[float]:
    """Return the part of the space that the edited target is to have, as each node that answers sees it."""
    spaces = [space for node in stage.nodes if (space := node.space())]
    return [one.share for space in spaces for one in space.targets if one.name == "edited"]


def _lose(stage: Stage, node: Node) -> None:
    """Cut the power of a node, and wait until the others miss it.

    The playbook stops at a host that is less well after its change than before, whatever the cause.
    """
    stage.bed.kill(node)
    left = [one for one in stage.nodes if one != node]
    stage.until(lambda: all(one.live() == len(left) for one in left), PATIENCE_SECONDS, "the others miss it")


def _keys(node: Node) -> tuple[bytes, ...]:
    """Return the keys of a node's key file; it sends with the first."""
    lines = (node.config / "space.key").read_text().splitlines()
    return tuple(bytes.fromhex(line.split()[1]) for line in lines if line.startswith("member"))


@pytest.mark.parametrize("own_stage", [2], indirect=True)
def test_a_share_is_edited_in_one_place_and_each_host_has_it(own_stage: Stage, playbook: Playbook) -> None:
    stage, (first, second) = own_stage, own_stage.nodes
    playbook.write(_targets(1))
    told = playbook.run()
    assert (told.code, told.changed) == (0, {first.name, second.name}), told.text
    assert (first.config / "conf.d/site.toml").stat().st_mode & 0o777 == 0o600  # it may hold passwords
    stage.until(lambda: _shares(stage) == [0.5, 0.5], PATIENCE_SECONDS, "all have the target")

    playbook.write(_targets(3))
    told = playbook.run("--check", "--diff", f"--limit={first.name}")
    assert (told.code, told.changed) == (0, {first.name}), told.text
    assert "+target_share = 3" in told.text
    assert _shares(stage) == [0.5, 0.5]

    _lose(stage, second)
    told = playbook.run()
    assert (told.code, told.away, told.changed) == (4, {second.name}, {first.name}), told.text
    stage.until(lambda: _shares(stage) == [0.75], PATIENCE_SECONDS, "the one that is up has it")
    told = playbook.run(f"--limit={first.name}")
    assert (told.code, told.changed) == (0, set()), told.text


@pytest.mark.parametrize("own_stage", [2], indirect=True)
def test_an_example_reaches_each_host_and_a_wrong_edit_of_it_none(
    own_stage: Stage, playbook: Playbook
) -> None:
    process = {"process_user": "nobody", "sandbox": "none"}  # a sandbox may not list a node's disk
    playbook.write({"runtimes": {"process": process}, "targets": {"batch": {"target_share": 3}}})
    assert run(["config", "example", "batch", "--to", str(playbook.directory)]) == 0
    for node in own_stage.nodes:
        own_stage.bed.run(node, ["mkdir", "-p", "/srv/tasks/new"])
    told = playbook.run()
    assert told.code == 0, told.text
    (playbook.directory / "conf.d/batch.toml").write_text("wrong")
    assert playbook.run("--check").failed == playbook.run().failed == {own_stage.nodes[0].name}
    for node in own_stage.nodes:
        assert "batch" in {target.name for target in node.space().targets}
        assert (node.config / "files/batch/worker").exists()
        assert (node.config / "conf.d/batch.toml").read_text() != "wrong"


@pytest.mark.parametrize("own_stage", [3], indirect=True)
def test_a_wrong_setting_replaces_nothing_and_ends_the_run(own_stage: Stage, playbook: Playbook) -> None:
    first = own_stage.nodes[0]
    playbook.write(_targets(1))
    assert playbook.run(f"--limit={first.name}").code == 0
    playbook.write(_targets("many"))
    for options in ([], ["--check"]):
        told = playbook.run(*options)
        assert (told.code, told.failed, told.changed) == (2, {first.name}, set()), told.text
        assert "conf.d/site.toml:" in told.text
        assert "target_share" in told.text
    assert "target_share = 1\n" in (first.config / "conf.d/site.toml").read_text()


@pytest.mark.parametrize("own_stage", [3], indirect=True)
def test_the_factory_is_restarted_only_for_a_setting_that_needs_it(
    own_stage: Stage, playbook: Playbook
) -> None:
    node = own_stage.nodes[0]
    metrics = {"metrics": {"listen": "off"}}
    pids = [node.client().health().pid]
    for settings in (_targets(1), _targets(3), _targets(3) | metrics, _targets(1) | metrics):
        playbook.write(settings)
        told = playbook.run(f"--limit={node.name}")
        assert (told.code, told.changed) == (0, {node.name}), told.text
        pids.append(node.client().health().pid)
    before, after = pids[0], pids[-1]
    assert before != after
    assert pids == [before, before, before, after, after]
    assert node.client().health().held["metrics.listen"] == '"off"'


@pytest.mark.parametrize("own_stage", [2], indirect=True)
def test_the_key_is_changed_when_all_have_the_new_one_and_is_never_shown(
    own_stage: Stage, playbook: Playbook
) -> None:
    stage, (first, second) = own_stage, own_stage.nodes
    old, new = (stage.bed.directory / "space.key").read_bytes(), secrets.token_bytes(32)
    playbook.write(vacnet_keys=[format_key(new)])
    _lose(stage, second)
    told = playbook.run("-vvv", "--diff")
    assert f"Unreachable: {second.name}" in told.text
    assert _keys(first) == (old, new)
    stage.bed.restart(second)
    again = playbook.run("-vvv", "--diff")
    assert (again.code, again.changed) == (0, {first.name, second.name}), again.text
    assert {_keys(node) for node in stage.nodes} == {(new,)}
    stage.until(lambda: all(node.live() == 2 for node in stage.nodes), PATIENCE_SECONDS, "all see all")
    for key in (old.hex(), new.hex()):
        assert key not in told.text + again.text
