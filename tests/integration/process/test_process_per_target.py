"""Targets with their own user and sandbox, side by side on one driver."""

import os

import pytest

from tests import codes
from tests.builders import make_settings
from tests.integration.process.process_site import PROCESSES_ALONE, until
from vacnet.machines.directory import write_token
from vacnet.machines.driver import UnavailableError

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs a factory that is root")


@PROCESSES_ALONE
async def test_machines_of_two_users_do_not_read_each_others_files(site):
    driver = site.driver()
    script = 'echo secret >result; cat "$BEARER_TOKEN_FILE"; id -un; sleep 300'
    first = site.spec(script, process_user="daemon", token_file="/site/token")  # noqa: S106 (a path)
    (first.directory / "credentials").mkdir()
    write_token(first, b"secret ")
    await driver.start(first)
    await until(lambda: site.console(first) == "secret daemon\n", "the first machine has read its token")
    names = ("credentials/token", "user_data", "scratch/result", "console.log")
    assert all("secret" in (first.directory / name).read_text() for name in names)
    second = site.spec(f"id -un; cat {' '.join(str(first.directory / name) for name in names)} 2>/dev/null")
    await site.run(second, driver)
    assert site.console(second) == "nobody\n"


@PROCESSES_ALONE
async def test_a_missing_user_blocks_only_its_own_target(site):
    driver = site.driver()
    with codes.raises(UnavailableError, "process-user.unknown"):
        await driver.start(site.spec("exit 0", process_user="no-such-user"))
    assert await driver.probe() is None
    assert (await site.run(site.spec("exit 0"), driver)).exit_code == 0


@pytest.mark.parametrize("sandbox", ["none"], indirect=True)
async def test_the_host_needs_no_user_if_the_target_has_one(site):
    driver = site.driver()
    text = '[targets.own]\nmachine_model = "process"\nuser_data = "job"\nprocess_user = "daemon"\n'
    driver.use(make_settings(text, runs_as_root=True))
    assert await driver.probe() is None
    assert (await site.run(site.spec("exit 0", process_user="daemon"), driver)).exit_code == 0
    with codes.raises(UnavailableError, "process-user.not-set"):
        await driver.start(site.spec("exit 0"))


@pytest.mark.engine("bwrap")
@pytest.mark.parametrize("sandbox", ["none"], indirect=True)
async def test_one_target_has_a_sandbox_and_another_has_none(site):
    driver = site.driver()
    specs = [site.spec('echo "$TMPDIR"', sandbox=own) for own in ("bwrap", "")]
    for spec in specs:
        await site.run(spec, driver)
    assert [site.console(spec) for spec in specs] == ["/tmp\n", f"{specs[1].directory}/tmp\n"]  # noqa: S108
