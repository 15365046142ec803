"""Edits of `[runtimes.process]` are taken over by a running factory, from the next machine on."""

from tests.builders import make_settings
from vacnet.drivers.process.driver import ProcessDriver


async def test_processes_are_run_as_the_settings_say_now(tmp_path):
    user = '[runtimes.process]\nprocess_user = "nobody"\n'
    driver = ProcessDriver(make_settings(f'{user}sandbox = "none"').process, tmp_path, "wn01.example.org")
    try:
        assert await driver.probe() is None
        assert "'none'" in str(driver.details[-1])
        driver.use(make_settings(user))
        assert await driver.probe() is None
        assert "'none'" not in str(driver.details[-1])
    finally:
        await driver.close()
