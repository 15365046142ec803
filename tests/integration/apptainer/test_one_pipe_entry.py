"""One entry of a pipe is made as every kind of machine: each does its work, and the whole space knows."""

import json
import os
import shutil
import subprocess
import sys
import threading
import time

import pytest
from docker import APIClient

from tests.engines.libvirtd import Libvirt
from tests.engines.network_of import network_of
from tests.integration.docker.docker_site import socket_of_engine
from tests.integration.docker.tiny_registry import NAME, Registry
from tests.integration.faults.truth import record_of
from tools.engine import import_tiny_image
from tools.space import settings
from tools.space.space import Space
from tools.waiting import until

pytestmark = [pytest.mark.engine("apptainer"), pytest.mark.engine("docker")]

PATIENCE_SECONDS = 120.0
TOLD_SECONDS = 1.0
"""By then another factory knows what a machine's own one knows."""
TASKS = 4
WORKER = """\
#!/bin/sh
queue="##user_data_option_queue##"
end() { echo "$1" >"$JOBOUTPUTS/shutdown_message"; exit 0; }
if [ ! "$JOBOUTPUTS" ]; then    # a virtual machine
    end() { echo "$1" | put shutdown_message; exit 0; }
    mkdir -p "$queue" && mount -t virtiofs "$queue" "$queue"
    JOBOUTPUTS=/tmp
fi
while [ ! -e "$queue/open" ]; do sleep 0.1; done
for task in "$queue"/new/*; do
    name=${task##*/}
    mv "$task" "$queue/taken/$name" 2>/dev/null || continue
    touch "$JOBOUTPUTS/job_started"
    sleep 1
    mv "$queue/taken/$name" "$queue/done/$name"
    end "200 $name done"
done
end "300 no more tasks"
"""
ENTRY = {
    "suffix": "work",
    "machine_model": "docker",
    "container_command": "/user_data",
    "target_share": 1,
    "max_wallclock_seconds": 3600,
    "min_wallclock_seconds": 60,
    "backoff_seconds": 1,
    "fizzle_seconds": 30,
}
MODELS = {
    "DC": 'machine_model = "docker"',
    "SC": 'machine_model = "apptainer"',
    "PR": 'machine_model = "process"\nroot_image = ""',
    "VM": 'machine_model = "vm"\nroot_image = "{guest}"',
}
"""By kind: what a site says of the entry to have it made so."""
PIPE = """
[pipes.{kind}]
vacuum_pipe_url = "{pipe}"
{model}
allow_machine_models = ["docker", "apptainer", "process", "vm"]
user_data = "{work}"
user_data_option_queue = "{queue}"
mounts = ["{queue}"]
target_share = 1
max_machines_per_factory = 1
memory_per_processor = "96 MiB"
"""


@pytest.fixture
def image():
    registry = Registry(0, "", 0.0)
    threading.Thread(target=registry.serve_forever, daemon=True).start()
    repository = f"127.0.0.1:{registry.server_port}/{NAME}"
    engine = APIClient(base_url=socket_of_engine(), version="auto", timeout=60)
    engine.tag(import_tiny_image(engine), repository, "latest")  # its network need not reach this registry
    yield f"docker://{repository}:latest"
    engine.remove_image(f"{repository}:latest", force=True)
    engine.close()
    registry.shutdown()
    registry.server_close()


@pytest.fixture
def queue(root):
    made = root / "queue"
    for name in ("new", "taken", "done"):
        (made / name).mkdir(parents=True)
        (made / name).chmod(0o777)
    yield made
    shutil.rmtree(made)


@pytest.fixture
def make_space(root, image, queue):
    """Make two factories that run the entry as these kinds."""
    made = []

    def make(*kinds, more=""):
        (root / "work").write_text(WORKER)
        pipe = {"cache_seconds": 60, "machinetypes": [{**ENTRY, "user_data": "work", "root_image": image}]}
        (root / "vo.pipe").write_text(json.dumps(pipe))
        values = {"pipe": root / "vo.pipe", "work": root / "work", "queue": queue}
        guest = os.environ.get("VACNET_TEST_GUEST", "")
        models = {kind: MODELS[kind].format(guest=guest) for kind in kinds}
        parts = [PIPE.format(kind=kind.lower(), model=model, **values) for kind, model in models.items()]
        parts.append(f'[runtimes.docker]\nsocket = "{socket_of_engine()}"\nstop_grace_seconds = 1\n{more}')
        made.append(Space.make(root / "s", 2, name=f"t{time.time_ns() // 1000}", fragment="".join(parts)))
        return made[0]

    yield make
    for space in made:
        space.down()


def _add_tasks(queue):
    for number in range(TASKS):
        (queue / "new" / f"task-{number}").touch()
    (queue / "open").touch()


def _ended(member):
    """Return the first machine of each kind that did its task, as its factory shows it."""
    every = member.client().machines(ended=99).machines
    return {one.kind: one for one in every[::-1] if one.message.startswith("200 task-")}


def _outcomes(member):
    """Return the targets of whose machines a factory knows the outcomes."""
    return {target.name for target in member.client().space().targets if target.outcomes}


def test_it_runs_as_each_kind_and_the_other_factory_knows_how_each_ended(make_space, queue):
    kinds = ("DC", "SC", "PR")
    space = make_space(*kinds)
    space.start()

    def done():
        _add_tasks(queue)  # as long as a kind has had none, there is work
        return {*_ended(space.member(1)), *_ended(space.member(2))} == {*kinds}

    until(done, PATIENCE_SECONDS, "each kind did some")
    names = {f"{kind.lower()}-work" for kind in kinds}
    for member in space.members:
        until(
            lambda member=member: _outcomes(member) >= names, PATIENCE_SECONDS, f"{member.name} knows of all"
        )


@pytest.fixture
def libvirt(root):
    """A libvirt of the test's own, in whose network this test and its factories are."""
    home = root / "libvirt"
    home.mkdir(mode=0o711)
    made = Libvirt(home)
    made.start()
    with network_of(made.holder):
        yield made
    made.close()


@pytest.mark.slow  # a virtual machine boots without KVM
@pytest.mark.engine("libvirt")
def test_one_host_runs_all_kinds_side_by_side_and_another_hears_of_each_end_at_once(
    libvirt, make_space, queue, record_property
):
    libvirt_settings = f'[runtimes.libvirt]\nuri = "{libvirt.uri}"\ndomain_type = "qemu"\nnetwork = "user"\n'
    space = make_space(*MODELS, more=libvirt_settings)
    host, other = space.members
    settings.add(other, "quiet", "[factory]\ndraining = true\n")
    space.start()
    until(lambda: _running(host) == {*MODELS}, PATIENCE_SECONDS, "`vacnet machines` shows one of each kind")
    here, there = {}, {}

    def told():
        _add_tasks(queue)  # machines of the quick kinds come again and take what is there
        for member, known in ((host, here), (other, there)):
            known.update(dict.fromkeys(_outcomes(member) - {*known}, time.monotonic()))
        return len(there) == len(MODELS)

    until(told, PATIENCE_SECONDS, "the other factory heard of all")
    late = {target: there[target] - here[target] for target in there}
    record_property("told", f"an end is known at another factory {max(late.values()):.2f} s later at most")
    ended = _ended(host)
    space.stop()
    accounting = record_of(host).accounting
    assert {kind: accounting[f"{one.uuid} ok 200"] for kind, one in ended.items()} == dict.fromkeys(MODELS, 1)
    assert max(late.values()) < TOLD_SECONDS, late


def _running(member):
    """Return the kinds of machines that `vacnet machines` shows as running."""
    words = ["machines", "--json", "--socket", str(member.socket)]
    command = [sys.executable, "-c", "from vacnet.cli import main; main()", *words]
    shown = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    return {one["kind"] for one in shown["machines"] if one["state"] == "running"}
