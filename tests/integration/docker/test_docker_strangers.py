"""What is not this factory's is never touched: containers of others, without labels, with false ones."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from tests import codes
from vacnet.machines.driver import NameTakenError

pytestmark = pytest.mark.engine("docker")


def _foreign(site, name="", image="", **labels):
    """Start a container of somebody else; the site's label lets the test remove it in the end."""
    body = {
        "Image": image or site.image,
        "Entrypoint": ["sleep", "1000"],
        "Labels": {key.replace("_", "."): value for key, value in labels.items()},
    }
    made: dict[str, Any] = site.api.create_container_from_config(body, name or None)
    site.api.start(made["Id"])
    site.foreign.append(made["Id"])
    return str(made["Id"])


def _runs(site, container):
    return bool(site.inspect(container)["State"]["Running"])


async def test_a_foreign_container_keeps_its_name(site):
    driver = site.driver()
    spec = site.spec("exit 0")
    stranger = _foreign(site, spec.name)
    with pytest.raises(NameTakenError) as told:
        await driver.start(spec)
    assert told.value.problem.code == "name.foreign"
    assert stranger[:12] in str(told.value)
    await driver.stop(spec.id, 0.0)
    await driver.remove(spec.id)
    assert _runs(site, stranger)
    assert await driver.list_machines() == {}


async def test_a_name_that_another_factory_has_is_left_to_it_too(site):
    one, other = site.driver("f1"), site.driver("f2")
    spec = site.spec("exec sleep 1000")
    reference = await one.start(spec)
    rival = site.spec("exit 0", factory="f2")
    with codes.raises(NameTakenError, "name.other-factory", site.factory("f1")):
        await other.start(_named(rival, spec.name))
    assert _runs(site, reference)


def _named(spec, name):
    return replace(spec, name=name)


async def test_two_factories_on_one_engine_do_not_see_each_other(site):
    drivers = {name: site.driver(name) for name in ("f1", "f2")}
    specs = {name: site.spec("exec sleep 1000", factory=name) for name in drivers}
    for name, driver in drivers.items():
        await driver.start(specs[name])
    for name, driver in drivers.items():
        assert set(await driver.list_machines()) == {specs[name].id}
    await drivers["f1"].stop(specs["f2"].id, 0.0)
    await drivers["f1"].remove(specs["f2"].id)
    assert (await drivers["f2"].list_machines())[specs["f2"].id].running


@pytest.mark.parametrize(
    "labels",
    [
        {},
        {"vacnet_machine": "1_t_00"},
        {"vacnet_factory": "{factory}"},
        {"vacnet_factory": "{factory}", "vacnet_machine": "../../etc"},
        {"vacnet_factory": "{factory}", "vacnet_machine": ""},
    ],
    ids=["none", "no factory", "no machine", "a path for a machine", "an empty machine"],
)
async def test_a_container_without_all_our_labels_is_not_seen_and_not_touched(site, labels):
    driver = site.driver()
    stranger = _foreign(
        site, **{key: value.format(factory=site.factory("f1")) for key, value in labels.items()}
    )
    ours = site.spec("exit 0")
    await site.run(ours, driver)
    await driver.remove(ours.id)
    for machine_id in ("1_t_00", "../../etc", ""):
        await driver.stop(machine_id, 0.0)
    assert await driver.list_machines() == {}
    assert _runs(site, stranger)


async def test_a_container_of_an_earlier_machine_that_still_has_the_name_is_waited_for(site):
    driver = site.driver()
    earlier = site.spec("exit 3")
    await site.run(earlier, driver)
    later = _named(site.spec("exit 0"), earlier.name)
    with codes.raises(NameTakenError, "name.earlier-machine"):
        await driver.start(later)
    assert (await driver.list_machines())[earlier.id].exit_code == 3
    await driver.remove(earlier.id)
    await driver.start(later)


async def test_a_container_from_a_machines_committed_image_is_not_ours(site):
    driver = site.driver()
    spec = site.spec("while [ ! -e $JOBOUTPUTS/go ]; do sleep 0.1; done; exit 3")
    reference = await driver.start(spec)
    async with asyncio.timeout(20):
        await anext(driver.events())
    copy = _foreign(site, image=site.api.commit(reference)["Id"])
    assert (await driver.list_machines())[spec.id].reference == reference
    site.api.kill(copy)
    site.api.start(copy)
    (spec.directory / "joboutputs" / "go").touch()
    seen = await site.ended(driver, spec.id)
    assert (seen.reference, seen.exit_code, seen.lost) == (reference, 3, "")
    await driver.remove(spec.id)
    assert await driver.list_machines() == await site.driver().list_machines() == {}
    assert _runs(site, copy)
