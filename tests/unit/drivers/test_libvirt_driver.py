"""The driver on libvirt's test driver: a hypervisor that lives in this process and runs nothing."""

import asyncio
import importlib
import os
import shutil
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

import msgspec
import pytest
import structlog
from msgspec.structs import replace

from tests import codes
from tests.builders import make_settings
from tests.guest.sector import disk
from tests.unit.drivers.libvirt_samples import spec_of
from vacnet.config.engines import Model
from vacnet.config.model import Metadata
from vacnet.config.network import Network
from vacnet.config.sections import LibvirtSettings
from vacnet.drivers.libvirt import driver as libvirt_driver
from vacnet.drivers.libvirt import status
from vacnet.drivers.libvirt.driver import LibvirtDriver
from vacnet.drivers.libvirt.network import AddressTakenError
from vacnet.drivers.libvirt.status import State
from vacnet.machines.driver import DiskImage, ImageFormat, NameTakenError, UnavailableError, Usage
from vacnet.machines.spec import encode_spec

pytestmark = pytest.mark.engine("libvirt")

URI = "test:///default"


class Supplies:
    """One image, and a metadata service that writes down who is in it."""

    def __init__(self, image):
        self.image = image
        self.held: set[str] = set()
        self.served: dict[str, int] = {}

    async def hold(self, _target, home):
        self.held.add(home.name)
        return DiskImage(self.image, ImageFormat.RAW, 512)

    async def release(self, home):
        self.held.discard(home.name)

    async def listen(self, _address, port=80):
        return port

    def add_client(self, resident):
        self.served[resident.spec.id] = 0

    async def open_port(self, resident, port=0):
        return self.served.setdefault(resident.spec.id, port or 41000)

    def seed(self, resident):
        return f"of {resident.spec.name}, card {resident.mac or 'none'}".encode()

    async def remove_client(self, machine_id):
        self.served.pop(machine_id, None)


class Stand:
    """A state directory with supplies on the test driver."""

    def __init__(self, root):
        self.root = root
        image = root / "image"
        image.write_bytes(disk("x", None))
        image.chmod(0o644)
        self.supplies = Supplies(image)
        self.connection = importlib.import_module("libvirt").open(URI)
        self.drivers: list[LibvirtDriver] = []

    def driver(self, *, pause_seconds=LibvirtDriver.pause_seconds, **more):
        settings = LibvirtSettings(uri=URI, domain_type="test", network="user")
        self.drivers.append(
            LibvirtDriver(settings, self.root, "wn01.example.org", self.supplies, self.supplies, **more)
        )
        self.drivers[-1].pause_seconds = pause_seconds
        return self.drivers[-1]

    def spec(self, model=Model.VM, **target):
        home = self.root / "machines" / "100_t_00"
        home.mkdir(parents=True)
        return replace(spec_of(model, directory=home, **target), memory_bytes=64 << 20)

    def domain(self, spec):
        return self.connection.lookupByUUIDString(spec.uuid)


@pytest.fixture
async def stand(tmp_path):
    made = Stand(tmp_path)
    yield made
    for driver in made.drivers:
        await driver.close()
    for domain in made.connection.listAllDomains(0):
        if domain.name() != "test":  # the driver's own
            if domain.isActive():
                domain.destroy()
            domain.undefine()
    made.connection.close()


async def test_a_factory_that_never_had_virtual_machines_asks_nobody(stand):
    assert await stand.driver().list_machines() == {}
    assert not (stand.root / "libvirt.used").exists()


async def test_a_machine_is_started_once_seen_by_its_labels_and_forgotten(stand):
    driver, spec = stand.driver(), stand.spec()
    assert await driver.start(spec) == await driver.start(spec) == spec.uuid
    assert {name.name() for name in stand.connection.listAllDomains(0)} == {"test", spec.name}
    seen = await stand.driver().list_machines()
    assert list(seen) == [spec.id]
    assert (seen[spec.id].running, seen[spec.id].labels["vacnet.port"]) == (True, "41000")
    await driver.remove(spec.id)
    assert stand.domain(spec).isActive(), "what runs is not forgotten"
    await driver.stop(spec.id, 0.0)
    await driver.remove(spec.id)
    assert (await driver.list_machines(), stand.supplies.held, stand.supplies.served) == ({}, set(), {})
    assert not (spec.directory / "root.qcow2").exists()


@pytest.mark.parametrize(("folder", "type_"), [("machines/100_t_00", "virt_content_t"), ("", "var_lib_t")])
async def test_an_image_that_was_fetched_gets_the_selinux_type_of_shared_ones(stand, label, folder, type_):
    driver, spec = stand.driver(), stand.spec()
    stand.supplies.image = stand.supplies.image.rename(stand.root / folder / "image")
    label(stand.supplies.image, "var_lib_t")
    await driver.start(spec)
    assert f":{type_}:" in os.getxattr(stand.supplies.image, "user.selinux").decode()


async def test_domains_are_made_as_the_settings_say_now(stand):
    driver, spec = stand.driver(), stand.spec()
    edited = LibvirtSettings(uri=URI, domain_type="qemu", network="user")
    driver.use(msgspec.structs.replace(make_settings(), libvirt=edited))
    await driver.start(spec)
    assert "<domain type='qemu'" in stand.domain(spec).XMLDesc(0)


async def test_a_connection_and_an_event_are_changes(stand):
    driver, spec = stand.driver(), stand.spec()
    await driver.start(spec)
    changes, told = driver.events(), {await anext(driver.events())}
    await driver.stop(spec.id, 0.0)
    while not {"", spec.uuid} <= told:
        told.add(await anext(changes))


async def test_a_start_that_is_refused_leaves_nothing(stand):
    spec = stand.spec()
    taken = (
        f"<domain type='test'><name>{spec.name}</name><memory>1</memory><os><type>hvm</type></os></domain>"
    )
    stand.connection.defineXML(taken)
    with codes.raises(NameTakenError, "name.foreign", "`virsh domrename"):
        await stand.driver().start(spec)
    assert (stand.supplies.held, stand.supplies.served) == (set(), {})


async def test_an_image_that_does_not_boot_is_named_by_its_target(stand):
    stand.supplies.image.write_bytes(bytes(1024))
    spec = stand.spec()
    with codes.raises(UnavailableError, "image.no-boot-sector", f"{spec.target.name}'s image"):
        await stand.driver().start(spec)


async def test_machines_of_an_earlier_life_are_served_again_at_their_port(stand):
    driver, spec = stand.driver(), stand.spec()
    stand.supplies.served[spec.id] = 42123
    await driver.start(spec)
    stand.supplies.served.clear()
    (spec.directory / "spec.json").write_bytes(encode_spec(spec))
    await stand.driver().list_machines()
    assert stand.supplies.served == {spec.id: 42123}


@pytest.mark.parametrize(
    ("target", "card", "served", "is_led"),
    [
        ({}, "56:4d:a9:fe:a9:03", {"100_t_00": 41000}, True),
        ({"metadata": Metadata.SEED}, "56:4d:a9:fe:a9:03", {"100_t_00": 41000}, False),
        ({"network": Network.NONE}, "none", {}, False),
    ],
)
async def test_a_seed_disk_is_there_before_its_machine_and_goes_with_it(
    stand, target, card, served, *, is_led
):
    """A machine that also has a network is served as usual; one without is not, even after a restart.

    In user-mode networking all have one: not every image finds its metadata by its serial number.
    """
    driver, spec = stand.driver(), stand.spec(**target)
    await driver.start(spec)
    disk = spec.directory / "seed.iso"
    assert disk.read_text() == f"of {spec.name}, card {card}"
    domain = stand.domain(spec).XMLDesc()
    assert (str(disk) in domain, "ds=nocloud;" in domain) == (True, is_led)
    assert stand.supplies.served == served
    stand.supplies.served.clear()
    (spec.directory / "spec.json").write_bytes(encode_spec(spec))
    later = stand.driver()
    assert (await later.list_machines())[spec.id].running
    assert stand.supplies.served == served
    await later.stop(spec.id, 0.0)
    await later.remove(spec.id)
    assert not disk.exists()


async def test_a_cernvm_that_would_not_find_its_user_data_is_not_made(stand):
    """The error names what prevents the factory's own network, not a remedy that leads back here."""
    driver, spec = stand.driver(), stand.spec(Model.CERNVM4)
    starter = driver._starter  # the test driver cannot take the address of a host

    async def taken(*, in_use):
        raise AddressTakenError("network.address-taken", "br0 has it", "free br0")

    starter._network.ensure = taken
    for as_root, network, code, *named in (
        (False, "auto", "network.needed-by-cernvm", "qemu:///session"),
        (False, "own", "network.needs-root", "qemu:///session", '"user"'),
        (True, "user", "network.needed-by-cernvm", 'network = "user"'),
        (True, "auto", "network.needed-by-cernvm", "br0"),
        (True, "own", "network.address-taken", "br0"),
    ):
        starter._as_root = as_root
        starter.settings = LibvirtSettings(uri=URI, domain_type="test", network=network)
        with codes.raises(UnavailableError, code, *named):
            await driver.start(spec)
        assert (stand.supplies.held, stand.supplies.served) == (set(), {})


LIE = """<domain type='test'><name>{name}</name>{uuid}<memory>1</memory><os><type>hvm</type></os><metadata>
<vacnet:machine xmlns:vacnet='urn:vacnet:machine:1'>{labels}</vacnet:machine></metadata></domain>"""


def lie(stand, labels, name, uuid=""):
    """Define a domain that carries our element, written by somebody else."""
    written = "".join(f"<vacnet:label name='{key}'>{labels[key]}</vacnet:label>" for key in labels)
    uuid = f"<uuid>{uuid}</uuid>" if uuid else ""
    return stand.connection.defineXML(LIE.format(name=name, uuid=uuid, labels=written))


async def test_a_copy_of_a_machine_is_not_ours_and_does_not_hide_the_original(stand):
    """As `virt-clone` makes it: with another name and uuid, and all that the machine carries."""
    driver, spec = stand.driver(), stand.spec()
    await driver.start(spec)
    copy = lie(stand, spec.labels(), "copy.example.org")
    assert (await driver.list_machines())[spec.id].running
    await driver.stop(spec.id, 0.0)
    await driver.remove(spec.id)
    assert copy.name() in {one.name() for one in stand.connection.listAllDomains(0)}


@pytest.mark.parametrize(
    "told",
    [
        {"vacnet.memory_bytes": "much"},
        {"vacnet.memory_bytes": "9" * 5000},
        {"vacnet.port": "9" * 5000},
        {"vacnet.port": "65536"},
        {"vacnet.machine": "100_t_" + "9" * 5000},
        {"vacnet.machine": f"100_{'t' * 300}_00"},
    ],
)
async def test_bad_labels_of_one_domain_hide_no_others(stand, told):
    driver, spec = stand.driver(), stand.spec()
    await driver.start(spec)
    uuid = "7c8ef0b6-0000-4000-8000-000000000001"
    labels = {**spec.labels(), "vacnet.uuid": uuid, "vacnet.machine": "100_u_00", **told}
    lie(stand, labels, "lie.example.org", uuid).create()
    home = stand.root / "machines" / labels["vacnet.machine"][:200]
    home.mkdir()
    (home / "spec.json").write_bytes(encode_spec(spec))
    assert (await driver.list_machines())[spec.id].running


async def test_what_others_added_to_a_machine_goes_with_it(stand):
    """A checkpoint (`virsh checkpoint-create`), and the overlay that `virsh snapshot-create` leaves."""
    driver, spec = stand.driver(), stand.spec()
    await driver.start(spec)
    stand.domain(spec).checkpointCreateXML("<domaincheckpoint/>", 0)
    overlay = spec.directory / "root.snapshot1"
    overlay.touch()
    await driver.stop(spec.id, 0.0)
    await driver.remove(spec.id)
    assert [one.name() for one in stand.connection.listAllDomains(0)] == ["test"]
    assert not overlay.exists()


async def test_the_first_of_simultaneous_starts_may_repair_the_network(stand, monkeypatch):
    driver, first = stand.driver(), stand.spec()
    second = replace(first, id="100_t_01", directory=first.directory.with_name("100_t_01"))
    in_use = {}

    async def define(spec, **others):
        in_use[spec.id] = others["in_use"]
        raise UnavailableError("test.unavailable", "enough seen")

    monkeypatch.setattr(driver._starter, "define", define)
    await asyncio.gather(driver.start(first), driver.start(second), return_exceptions=True)
    assert in_use == {first.id: False, second.id: True}


async def test_a_domain_that_ends_while_it_is_removed_is_removed(stand, monkeypatch):
    driver, spec = stand.driver(), stand.spec()
    await driver.start(spec)
    await driver.stop(spec.id, 0.0)
    monkeypatch.setattr(importlib.import_module("libvirt").virDomain, "isActive", lambda _domain: 1)
    await driver.remove(spec.id)
    monkeypatch.undo()
    assert [one.name() for one in stand.connection.listAllDomains(0)] == ["test"]


async def test_a_paused_machine_is_ended_also_where_its_directory_was_taken_away(stand):
    driver, spec = stand.driver(pause_seconds=0.0), stand.spec()
    await driver.start(spec)
    shutil.rmtree(spec.directory)
    stand.domain(spec).suspend()
    async with asyncio.timeout(5):
        changes = driver.events()
        while (await driver.list_machines())[spec.id].running:
            await anext(changes)


@pytest.mark.parametrize("has_room", [lambda _active: True, lambda active: active < 3, lambda _active: False])
async def test_a_full_disk_ends_only_as_many_machines_as_it_takes(stand, monkeypatch, has_room):
    """QEMU pauses whoever writes, and tries the write again when it is resumed."""
    monkeypatch.setattr(libvirt_driver, "RESUMED_SECONDS", 0.0)
    monkeypatch.setattr(libvirt_driver, "DISK_REMOVAL_SECONDS", 0.0)
    driver, first = stand.driver(pause_seconds=0.0), stand.spec()
    specs = [first, *(_another(first, number) for number in (4, 5))]
    for spec in specs:
        await driver.start(spec)
        stand.domain(spec).suspend()

    def resume(domain):
        active = sum(stand.domain(spec).isActive() for spec in specs)
        return go_on(domain) if has_room(active) else 0

    library = importlib.import_module("libvirt").virDomain
    go_on, state = library.resume, library.state
    monkeypatch.setattr(library, "resume", resume)
    monkeypatch.setattr(library, "state", lambda one: [3, 5] if state(one)[0] == State.PAUSED else state(one))
    expected = next(active for active in (3, 2, 0) if has_room(active) or not active)
    async with asyncio.timeout(10):
        while [state(stand.domain(spec))[0] for spec in specs].count(State.PAUSED):
            await driver.list_machines()
            await asyncio.sleep(0.01)
    shown = await driver.list_machines()
    assert sum(one.running for one in shown.values()) == expected
    assert all("disk full" in one.failed for one in shown.values() if not one.running)


def _another(spec, number):
    home = spec.directory.with_name(f"100_t_{number:02}")
    home.mkdir()
    name = f"wn01-{number:02}.example.org"
    return replace(spec, id=home.name, uuid=str(uuid4()), name=name, number=number, directory=home)


async def test_machines_that_end_together_are_measured_with_one_request(stand, monkeypatch):
    asked = list[Any]()

    def usages(connection):
        asked.append(connection)
        return {}

    monkeypatch.setattr(status, "usages", usages)
    driver = stand.driver()
    await asyncio.gather(*(driver._measure([]) for _ in range(20)))
    assert len(asked) == 1
    monkeypatch.setattr(libvirt_driver, "FRESH_SECONDS", 0.0)
    await driver._measure([])
    assert len(asked) == 2


async def test_a_failed_measurement_does_not_repeat_the_last_one(stand, monkeypatch):
    answers = [{"uuid": Usage(7.0)}]

    def usages(_connection):
        if not answers:
            raise UnavailableError("libvirt.timeout", "no answer")
        return answers.pop()

    monkeypatch.setattr(status, "usages", usages)
    monkeypatch.setattr(libvirt_driver, "FRESH_SECONDS", 0.0)
    driver = stand.driver()
    domains = [SimpleNamespace(id="uuid", machine_id="m1")]
    assert await driver._measure(domains) == {"m1": Usage(7.0)}
    assert await driver._measure(domains) == {}


def test_a_domain_without_cpu_time_is_left_out_of_a_measurement():
    rows = [(SimpleNamespace(UUIDString=lambda: "uuid"), {"balloon.rss": 1})]
    connection: Any = SimpleNamespace(getAllDomainStats=lambda *_: rows)
    assert status.usages(connection) == {}


async def test_a_failure_to_serve_metadata_is_logged_once(stand, monkeypatch):
    spec = stand.spec()
    await stand.driver().start(spec)
    (spec.directory / "spec.json").write_bytes(encode_spec(spec))

    async def closed(_resident, port=0):
        raise UnavailableError("test.unavailable", f"port {port} is taken")

    monkeypatch.setattr(stand.supplies, "open_port", closed)
    later = stand.driver()
    with structlog.testing.capture_logs() as told:
        for _ in range(3):
            await later.list_machines()
    assert [one["why"] for one in told if one["event"] == "libvirt.unserved"] == ["port 41000 is taken"]
