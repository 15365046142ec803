"""A factory of a real project, killed around every engine call, loses nothing and leaves nothing.

The stories are those of the process driver (tests/integration/faults), without bystanders.
"""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.engines.openstack.api import Project
from tests.engines.openstack.configuration import QEMU
from tests.integration.faults.dying import lose_record
from tests.integration.faults.fate import STAR, Fate
from tests.integration.faults.payloads import MISSING
from tests.integration.faults.scene import directory
from tests.integration.faults.stories import NOT_FOR_VMS, RUNS, STOPS, STORIES, Story, engine_points_of
from tests.integration.openstack.guests import DONE
from tests.integration.openstack.server_space import server_space, wait_for

pytestmark = [pytest.mark.engine("openstack"), pytest.mark.slow, pytest.mark.timeout(1200)]

AT_ONCE = 3
"""Scenes that are played side by side: most of their time they wait."""
STOPPED, REFUSED, FIZZLED = "100 ", "500 ", "700 fizzled"
SERVER_STORIES = {
    **{row: story for row, story in STORIES.items() if row not in NOT_FOR_VMS},
    # A server that is only a record stops at once, so the request has to fail for it to have time.
    "stopping-proved": Story(acts={RUNS: "stop"}, away={"stop": 1000}, payload="proves"),
    # A guest would prove before its start is confirmed, and then never be stopped as spare.
    "stopping-reprieved": Story(acts={RUNS: "stop as spare", STOPS: "prove"}),
}


def _play(story, point):
    """Play a story with a kill at a point, in a new project; return what is wrong in the end."""
    with directory() as home:
        project, options, allowed = Project(home), {}, [STOPPED]
        if story.payload == "no-program":  # only a real hypervisor looks into an image
            project.member.add_image("broken", bytes(1024), disk_format="qcow2")
            options = {"image": "image:broken", "more": f'availability_zones = ["{QEMU}"]'}
            allowed.append(REFUSED)
        if story.ends_between:  # nobody was there to hear its last words
            allowed.append(FIZZLED)
        try:
            with server_space(project, **options) as stage:
                return _kill(stage, story, point) + stage.wrong(allowed, adopted=story.loses_record)
        finally:
            project.clear()


def _kill(stage, story, point):
    if story.payload == MISSING:
        (stage.home / "user_data").unlink()
    if story.payload == "proves":
        stage.guests.working.add(STAR)
    if story.ends:
        stage.guests.last_words[STAR] = DONE
    wrong = stage.kill(stage.member, Fate(point=story.before)) if story.before else []
    if story.loses_record:
        lose_record(stage.member)
    if story.ends_between:
        stage.guests.power_off(*stage.project.servers())
        wait_for(lambda: stage.project.servers()[0]["status"] == "SHUTOFF", "the machine has ended")
    wrong += stage.kill(stage.member, story.fate(point, 1), record_lost=story.loses_record)
    stage.rest()
    return wrong


@pytest.mark.parametrize("row", SERVER_STORIES)
def test_a_kill_in_any_row_of_the_life_cycle_costs_no_server(cloud, row, record_property):
    points = engine_points_of(row)
    with ThreadPoolExecutor(AT_ONCE) as pool:
        wrong = list(pool.map(lambda point: _play(SERVER_STORIES[row], point), points))
    bad = [(point, lines) for point, lines in zip(points, wrong, strict=True) if lines]
    record_property("told", f"servers {row:<18}{len(points):>4} kills{len(bad):>4} of them cost something")
    assert not bad, "\n".join(f"{point}: {line}" for point, lines in bad for line in lines)


@pytest.mark.parametrize("arrives", [False, True], ids=["lost", "carried-out"])
@pytest.mark.parametrize(
    ("service", "asked"),
    [
        ("image", "POST /v2/images"),
        ("image", "PUT /v2/images"),
        ("compute", "POST /v2.1/servers"),
        ("compute", "DELETE /v2.1/servers"),
    ],
)
def test_a_kill_in_the_midst_of_a_request_costs_nothing(project, service, asked, arrives):
    with server_space(project) as stage:
        front = stage.front(service)

        def kill(request, send):
            if not request.startswith(asked):
                return send()
            front.step_aside()
            stage.member.kill()
            return send() if arrives else None

        front.meddle = kill
        stage.guests.last_words[STAR] = DONE
        stage.member.start()
        wait_for(lambda: front.statuses(asked), "the factory was killed")
        before = len(stage.guests.said)
        stage.space.start()
        wait_for(lambda: len(stage.guests.said) > before, "a further machine has ended")
        stage.rest()
        assert stage.wrong([STOPPED]) == []
        assert [image["status"] for image in project.images()] == ["active"]
