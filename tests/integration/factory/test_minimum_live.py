"""Three real factories keep `min_machines_running` real processes of a target that has no queue."""

import pytest

from tests.integration.examples.site import Site
from tools.space import settings
from tools.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.engine("bwrap"), pytest.mark.timeout(600)]

FACTORIES = 3
WORKER = """
trap 'sleep 3; echo "end $1" >> log; exit' TERM  # long enough for a replacement that starts too soon
echo "start $1" >> log
sleep 3600 & wait
"""
TARGET = """
[targets.indexer]
target_share = 1
command = "/bin/sh worker {version}"
working_directory = "{directory}"
mounts = ["{directory}"]
fizzle_seconds = 10
{limits}
"""


class Indexer:
    """The target, whose workers note their start and their end."""

    def __init__(self, site, minimum, maximum=None):
        self.site, self._directory = site, site.directory / "indexer"
        self._limits = f"min_machines_running = {minimum}\n"
        self._limits += f"max_machines_running = {maximum}" if maximum else ""
        self._directory.mkdir()
        (self._directory / "worker").write_text(WORKER)
        (self._directory / "log").touch()
        for path in (self._directory, *self._directory.iterdir()):
            path.chmod(0o666 if path.name == "log" else 0o755)
        site.start(self.settings("old"), FACTORIES)

    def settings(self, version):
        return TARGET.format(version=version, directory=self._directory, limits=self._limits)

    def events(self):
        return (self._directory / "log").read_text().splitlines()

    def workers(self):
        return [one for one in self.site.machines() if not one.outcome]

    def wait_until_steady(self, events):
        """Wait for so many events, and until all factories know the workers and could start others."""

        def is_steady():
            workers = self.workers()
            views = [one.space() for one in self.site.factories]
            return (
                len(self.events()) >= events
                and all(one.proven for one in workers)
                and all(view.targets[0].machines_running == len(workers) for view in views)
                and all(
                    one.is_live and "settling" not in one.flags for view in views for one in view.factories
                )
            )

        self.site.wait(is_steady, "the workers have started up, and all factories agree")

    def restart_a_factory_with_a_worker(self):
        factory = next(one for one in self.site.factories if one.name == self.workers()[0].factory)
        others = [one for one in self.site.factories if one is not factory]
        factory.stop()
        until(lambda: all(one.live() == len(others) for one in others), 60, "the others miss it")
        factory.start()
        until(lambda: factory.live() == FACTORIES, 60, "it is back")


@pytest.fixture
def site():
    with Site() as made:
        yield made


def test_exactly_the_minimum_runs_on_different_hosts_and_a_dead_worker_is_replaced(site):
    indexer = Indexer(site, minimum=2)
    indexer.wait_until_steady(2)
    assert indexer.events() == 2 * ["start old"]
    assert len({one.factory for one in indexer.workers()}) == 2
    site.kill(indexer.workers()[0])
    indexer.wait_until_steady(3)
    assert indexer.events() == 3 * ["start old"]
    assert len({one.factory for one in indexer.workers()}) == 2


@pytest.mark.parametrize(("minimum", "maximum"), [(1, 1), (2, 2), (2, None)])
def test_a_worker_is_not_doubled_while_its_factory_restarts(site, minimum, maximum):
    indexer = Indexer(site, minimum, maximum)
    indexer.wait_until_steady(minimum)
    before = {one.uuid for one in indexer.workers()}
    indexer.restart_a_factory_with_a_worker()
    indexer.wait_until_steady(minimum)
    assert indexer.events() == minimum * ["start old"]
    assert {one.uuid for one in indexer.workers()} == before


def test_the_only_worker_ends_before_its_new_version_starts(site):
    indexer = Indexer(site, minimum=1, maximum=1)
    indexer.wait_until_steady(1)
    for factory in site.factories:
        settings.add(factory, "fragment", indexer.settings("new"))
    indexer.wait_until_steady(3)
    assert indexer.events() == ["start old", "end old", "start new"]
