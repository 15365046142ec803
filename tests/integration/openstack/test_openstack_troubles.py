"""What a real cloud does to a real factory: no machine is lost or counted twice, and no server is left."""

import json
import shutil

import pytest

from tests.engines.openstack.configuration import BRIEF_IDENTITY, PAGE
from tests.integration.faults.dying import lose_record
from tests.integration.faults.fate import STAR
from tests.integration.openstack.front import Response
from tests.integration.openstack.guests import DONE, uuid_of
from tests.integration.openstack.server_space import server_space, wait_for

pytestmark = [pytest.mark.engine("openstack"), pytest.mark.slow, pytest.mark.timeout(1200)]

CREATE, LIST = "POST /v2.1/servers", "GET /v2.1/servers/detail"


@pytest.fixture
def stage(project):
    with server_space(project) as made:
        yield made
        print(made.member.last_words())


def _reason(stage):
    """Return the rule of the reason for the last decision on the target."""
    reason = stage.member.client().why(STAR).why.reason
    return reason and reason.rule


def _messages(stage):
    """Bring the factory to rest, and return how its machines ended."""
    stage.rest()
    assert stage.wrong() == []
    return [row.message for row in stage.rows().values()]


def _after_it_is_built(project, response):
    """Hold back the response to a creation until the server has left BUILD; return the server."""
    path = f"compute/servers/{json.loads(response.body)['server']['id']}"
    wait_for(lambda: project.member.ask("GET", path)["server"]["status"] != "BUILD", "it is built")
    return project.member.ask("GET", path)["server"]


def test_a_quota_that_refuses_at_once_costs_no_machine_and_why_names_it(project, stage):
    front = stage.front("compute")

    def shrink(request, send):
        if request == CREATE:
            front.step_aside()
            project.set_quota(cores=0)
        return send()

    front.meddle = shrink
    stage.space.start()
    wait_for(lambda: _reason(stage) == "quota.used-up", "the factory knows of the quota")
    assert front.statuses(CREATE) == [403]
    project.set_quota(cores=1)
    stage.running()
    assert _messages(stage) == [DONE]


def test_a_server_that_the_quota_refuses_late_is_deleted_and_is_no_machine(project, stage):
    front, refused = stage.front("compute"), []

    def shrink(request, send):
        response = send()
        if request == CREATE and not refused:
            project.set_quota(cores=0)  # Nova counts again when it has found a host; if that was earlier,
            server = _after_it_is_built(project, response)  # this machine ends and the next has its turn
            project.set_quota(cores=1)
            if server["status"] == "ERROR":
                refused.append(server)
        return response

    front.meddle = shrink
    stage.guests.last_words[STAR] = DONE
    stage.space.start()
    (server,) = wait_for(lambda: refused, "a server was refused late")
    before = len(stage.guests.said)
    wait_for(lambda: len(stage.guests.said) > before, "a further machine has ended")
    assert server["fault"]["code"] == 413
    assert set(_messages(stage)) == {DONE}
    assert uuid_of(server) not in stage.rows()


def test_a_server_without_a_valid_host_is_deleted_and_the_factory_tries_again(project):
    flavor = {"id": project.id, "name": project.id, "vcpus": 1, "ram": 128, "disk": 1}
    admin, path = project.admin, f"compute/flavors/{project.id}"
    admin.ask("POST", "compute/flavors", {"flavor": {**flavor, "os-flavor-access:is_public": False}})
    admin.ask("POST", f"{path}/action", {"addTenantAccess": {"tenant": project.id}})
    admin.ask("POST", f"{path}/os-extra_specs", {"extra_specs": {"resources:VGPU": "1"}})
    with server_space(project, more=f'flavors = ["{project.id}"]') as stage:
        front, faults = stage.front("compute"), []

        def make_room(request, send):
            response = send()
            if request == CREATE:
                front.step_aside()
                faults.append(_after_it_is_built(project, response)["fault"]["message"])
                admin.ask("DELETE", f"{path}/os-extra_specs/resources:VGPU")
            return response

        front.meddle = make_room
        stage.space.start()
        stage.running()
        assert [fault.partition(" was")[0] for fault in faults] == ["No valid host"]
        assert _messages(stage) == [DONE]


@pytest.mark.parametrize(
    ("how", "said", "outcome", "code"),
    [
        ("deleted", "", "neutral", 100),
        ("deleted", DONE, "ok", 200),
        ("off", "", "error", 700),
        ("off", "300 no work", "nowork", 300),
    ],
)
def test_a_server_that_is_deleted_or_off_ends_as_it_last_said(project, stage, how, said, outcome, code):
    stage.space.start()
    (server,) = stage.running()
    stage.make_nothing_new()
    stage.wait_until_all_drain()
    if said:
        stage.guests.put(server, "shutdown_message", said)
    if how == "off":
        stage.guests.power_off(server)
    else:
        project.member.ask("DELETE", f"compute/servers/{server['id']}")
    stage.wait_for_the_end()
    assert stage.wrong([str(code)]) == []
    assert {uuid: row.outcome for uuid, row in stage.rows().items()} == {uuid_of(server): outcome}


def test_a_token_that_expires_is_replaced(stage):
    def as_if_the_clocks_differed(_request, send):
        """The library would otherwise get a new token in good time."""
        response = send()
        body = json.loads(response.body)
        if "token" in body:
            body["token"]["expires_at"] = "2999-01-01T00:00:00.000000Z"
        response.body = json.dumps(body).encode()
        return response

    stage.front("identity", BRIEF_IDENTITY).meddle = as_if_the_clocks_differed
    compute = stage.front("compute")
    stage.space.start()
    stage.running()
    compute.seen.clear()
    wait_for(lambda: 401 in compute.statuses(), "Nova has refused a token")
    assert _messages(stage) == [DONE]


def test_servers_on_all_pages_are_adopted_after_the_record_was_lost(project):
    count = PAGE + 2
    project.set_quota(cores=count)
    with server_space(project, most=2 * count) as stage:
        stage.guests.working.add(STAR)
        stage.space.start()
        servers = stage.running(count)
        wait_for(lambda: _reason(stage) == "quota.used-up", "the quota is all that holds it back")
        stage.member.kill()
        lose_record(stage.member)
        shutil.rmtree(stage.member.state / "openstack")  # so that only the list tells of the servers
        stage.space.start()
        assert {one["id"] for one in stage.running(count)} == {one["id"] for one in servers}
        stage.rest()
        assert stage.wrong(adopted=True) == []
        assert [row.message for row in stage.rows().values()] == count * [DONE]


@pytest.mark.parametrize(
    "response",
    [None, Response(503, [("Content-Type", "text/html")], b"<html><h1>Service Unavailable</h1></html>")],
    ids=["no-response", "503"],
)
def test_a_machine_that_ends_while_the_api_is_away_keeps_its_outcome_across_a_restart(
    project, stage, response
):
    front = stage.front("compute")
    stage.space.start()
    (server,) = stage.running()
    front.meddle = lambda _request, _send: response
    stage.member.kill()
    front.seen.clear()
    stage.member.start()
    stage.guests.last_words[uuid_of(server)] = DONE
    wait_for(lambda: project.servers()[0]["status"] == "SHUTOFF", "the guest has reported and is off")
    wait_for(lambda: len(front.statuses(LIST)) > 1, "the factory has asked again")
    assert [one.uuid for one in stage.shown()] == [uuid_of(server)]
    front.step_aside()
    stage.wait_until_over(server)
    stage.running()
    assert _messages(stage) == [DONE, DONE]
