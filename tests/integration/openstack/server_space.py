"""A factory that looks after a project of the real cloud, and what is wrong in the end."""

from contextlib import ExitStack, closing, contextmanager

from tests.engines.openstack.configuration import ENDPOINTS, FACTORY_ADDRESS, NETWORK
from tests.guest import sector
from tests.integration.faults.engine_space import PATIENCE_SECONDS, EngineSpace
from tests.integration.faults.fate import STAR
from tests.integration.faults.record_checks import unseen, wrong_message, wrong_row
from tests.integration.faults.scene import directory
from tests.integration.openstack.front import Front
from tests.integration.openstack.guests import DONE, Guests, runs, uuid_of
from tools.space import Space
from tools.space.space import free_ports
from tools.waiting import until
from vacnet.api.client import ClientError

_PROJECT = """
[metadata]
listen = "{listen}"

[runtimes.openstack]
cloud = "{project.cloud}"
clouds_file = "{project.clouds_file}"
network = "{network}"
container_image = "image:blank"
{more}
"""
_TARGET = """
[targets.{name}]
target_share = 1
machine_model = "vm-raw"
root_image = "{image}"
user_data = "{home}/user_data"
max_machines_per_factory = {most}
max_processors = 1
memory_per_processor = "64 MiB"
disk_gb_per_processor = 1
proof = "job_started"
fizzle_seconds = 600
backoff_seconds = 1
backoff_max_seconds = 1
claim_wait_seconds = 0.1
"""


def project_settings(project, more=""):
    """Return the settings that make a factory look after a project."""
    listen = f"{FACTORY_ADDRESS}:{free_ports(1)[0]}"
    return _PROJECT.format(project=project, listen=listen, network=NETWORK, more=more)


def wait_for(question, what):
    """Return the first answer that is true. Questions to the cloud cost it time, so they keep a distance."""
    answers = []

    def ask():
        answers.append(question())
        return answers[-1]

    until(ask, PATIENCE_SECONDS, what, poll_seconds=0.5)
    return answers[-1]


class ServerSpace(EngineSpace):
    """A space of one factory with the target `star`, whose image it has to upload."""

    engine = "the cloud"
    doomed = "tests.integration.openstack.doomed_server"

    def __init__(self, home, project, stack, *, most=1, image="", more=""):
        """Write everything down; nothing runs. `more` are further lines of `[runtimes.openstack]`."""
        self.home, self.project, self._stack = home, project, stack
        (home / "user_data").write_text("#!/bin/sh\n")
        (home / "disk.raw").write_bytes(sector.disk("", None))
        target = _TARGET.format(name=STAR, home=home, image=image or home / "disk.raw", most=most)
        fragment = project_settings(project, more) + target
        self.space = Space.make(home / "s", 1, name=f"t{project.id[:8]}", fragment=fragment)
        (self.member,) = self.members
        self.guests = stack.enter_context(closing(Guests(project)))
        self._overrides = {}

    def front(self, service, endpoint=""):
        """Put a proxy before a service; the factory must not have started yet."""
        front = self._stack.enter_context(closing(Front(endpoint or ENDPOINTS[service])))
        self._overrides["auth_url" if service == "identity" else f"{service}_endpoint_override"] = front.url
        self.project.write_clouds_file(**self._overrides)
        return front

    def shown(self, ended=0):
        """Return the machines that the factory shows."""
        try:
            return self.member.client().machines(ended).machines
        except ClientError:
            return ()

    def running(self, count=1):
        """Wait until so many machines run, for the factory and for the cloud; return their servers."""

        def servers():
            uuids = {one.uuid for one in self.shown() if one.state == "running"}
            listed = self.project.servers() if len(uuids) == count else ()
            found = [one for one in listed if runs(one) and one["metadata"].get("vacnet.uuid") in uuids]
            return len(found) == count and found

        return wait_for(servers, f"{count} machines run")

    def wait_until_over(self, server):
        """Wait until the factory is done with a server's machine."""
        until(
            lambda: uuid_of(server) not in {one.uuid for one in self.shown()}, PATIENCE_SECONDS, "it is over"
        )

    def rest(self):
        """Let a factory that makes nothing new see all machines end; then stop it."""
        self.make_nothing_new()
        self.space.start()
        until(lambda: self.member.client().health().state == "ready", PATIENCE_SECONDS, "it has adopted")
        self.wait_until_all_drain()
        self.guests.last_words[STAR] = DONE
        self.wait_for_the_end()

    def rows(self):
        """Return the machines of the stopped factory's record, by uuid."""
        return self.records()[self.member.name].rows

    def names(self):
        """Return the servers and ports of the project."""
        servers = [f"server {one['name']}" for one in self.project.servers()]
        return servers + [f"port {one['id']}" for one in self.project.ports()]

    def uuids(self, member):
        return set(map(uuid_of, self.project.servers()))

    def wrong(self, allowed=(), *, adopted=False):
        """Return all that is wrong, also with images, and with what guests said and no record has."""
        images = [(one["name"], one["status"]) for one in self.project.images()]
        wrong = [f"the images are {images}"] if len(images) > 1 else []
        wrong += [f"{uuid} ended and is not in the record" for uuid in self.guests.said.keys() - self.rows()]
        wrong += [
            f"{uuid} had the servers {ids}" for uuid, ids in self.guests.servers.items() if len(ids) > 1
        ]
        return wrong + super().wrong(allowed, adopted=adopted)

    def wrong_machine(self, member, row, record, allowed):
        said = "" if unseen(row) else self.guests.said.get(row.uuid, "")
        yield from wrong_row(row, record, counts=bool(said) or (row.started and not unseen(row)))
        # What a guest says after the factory has ended its machine may come too late.
        yield from wrong_message(row, [said, *(allowed if row.stop_reason else ())] if said else allowed)


@contextmanager
def server_space(project, **options):
    """Yield a space that is written down. If the block fails, the error has the end of the factory's log."""
    with ExitStack() as stack:
        stage = ServerSpace(stack.enter_context(directory()), project, stack, **options)
        try:
            yield stage
        except Exception as error:
            error.add_note(stage.member.last_words())
            raise
        finally:
            stage.space.stop()
