"""Edits at odd moments: while a factory starts, and while machines run of a target that is removed."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tools.space import settings as of_space
from tools.space.space import Member, Space
from tools.waiting import until
from vacnet.api.client import ClientError

MakeSpace = Callable[[int], Space]

PATIENCE_SECONDS = 120.0


@pytest.mark.slow
def test_a_target_that_is_removed_is_shown_until_its_last_machine_has_ended(make_space: MakeSpace) -> None:
    space = make_space(1)
    (factory,) = space.members
    space.start()
    until(lambda: _states(factory) == ["running", "running"], PATIENCE_SECONDS, "two machines run")
    (factory.config / "conf.d" / "fragment.toml").unlink()
    until(lambda: _targets(factory) == {"worker": "no share"}, PATIENCE_SECONDS, "the edit is in force")
    first, last = factory.client().machines().machines
    Path(first.directory, "joboutputs", "finish").touch()
    until(lambda: _states(factory) == ["running"], PATIENCE_SECONDS, "one has ended")
    assert _targets(factory) == {"worker": "no share"}, "it is forgotten while a machine of it runs"
    Path(last.directory, "joboutputs", "finish").touch()
    until(lambda: _targets(factory) == {}, PATIENCE_SECONDS, "it is forgotten")


@pytest.mark.medium
def test_a_file_that_a_full_disk_emptied_takes_no_target_away_also_after_a_restart(
    make_space: MakeSpace,
) -> None:
    space = make_space(1)
    (factory,) = space.members
    space.start()
    (factory.config / "conf.d" / "fragment.toml").write_bytes(b"")
    until(lambda: _is_told_of_empty_file(factory), PATIENCE_SECONDS, "it is told")
    assert "worker" in _targets(factory)
    factory.stop()
    factory.start()
    space.wait_whole()
    assert "worker" in _targets(factory)
    assert _is_told_of_empty_file(factory)


def _is_told_of_empty_file(factory: Member) -> bool:
    return any(one.problem.code == "file.empty" for one in factory.client().health().conditions)


def _targets(factory: Member) -> dict[str, str]:
    return {target.name: target.state for target in factory.client().space().targets}


def _states(factory: Member) -> list[str]:
    return [machine.state for machine in factory.client().machines().machines]


@pytest.mark.slow
def test_an_edit_that_waits_for_a_restart_is_told_and_is_no_trouble(make_space: MakeSpace) -> None:
    space = make_space(1)
    (factory,) = space.members
    space.start()
    of_space.add(factory, "metrics", '[metrics]\nlisten = "off"\n')
    client = factory.client()

    def told() -> bool:
        return any("[metrics] listen" in line for line in client.space().warnings)

    until(told, PATIENCE_SECONDS, "it is shown")
    names = {event.name: event.warning for event in client.events(limit=1000).events}
    assert names["settings.waiting"] is False
    assert "settings.bad" not in names
    assert client.health().conditions == ()


@pytest.mark.slow
def test_a_target_whose_definition_is_refused_is_told_wherever_it_is_looked_for(
    make_space: MakeSpace,
) -> None:
    space = make_space(1)
    (factory,) = space.members
    space.start()
    of_space.add(factory, "odd", '[targets.odd]\nmachine_model = "proces"\n')
    client = factory.client()
    until(lambda: bool(client.space().refused), PATIENCE_SECONDS, "it is refused")
    (refused,) = client.space().refused
    assert (refused.name, "odd.toml:2" in refused.words) == ("odd", True)
    assert refused.words in client.space().warnings
    with pytest.raises(ClientError, match=r"odd\.toml:2") as caught:
        client.why("odd")
    assert caught.value.problem.code == "target.refused"
    (factory.config / "conf.d" / "odd.toml").unlink()
    until(lambda: not client.space().refused, PATIENCE_SECONDS, "the edit is taken back")
