"""Real workers are judged by their jobs: good versions go through, and one that hangs is given up."""

import subprocess
import time

import pytest
from docker import APIClient

from tests.integration.queues import celery_image
from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import Redis
from tests.integration.queues.shop import FACTORIES, Shop
from tests.integration.queues.test_new_image import BusyShop
from tools.space.space import COMMAND
from tools.waiting import until

pytestmark = [pytest.mark.slow, *map(pytest.mark.engine, ("redis", "workers")), pytest.mark.timeout(2400)]

PROCESSORS = 2
WORKERS = FACTORIES * PROCESSORS
SECONDS = 600
OUTAGES = {2: (0, 40), 3: (15, 25), 4: (25, 60)}
"""By rollout: from when until when after its start the jobs' database is down."""


class FailingShop(Shop):
    """Jobs always wait, and every fifth fails."""

    submitted = 0

    def work_until(self, condition, what, outage=(0, 0)):
        began, marker = time.monotonic(), self.app.directory / "outage"

        def has_happened():
            if outage[0] <= time.monotonic() - began < outage[1]:
                marker.touch()
            else:
                marker.unlink(missing_ok=True)
            while self.submitted < len(self.app.started()) + 2 * WORKERS:
                self.submitted += 1
                self.app.submit(2, name=f"{'job' if self.submitted % 5 else 'bad'}{self.submitted}")
            return condition()

        until(has_happened, SECONDS, what)
        marker.unlink(missing_ok=True)

    def restart(self, outage=(0, 0), via=None):
        config = (via or self.site.factories[0]).config
        words = (*COMMAND[:3], "target", "restart", "shop", "--wait", "--config", config)
        command = self.site.cleanup.enter_context(subprocess.Popen(words))
        self.site.cleanup.callback(command.kill)
        self.work_until(lambda: command.poll() is not None, "the restart ends", outage)
        return command.returncode


@pytest.mark.engine("bwrap")
@pytest.mark.parametrize("kind", ["rq", "celery"])
@pytest.mark.fuzz(but=["rq"])
def test_no_good_version_is_stopped_by_failing_jobs_or_an_outage(site, kind, record_property):
    app = Application(site, kind, Redis(site).url)
    app.command += ["-E"] * (kind == "celery")
    shop = FailingShop(site, app)
    shop.start(PROCESSORS, "[factory]\noverload_per_processor = 100")
    shop.work_until(lambda: sum(one.proven for one in shop.workers()) == WORKERS, "all workers work")
    took = []
    for number in range(5):
        before, began = {one.id for one in shop.workers()}, time.monotonic()
        assert shop.restart(OUTAGES.get(number, (0, 0))) == 0
        assert before.isdisjoint(one.id for one in shop.workers())
        took.append(round(time.monotonic() - began))
    assert len(app.started()) == len(set(app.started()))
    record_property(
        "told", f"{kind}: rollouts of {took} s; {len(app.ended())} of {shop.submitted} jobs succeeded"
    )


@pytest.mark.engine("docker")
def test_a_container_that_hangs_at_its_start_stops_its_rollout_and_is_killed_after_the_fix(site):
    address = celery_image.start_engine(site)
    shop = BusyShop(site, site.cleanup.enter_context(APIClient(address)))
    shop.build("ENV VERSION=1")
    shop.settings = shop.settings.replace(celery_image.IMAGE, "shop:1.5")
    engine = f'[runtimes.docker]\nsocket = "{address}"\npull_policy = "never"'
    shop.start(PROCESSORS, f"{engine}\n[factory]\noverload_per_processor = 100")
    shop.work_until(lambda: sum(one.proven for one in shop.workers()) == WORKERS, "all workers work")

    shop.build('CMD ["python", "-uc", "import time; print(\'awaiting a lock\'); time.sleep(9999)"]')
    assert shop.restart() == 1
    (target,) = shop.site.factories[0].space().targets
    assert (target.rollout.fault, target.rollout.outdated) == ("no-report", WORKERS - 1)

    fixed = shop.build("ENV VERSION=2")
    assert shop.restart() == 0
    assert set(shop.images()) == {fixed}


LINGERS = """
import time, record, redis, rq
try:
    rq.SimpleWorker(["default"], connection=redis.Redis.from_url(record.URL)).work()
    time.sleep(3600)
finally:
    with (record.JOBS / "log").open("a") as log:
        log.write(f"exit worker {time.time()}\\n")
"""


@pytest.mark.engine("bwrap")
def test_a_worker_of_rq_that_lingers_after_signing_off_is_made_to_exit(site):
    app = Application(site, "rq", Redis(site).url)
    (app.directory / "lingers.py").write_text(LINGERS)
    app.command = [app.command[0].removesuffix("rq") + "python", "lingers.py"]
    shop = Shop(site, app, "min_machines_running = 1\nmax_machines_running = 1")
    shop.start(1, "[factory]\noverload_per_processor = 100")
    job = app.submit(3600)
    site.wait(lambda: [one.worker_state for one in shop.workers()] == ["busy"], "the job runs")
    (first,) = shop.workers()
    site.factories[0].client().restart("shop", "")
    site.wait(lambda: any(one.leave_reason for one in shop.workers()), "it is asked to leave")
    app.finish(job)
    site.wait(lambda: first.id not in {one.id for one in shop.workers()}, "it has left")
    assert (app.ended(), len(app.times("exit"))) == ([job], 1)


MISSES_ITS_SIGNAL = """
import record, redis, rq
class Worker(rq.Worker):
    def _shutdown(self):
        "Between two jobs, RQ raises an exception here, which a library may swallow."
Worker(["default"], connection=redis.Redis.from_url(record.URL)).work()
"""


@pytest.mark.engine("bwrap")
def test_a_worker_of_rq_that_misses_its_signal_ends_the_wait_with_the_command_that_kills_it(site, capfd):
    app = Application(site, "rq", Redis(site).url)
    program = app.directory / "worker.py"
    program.write_text(MISSES_ITS_SIGNAL)
    app.command = [app.command[0].removesuffix("rq") + "python", program.name]
    shop = FailingShop(site, app, "max_machines_running = 1\ngrace_seconds = 1")
    shop.start(1, "[factory]\noverload_per_processor = 100")
    shop.work_until(app.ended, "a job ends")
    (first,) = shop.workers()
    program.write_text(MISSES_ITS_SIGNAL.replace("_shutdown", "unused"))
    others = [one for one in site.factories if one.name != first.factory]
    assert shop.restart(via=others[0]) == 1
    assert f"vacnet stop {first.id} --factory {first.factory} " in capfd.readouterr().err
    site.stop(first)
    shop.work_until(lambda: {one.id for one in shop.workers()} - {first.id}, "the rollout goes on")
