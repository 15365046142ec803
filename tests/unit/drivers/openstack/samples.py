"""Machines for the driver of a project, and what tests do with them."""

import asyncio

import pytest

from tests.unit.drivers.spec_samples import sample_spec
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import JOBOUTPUTS, SPEC, USER_DATA, encode_spec

VM = Target(name="t", machine_model=Model.VM, root_image="image:blank")


def machine(driver, number=0, target=VM, user_data=b"#!/bin/sh\n", **values):
    machine_id = f"100_t_{number:02d}"
    home = driver._machines / machine_id
    names = {
        "id": machine_id,
        "uuid": f"uuid-{number}",
        "factory": driver.listed._factory,
        "space": driver.listed._space,
    }
    spec = sample_spec(target, home, **{"processors": 1, **names, **values})
    (home / JOBOUTPUTS).mkdir(parents=True)
    (home / SPEC).write_bytes(encode_spec(spec))
    (home / USER_DATA).write_bytes(user_data)
    return spec


async def refusal(driver, spec):
    with pytest.raises(UnavailableError) as raised:
        await driver.start(spec)
    return raised.value.problem


async def list_until(driver, condition):
    async with asyncio.timeout(60):
        while not condition():
            await driver.list_machines()


async def finish(driver, spec):
    """End a machine, and wait until the factory has nothing left of it."""
    await driver.stop(spec.id, 0)
    await driver.remove(spec.id)
    await list_until(driver, lambda: spec.id not in driver.undeleted)


def flavor_names(cloud):
    """Return the flavors of all servers that were created, in their order."""
    return [cloud.flavors[server["flavorRef"]]["name"] for server in cloud.created]
