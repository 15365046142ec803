"""Keep an OpenStack running until Ctrl-C or SIGTERM; tests use it instead of starting their own."""

import os
import signal
from contextlib import suppress

from tests.engines.openstack.api import Project
from tests.engines.openstack.cloud import HOME, running

if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), running():
        project = Project(HOME)
        print(f"OS_CLIENT_CONFIG_FILE={project.clouds_file} OS_CLOUD={project.cloud}")
        print(f"to end it: kill {os.getpid()}", flush=True)
        signal.pause()
