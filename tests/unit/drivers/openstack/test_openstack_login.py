"""A factory stays in the project and region of its servers, and locks no account."""

import asyncio
import json
from pathlib import Path

import pytest

from tests import wording
from tests.support.toy_cloud import PROJECT, REGION, SECRET
from tests.unit.drivers.openstack.samples import finish, list_until, machine
from vacnet.drivers.openstack import login
from vacnet.machines.driver import UnavailableError

pytestmark = pytest.mark.medium

LOGIN = "POST /identity"


def edit_clouds_file(cloud, **values):
    path = Path(cloud.clouds_file)
    path.write_text(json.dumps({"clouds": {"toy": json.loads(path.read_text())["clouds"]["toy"] | values}}))


def use_password(cloud, password):
    auth = {
        "auth_url": f"{cloud.url}/identity/v3",
        "user_id": "u",
        "project_id": PROJECT,
        "password": password,
    }
    edit_clouds_file(cloud, auth_type="v3password", auth=auth)


async def why_not_listed(driver):
    with pytest.raises(UnavailableError) as raised:
        await driver.list_machines()
    return raised.value.problem


def move(cloud, how):
    if how == "project":
        cloud.project = "another"
    else:
        cloud.regions = [REGION, "RegionTwo"] if how == "named-region" else ["RegionTwo"]
    if how == "named-region":
        edit_clouds_file(cloud, region_name="RegionTwo")
    cloud.tokens.clear()


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
@pytest.mark.parametrize("how", ["project", "named-region", "only-region"])
async def test_a_factory_with_servers_does_not_go_on_elsewhere(cloud, make, monkeypatch, how, restarts):
    monkeypatch.setattr(login, "RETRY_SECONDS", (0.0,))
    driver = make()
    await driver.start(spec := machine(driver))
    move(cloud, how)
    driver = make() if restarts else driver
    problem = await why_not_listed(driver)
    assert problem.code == (await driver.probe()).code == "openstack.other-project"
    wording.check(problem, hide=[cloud.clouds_file])
    cloud.project, cloud.regions = PROJECT, [REGION]
    edit_clouds_file(cloud, region_name=REGION)
    assert (await driver.list_machines())[spec.id].running


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
async def test_a_region_that_is_newly_listed_first_is_never_asked(cloud, make, restarts):
    driver = make()
    await driver.start(spec := machine(driver))
    cloud.regions.insert(0, "RegionTwo")
    cloud.tokens.clear()
    assert (await (make() if restarts else driver).list_machines())[spec.id].running
    assert {asked.region for asked in cloud.asked} == {REGION}


async def test_a_factory_without_servers_may_move(cloud, make, tmp_path):
    driver = make()
    await driver.start(spec := machine(driver))
    (ledger_entry,) = tmp_path.rglob(f"{spec.id}.json")
    await finish(driver, spec)
    await list_until(driver, lambda: not ledger_entry.exists())  # the file goes a moment later
    move(cloud, "project")
    assert await make().probe() is None


async def test_a_ledger_that_does_not_know_its_project_learns_it_from_its_servers(cloud, make, tmp_path):
    driver = make()
    server = await driver.start(spec := machine(driver))
    older = {"asked_wall": 1.0, "server": server, "volumes": [], "discarded": False}
    (tmp_path / "f.s/openstack/toy" / f"{spec.id}.json").write_text(json.dumps(older))
    assert (await make().list_machines())[spec.id].running
    move(cloud, "project")
    assert (await why_not_listed(make())).code == "openstack.other-project"


async def test_a_password_that_has_changed_is_tried_once_by_all_requests_and_a_new_one_at_once(
    cloud, make, monkeypatch
):
    monkeypatch.setattr(login, "RETRY_SECONDS", (0.0,))
    use_password(cloud, SECRET)
    driver = make()
    await driver.start(spec := machine(driver))
    cloud.secret, logins = "renewed", cloud.count(LOGIN)
    cloud.tokens.clear()
    starts = (driver.start(machine(driver, number)) for number in range(1, 9))
    await asyncio.gather(driver.probe(), *starts, return_exceptions=True)
    wording.check(await why_not_listed(driver), hide=[cloud.clouds_file])
    assert cloud.count(LOGIN) == logins + 1
    use_password(cloud, "renewed")
    assert (await driver.list_machines())[spec.id].running


async def test_refused_credentials_are_tried_again_after_waits_that_grow(cloud, make, monkeypatch):
    monkeypatch.setattr(login, "RETRY_SECONDS", (0.0, 0.0, 3600.0))
    cloud.secret, driver = "other", make()
    for _ in range(10):
        await why_not_listed(driver)
    assert cloud.count(LOGIN) == 3


@pytest.mark.parametrize(
    "content",
    [
        "clouds:\n  toy:\n\tpassword: hunter2\n",
        "clouds:\n  toy:\n    auth: {application_credential_secret: hunter2}\n",
        None,
    ],
    ids=["tab", "no auth_type", "missing"],
)
def test_a_mistake_in_the_clouds_file_is_blamed_on_that_file_without_its_secret(tmp_path, content):
    path = tmp_path / "clouds.yaml"
    if content:
        path.write_text(content)
    with pytest.raises(UnavailableError) as raised:
        login.Login("toy", str(path)).enter(login.COMPUTE, login.Scope(), 1.0)
    assert raised.value.problem.code == "openstack.bad-clouds-file"
    assert "hunter2" not in str(raised.value.problem)
    wording.check(raised.value.problem)
