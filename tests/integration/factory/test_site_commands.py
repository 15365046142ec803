"""Real factories and process machines with `prolog_command`, `epilog_command` and `health_command`."""

import json
import tarfile
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.factory.conftest import directory_with_work
from tests.integration.factory.test_drain import vacnet
from tests.integration.faults.dying import live_until
from tests.integration.faults.fate import Fate
from tests.integration.faults.scene import DOOMED, QUIET
from tools.space.space import Space
from tools.waiting import until
from vacnet.api.client import ClientError
from vacnet.api.conditions import Topic
from vacnet.machines.lifecycle import Event, State, fault_points, transition

pytestmark = pytest.mark.engine("bwrap")  # a process with its own token needs the sandbox

PATIENCE_SECONDS = 120.0
SCRIPTS = {
    "prolog": """\
[ -e {home}/prolog-fails ] && echo "the forge is down" >&2 && exit 1
echo "$VACNET_MACHINE" >>{home}/began
while [ -e {home}/prolog-waits ]; do sleep 0.1; done
touch "{home}/registered/$VACNET_MACHINE"
[ -e {home}/prolog-is-silent ] || echo "secret-of-$VACNET_UUID"
""",
    "epilog": """\
[ -e {home}/epilog-fails ] && exit 1
rm -f "{home}/registered/$VACNET_MACHINE"
echo "$VACNET_MACHINE $VACNET_OUTCOME $VACNET_TARGET $VACNET_PROCESSORS $VACNET_MESSAGE" >>{home}/ended
""",
    "check": """\
echo "disk is broken"
exit "$(cat "{home}/health-$VACNET_FACTORY$VACNET_TARGET" 2>/dev/null || echo 0)"
""",
    "payload": """\
touch "$JOBOUTPUTS/job_started"
while [ ! -e {home}/shared/finish ]; do
    others=$(find {home}/s/factory1/state/ -name token 2>/dev/null | grep -v "$VACNET_MACHINE")
    cat "$BEARER_TOKEN_FILE" $others >"{home}/shared/$VACNET_MACHINE"
    mv "{home}/shared/$VACNET_MACHINE" "{home}/shared/$VACNET_UUID"
    sleep 0.2
done
echo "200 done" >"$JOBOUTPUTS/shutdown_message"
""",
}
TARGET = """
[targets.{name}]
target_share = 1
machine_model = "process"
user_data = "{home}/payload"
mounts = ["{home}/shared"]
max_machines_per_factory = {most}
memory_per_processor = "16 MiB"
"""
BOTH = 'prolog_command = "{home}/prolog"\nepilog_command = "{home}/epilog"\n'


class Site:
    """Scripts that keep a book in a directory, and a space that uses them."""

    def __init__(self, home, options=BOTH, *, factories=1, most=1):
        self.home = home
        for name, script in SCRIPTS.items():
            (home / name).write_text("#!/bin/sh\n" + script.format(home=home))
            (home / name).chmod(0o755)
        (home / "registered").mkdir()
        (home / "shared").mkdir()
        (home / "shared").chmod(0o777)
        fragment = (TARGET + options).format(name="star", home=home, most=most)
        self.space = Space.make(home / "s", factories, name=home.name.replace("_", "x"), fragment=fragment)
        self.member = self.space.members[0]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.space.down()

    def lines(self, name):
        return (self.home / name).read_text().splitlines() if (self.home / name).exists() else []

    def wait(self, condition, what):
        def holds():
            try:
                return condition()
            except ClientError:
                return False

        until(holds, PATIENCE_SECONDS, what)

    def tokens_seen(self, count):
        def read():
            return {path.name: path.read_text() for path in (self.home / "shared").glob("*-*")}

        self.wait(lambda: sum(map(bool, read().values())) >= count, "machines have read their tokens")
        return read()

    def conditions(self, member=None):
        return {one.name: one.words for one in (member or self.member).client().health().conditions}

    def machines(self, member=None):
        return (member or self.member).client().machines().machines

    def come_to_rest(self):
        """Start a factory that makes nothing new, and wait until no machine and no epilog is left."""
        (self.home / "shared" / "finish").touch()
        self.space.settings("quiet", QUIET)
        self.member.start()
        pending = self.member.state / "epilogs"
        self.wait(lambda: not self.machines() and not any(pending.glob("[0-9]*")), "all has ended")
        began, ended = set(self.lines("began")), {line.split()[0] for line in self.lines("ended")}
        assert began <= ended
        assert not any((self.home / "registered").iterdir())


def test_each_machine_sees_only_the_token_of_its_own_prolog_and_no_file_keeps_it(directory):
    (directory / "common").write_text("token-of-the-target")
    with Site(directory, BOTH + 'token_file = "{home}/common"\n', most=3) as site:
        site.space.start()
        site.tokens_seen(3)
        site.member.kill()
        site.space.start()
        vacnet(site.member, "support", str(directory / "support.tar.gz"))
        seen = site.tokens_seen(3)
        assert seen == {uuid: f"secret-of-{uuid}" for uuid in seen}
        site.come_to_rest()
        assert {line.split(" ", 1)[1] for line in site.lines("ended")} == {"ok star 1 200 done"}
        with tarfile.open(directory / "support.tar.gz") as archive:
            kept = [archive.extractfile(one).read() for one in archive if one.isfile()]
        kept += [path.read_bytes() for path in site.member.directory.rglob("*") if path.is_file()]
        assert not any(b"secret-of-" in body for body in kept)


def test_a_prolog_that_prints_nothing_leaves_the_token_of_the_target_which_is_still_renewed(directory):
    (directory / "common").write_text("first")
    (directory / "prolog-is-silent").touch()
    with Site(directory, BOTH + 'token_file = "{home}/common"\n') as site:
        site.space.start()
        assert [*site.tokens_seen(1).values()] == ["first"]
        site.member.kill()
        (directory / "common").write_text("second")
        site.space.start()
        site.wait(lambda: [*site.tokens_seen(1).values()] == ["second"], "the token is renewed")


def test_a_failing_prolog_pauses_only_its_target_and_health_says_why(directory):
    (directory / "prolog-fails").touch()
    with Site(directory, BOTH + TARGET.replace("{name}", "other")) as site:
        site.space.start()
        site.wait(lambda: site.lines("ended") and site.machines(), "the other target runs")
        assert {one.target for one in site.machines() if one.started} <= {"other"}
        assert site.lines("ended")[0].split()[1] == "not-made"
        assert "the forge is down" in site.conditions()[Topic.PROLOGS]
        (directory / "prolog-fails").unlink()
        vacnet(site.member, "target", "wake", "star")
        site.wait(lambda: site.lines("began") and Topic.PROLOGS not in site.conditions(), "it is mended")


def test_an_epilog_that_failed_keeps_its_outcome_across_a_restart_and_the_loss_of_the_record(directory):
    (directory / "epilog-fails").touch()
    with Site(directory) as site:
        site.space.start()
        site.tokens_seen(1)
        vacnet(site.member, "drain", "--reason", "test")
        (directory / "shared" / "finish").touch()
        site.wait(lambda: Topic.EPILOGS in site.conditions(), "health warns")
        assert "1 epilog" in vacnet(site.member, "drain", "--reason", "test", "--wait").stdout
        site.member.kill()
        for path in site.member.state.glob("vacnet.db*"):
            path.unlink()
        (directory / "epilog-fails").unlink()
        site.come_to_rest()
        assert [line.split()[1] for line in site.lines("ended")] == ["ok"]


def test_a_drain_waits_for_a_slow_epilog(directory):
    with Site(directory) as site:
        (directory / "epilog").write_text((directory / "epilog").read_text().replace("\n", "\nsleep 3\n", 1))
        site.space.start()
        site.tokens_seen(1)
        assert vacnet(site.member, "drain", "--reason", "test", "--now", "--wait").returncode == 0
        assert site.lines("ended")


def test_the_epilog_waits_for_a_prolog_that_has_outlived_its_factory(directory):
    (directory / "prolog-waits").touch()
    with Site(directory) as site:
        site.space.start()
        site.wait(lambda: site.lines("began"), "the prolog runs")
        site.member.kill()
        site.space.settings("quiet", QUIET)
        site.space.start()
        site.wait(lambda: not site.machines(), "the machine is given up")
        assert not site.lines("ended")
        (directory / "prolog-waits").unlink()
        site.come_to_rest()


ROWS = [
    transition(*pair).name
    for pair in (
        (State.ABSENT, Event.WANTED),
        (State.CREATED, Event.NEXT),
        (State.STARTING, Event.NEXT),
        (State.RUNNING, Event.OVER),
        (State.RUNNING, Event.STOP),
        (State.STOPPING, Event.NEXT),
        (State.STOPPING, Event.OVER),
        (State.CREATED, Event.NOT_NOW),
        (State.STARTING, Event.REFUSED),
    )
]


def _kill_at(point):
    with directory_with_work() as home, Site(home) as site:
        row, acts = point.partition(".")[0], {}
        if row == "running-over":
            (home / "shared" / "finish").touch()
        elif row == "created-not-now":
            (home / "prolog").write_text((home / "prolog").read_text() + "exit 1\n")
        elif row == "starting-refused":
            (home / "payload").write_text("no program")
        elif "stop" in row:
            acts = {"starting-next.record.started.after": "stop"}
        assert live_until(site.member, Fate(point=point, acts=acts), DOOMED, PATIENCE_SECONDS) == [], point
        site.come_to_rest()
        return len(site.lines("began"))


@pytest.mark.slow
@pytest.mark.parametrize("row", ROWS)
def test_a_kill_between_any_two_steps_leaves_no_prolog_without_its_epilog(row):
    points = [point for point in fault_points() if point.startswith(f"{row}.")]
    with ThreadPoolExecutor(3) as pool:
        prologs = list(pool.map(_kill_at, points))
    # The end of a machine is told before its last step, so the next one's prolog may have begun too.
    assert prologs[-1] in ({0} if row == "absent-wanted" else {1, 2} if row.endswith("-over") else {1})


@pytest.mark.slow
def test_health_checks_stop_starts_but_no_machine_and_leave_a_drain_alone(directory):
    options = 'health_command = "{home}/check"\n[factory]\nhealth_command = "{home}/check"\n'
    with Site(directory, options, factories=3) as site:
        broken, labelled, sound = site.space.members

        def says(member, code, target=""):
            (directory / f"health-{member.name}{target}").write_text(str(code))

        says(broken, 1)
        says(labelled, 75, "star")
        site.space.start()
        site.wait(lambda: site.machines(sound) and Topic.HEALTH in site.conditions(broken), "all are checked")
        assert "disk is broken" in site.conditions(broken)[Topic.HEALTH]
        assert not site.conditions(labelled)
        why = json.loads(vacnet(labelled, "why", "star", "--json").stdout)
        assert why["why"]["reason"]["rule"] == "health.not-here"

        running = [one.id for one in site.machines(sound)]
        vacnet(broken, "drain", "--reason", "new fans")
        says(labelled, 2)
        says(sound, 2)
        site.wait(lambda: "all 3 hosts" in site.conditions(sound).get(Topic.HEALTH, ""), "all fail")
        for member in site.space.members:
            says(member, 0)
        site.wait(lambda: all(Topic.HEALTH not in site.conditions(one) for one in site.space.members), "pass")
        assert [one.id for one in site.machines(sound)] == running
        assert broken.client().drain_state().draining
        assert not any(one.client().machines(ended=9).machines for one in (broken, labelled))
        says(labelled, 0, "star")
        site.wait(lambda: site.machines(labelled), "the label fits")
