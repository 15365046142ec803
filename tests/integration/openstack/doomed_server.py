"""The doomed daemon of the fault points, with servers: `-m tests.integration.openstack.doomed_server DIR`.

What differs from processes stands here: whose calls fail first, and how somebody else deletes a server.
"""

import sys

from tests.engines.openstack.api import User
from tests.integration.faults import doomed
from tests.integration.faults.failing import Failing
from tests.integration.openstack.server_space import wait_for
from vacnet.drivers.openstack.driver import OpenStackDriver
from vacnet.factory import drivers
from vacnet.machines.directory import read_spec


class Troubled(Failing, OpenStackDriver):
    away = doomed.FATE.away


def remove(directory):
    """Delete a machine's server and take its directory away: with that, the driver would still list it."""
    admin, spec = User(), read_spec(directory)

    def ids():
        listed = admin.ask("GET", f"compute/servers/detail?all_tenants=1&name={spec.name}")["servers"]
        return [one["id"] for one in listed if one["metadata"].get("vacnet.uuid") == spec.uuid]

    (server,) = ids()
    admin.ask("DELETE", f"compute/servers/{server}")
    wait_for(lambda: not ids(), "the server is gone")
    directory.rename(directory.parent.parent / f"taken-{directory.name}")


if __name__ == "__main__":
    setattr(drivers, "OpenStackDriver", Troubled)  # noqa: B010 (the module exports no such name)
    setattr(doomed, "remove", remove)  # noqa: B010
    sys.exit(doomed.main())
