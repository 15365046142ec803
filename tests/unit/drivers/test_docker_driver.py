"""The Docker driver on an engine that answers from a table: disks, ends, rounds, stuck containers."""

import asyncio
import threading
import time
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from tests import wording
from tests.builders import make_settings
from tests.unit.drivers.docker_samples import ended, spec_in
from tests.unit.drivers.toy_docker import toy_docker
from tools.waiting import eventually
from vacnet.config.sections import DockerSettings
from vacnet.drivers.base import AwayError
from vacnet.drivers.docker import driver, status
from vacnet.drivers.docker.client import DockerTimeouts
from vacnet.drivers.docker.driver import DockerDriver, describe_engine
from vacnet.drivers.docker.monitor import Observations
from vacnet.drivers.docker.status import ENGINE_RESTARTED
from vacnet.machines.driver import UnavailableError

ID = "a" * 64
GB = 10**9
LAYER_BYTES = 5 * GB
CONTAINERD = [["driver-type", "io.containerd.snapshotter.v1"]]


class IdleDriver(DockerDriver):
    """Does no regular work."""

    measure_seconds = console_seconds = disk_seconds = 1e6


class Store:
    """One container on an engine whose images are in containerd's store: sizes are taken and ignored."""

    def __init__(self, volume):
        self.made = {}
        self.state = {"Status": "running", "Pid": 0, "ExitCode": 0, "StartedAt": "2026-01-31T12:00:00Z"}
        self.volume = volume
        self.stuck = False
        """Whoever asks for the container waits until `gate` is open."""
        self.gate = threading.Event()
        self.hung_requests = 0

    def create(self, asked):
        self.made = asked.body
        return 201, {"Id": ID, "Warnings": []}

    def rows(self, _asked):
        row = {"Id": ID, "State": self.state["Status"], "Labels": self.made["Labels"], "SizeRw": LAYER_BYTES}
        row["Created"] = 1_769_860_800
        return 200, [row]

    def inspect(self, _asked):
        if self.stuck:
            self.hung_requests += 1
            self.gate.wait(60)
        return 200, {
            "Id": ID,
            "State": self.state,
            "Config": {"Labels": self.made["Labels"]},
            "HostConfig": self.made["HostConfig"],
            "Mounts": [{"Type": "volume", "Name": "b" * 64, "Source": str(self.volume)}],
            "Storage": {"RootFS": {"Snapshot": {"Name": "overlayfs"}}},
        }


@pytest.fixture
def store(tmp_path):
    (tmp_path / "volume").mkdir()
    return Store(tmp_path / "volume")


@pytest.fixture
def engine(store):
    answers = {
        "GET /info": (200, {"Driver": "overlayfs", "DriverStatus": CONTAINERD}),
        "GET /images/example.org/pilot:v1/json": (200, {"Id": "sha256:1", "Size": 1000}),
        "POST /containers/create": store.create,
        f"POST /containers/{ID}/start": (204, ""),
        "GET /containers/json": store.rows,
        f"GET /containers/{ID}/json": store.inspect,
        "GET /networks": (200, []),
    }
    with toy_docker(answers) as made:
        made.versions = ("1.44", "1.52")
        yield made


@pytest.fixture
async def docker(engine, tmp_path):
    settings = DockerSettings(socket=engine.socket_address)
    made = IdleDriver(settings, tmp_path, "wn01.example.org")
    yield made
    await made.close()


@pytest.fixture
def spec(tmp_path):
    return spec_in(tmp_path / "machines" / "100_t_00", disk_bytes=2 * GB)


@pytest.mark.parametrize("asked_for", [None, {"size": "2000000000"}], ids=["now", "by an earlier version"])
async def test_a_layer_that_nobody_holds_is_measured(docker, store, spec, asked_for):
    await docker.start(spec)
    assert "StorageOpt" not in store.made["HostConfig"]
    store.made["HostConfig"]["StorageOpt"] = asked_for
    (store.volume / "file").write_bytes(b"x" * 100_000)
    container = (await docker._list_objects())[spec.id]
    used = await docker._client.ask(lambda api: docker._monitor.disk_used(api, container))
    assert LAYER_BYTES + 100_000 <= used < LAYER_BYTES + 200_000


@pytest.mark.parametrize(("exit_code", "over_disk"), [(1, True), (0, False)])
async def test_a_failure_with_a_full_layer_counts_as_over_disk(docker, store, spec, exit_code, *, over_disk):
    await docker.start(spec)
    store.state.update(Status="exited", ExitCode=exit_code, FinishedAt="2026-01-31T13:00:00Z")
    assert (await docker.list_machines())[spec.id].over_disk is over_disk


async def test_an_engine_restart_is_recognised_before_its_events_arrive(docker, store, spec, engine):
    def after(seconds):
        return datetime.fromtimestamp(began + seconds, UTC).isoformat()

    async def lost(at, engine_started):
        store.state.update(Status="exited", ExitCode=255, FinishedAt=after(at))
        engine.answers["GET /networks"] = 200, [{"Name": "bridge", "Created": after(engine_started)}]
        return (await docker.list_machines())[spec.id].lost

    began = time.time()
    await docker.start(spec)
    store.state["StartedAt"] = after(0)
    assert await lost(10, engine_started=-100) == ""
    store.state["Status"] = "running"
    assert (await docker.list_machines())[spec.id].running
    assert await lost(20, engine_started=21) == ENGINE_RESTARTED
    await docker.list_machines()
    assert [asked.what for asked in engine.asked].count("GET /networks") == 2


async def test_an_end_is_reported_also_when_the_engine_cannot_measure(docker, store, spec, engine):
    await docker.start(spec)
    store.state.update(Status="exited", ExitCode=1, FinishedAt="2026-01-31T13:00:00Z")
    engine.answers["GET /containers/json"] = lambda asked: (
        (500, {"message": "sick"}) if "size=1" in asked.query else store.rows(asked)
    )
    assert not (await docker.list_machines())[spec.id].over_disk


async def test_an_unresponsive_container_is_left_alone_and_logged_once(docker, store, spec, monkeypatch):
    """As where its containerd shim is stuck: the engine lists it, and hangs whenever it is named."""
    await docker.start(spec)
    store.stuck = True
    with capture_logs() as logs, monkeypatch.context() as impatient:
        impatient.setattr(status, "INSPECT_SECONDS", 0.2)
        assert (await docker.list_machines())[spec.id].running
        assert (await docker.list_machines())[spec.id].running
        assert store.hung_requests <= 1, "it is not asked for at each look"
        for act in (docker.stop(spec.id, 1.0), docker._delete((await docker._list_objects())[spec.id])):
            with wording.raises(UnavailableError, "container.unresponsive"):
                await act
        assert "docker.unresponsive" not in [line["event"] for line in logs], "it may only be busy"
        for _ in range(2):
            docker._containers._retry_at = 0.0
            assert (await docker.list_machines())[spec.id].running
    assert [line["event"] for line in logs].count("docker.unresponsive") == 1
    store.stuck = False
    store.gate.set()
    store.state.update(Status="exited", FinishedAt="2026-01-31T13:00:00Z")
    docker._containers._retry_at = 0.0
    assert not (await docker.list_machines())[spec.id].running


async def test_a_container_that_is_damaged_hides_no_other_and_is_removed(
    engine, docker, store, spec, monkeypatch
):
    """As where an engine was killed while it removed one: it lists it, and its layer is gone."""
    await docker.start(spec)
    nil = {"message": f"RWLayer of container {ID} is unexpectedly nil"}
    engine.answers[f"GET /containers/{ID}/json"] = (500, nil)
    engine.answers[f"GET /containers/{ID}/logs"] = (500, nil)
    engine.answers[f"DELETE /containers/{ID}"] = (204, "")
    store.state.update(Status="exited")
    other = {
        "Id": "b" * 64,
        "State": "created",
        "Labels": {**store.made["Labels"], "vacnet.machine": "101_t_01"},
    }
    engine.answers["GET /containers/json"] = lambda asked: (200, [*store.rows(asked)[1], other])
    engine.answers[f"GET /containers/{other['Id']}/json"] = (200, other | {"State": {"Status": "created"}})
    shown = await docker.list_machines()
    assert (shown[spec.id].running, shown["101_t_01"].running) == (True, False), "the engine may be starting"
    monkeypatch.setattr(status, "RETRY_SECONDS", 0.0)
    assert (await docker.list_machines())[spec.id].exit_code is None
    assert not (await docker.list_machines())[spec.id].running
    await docker.remove(spec.id)
    assert engine.asked[-1].what == f"DELETE /containers/{ID}"


async def test_a_container_that_the_engine_may_yet_start_is_removed_by_force(engine, store, spec, tmp_path):
    gate = threading.Event()
    engine.answers[f"POST /containers/{ID}/start"] = lambda _asked: (gate.wait(60), (204, ""))[1]
    engine.answers[f"DELETE /containers/{ID}"] = (204, "")
    store.state = {"Status": "created"}
    settings, timeouts = DockerSettings(socket=engine.socket_address), DockerTimeouts(make_seconds=1.0)
    docker = DockerDriver(settings, tmp_path, spec.factory, timeouts=timeouts)
    try:
        with pytest.raises(AwayError):
            await docker.start(spec)
    finally:
        gate.set()
        await docker.close()
    removed = [asked.query for asked in engine.asked if asked.what.startswith("DELETE")]
    assert removed == ["v=True&link=False&force=True"]


async def test_an_engine_that_is_slow_to_describe_itself_is_there(engine, store, tmp_path):
    engine.answers["GET /_ping"] = (200, "OK")
    engine.answers["GET /info"] = lambda _: (200, {"ServerVersion": str(store.gate.wait(60))})
    settings, timeouts = DockerSettings(socket=engine.socket_address), DockerTimeouts(probe_seconds=2)
    slow = IdleDriver(settings, tmp_path, "wn01.example.org", timeouts=timeouts)
    try:
        assert await slow.probe() is None
    finally:
        store.gate.set()
        await slow.close()


async def test_containers_are_made_as_the_settings_say_now(docker, store, spec):
    await docker.start(spec)
    first = store.made
    docker.use(make_settings("[runtimes.docker]\npids_limit_per_processor = 100\nstop_grace_seconds = 45"))
    await docker.start(replace(spec, id="100_t_01"))
    limits = [
        (one["HostConfig"]["PidsLimit"] // spec.processors, one["StopTimeout"]) for one in (first, store.made)
    ]
    assert limits == [(4096, 30), (100, 45)]


async def test_an_engine_that_stops_gives_a_container_the_grace_period_of_its_target(docker, store, spec):
    await docker.start(replace(spec, target=replace(spec.target, grace_seconds=120)))
    assert store.made["StopTimeout"] == 120


def _killed(seconds_ago=0.0, **facts):
    return ended(exit_code=137, ended_wall=time.time() - seconds_ago, **facts)


async def test_an_end_waits_for_an_oom_event_and_is_inspected_again(docker, monkeypatch):
    monkeypatch.setattr(driver, "OOM_SECONDS", 0.05)
    container, seen = _killed(), Observations()
    assert docker._awaits_oom(container, seen)
    async with asyncio.timeout(10):
        assert await docker._changed.get() == container.machine_id
    assert not docker._awaits_oom(container, seen)
    assert docker._changed.empty()


async def test_an_end_is_reported_as_soon_as_the_oom_event_arrives(docker):
    container, seen = _killed(), Observations()
    assert docker._awaits_oom(container, seen)
    seen.oom_event = True
    assert not docker._awaits_oom(container, seen)


async def test_our_own_kill_and_an_end_of_long_ago_wait_for_nothing(docker):
    docker._signalled.add("ours")
    assert not docker._awaits_oom(_killed(id="ours"), Observations())
    assert not docker._awaits_oom(_killed(seconds_ago=3600), Observations())


FAILURES = 3


class Surprising:
    """An engine and its cgroups, which fail a few times in a way that nobody thought of."""

    def __init__(self):
        self.asked = {"measure": 0, "ask": 0, "make": 0}

    def _answer(self, what):
        self.asked[what] += 1
        if self.asked[what] <= FAILURES:
            raise UnicodeDecodeError("utf-8", b"\xe4", 0, 1, what)
        return 0

    def measure(self, _container):
        return self._answer("measure")

    async def ask(self, _question):
        return self._answer("ask")

    async def make(self, _question):
        return self._answer("make")

    def disk_used(self, _api, _container):
        raise NotImplementedError

    def close(self):
        pass


async def test_unexpected_errors_end_no_loop_and_are_logged_once(tmp_path):
    docker = DockerDriver(DockerSettings(), tmp_path, "f")
    docker.measure_seconds, docker.console_seconds, docker.disk_seconds = 0.0, 0.001, 0.0
    docker._objects = {"100_t_00": ended(status="running", disk_bytes=1)}
    docker._client = docker._monitor = engine = Surprising()
    with capture_logs() as logs:
        for what, job in (
            ("measure", docker._measure_regularly),
            ("copy logs", docker._copy_logs),
            ("hold disks", docker._enforce_disk_limits),
        ):
            docker._run(what, job)
        await eventually(lambda: min(engine.asked.values()) > FAILURES, "each loop has gone on", 60)
        await docker.close()
    warned = [line for line in logs if line["log_level"] == "warning"]
    failed = [line["doing"].partition(" ")[0] for line in warned if line["event"] == "engine.round-failed"]
    assert sorted(failed) == ["copy", "measure", "measure"]


def test_an_engine_is_described_with_the_limits_it_cannot_enforce():
    info = {"ServerVersion": "28.1", "Driver": "overlay2", "CgroupVersion": "2", "CgroupDriver": "systemd"}
    wording.check([describe_engine(info), describe_engine({**info, "SwapLimit": False, "PidsLimit": True})])
