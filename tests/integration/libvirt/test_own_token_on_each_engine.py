"""What a prolog prints reaches a virtual machine, a process and both kinds of container."""

import pytest

from tests.integration.docker.conftest import put_image
from tests.integration.docker.docker_site import socket_of_engine
from tests.integration.faults.engine_space import PATIENCE_SECONDS
from tests.integration.libvirt.vm_space import vm_space
from tests.integration.process.process_site import busybox_image
from tools.waiting import until

pytestmark = [pytest.mark.engine(name) for name in ("libvirt", "docker", "apptainer", "bwrap")]

FILES = {
    "prolog": '#!/bin/sh\necho "for $VACNET_MACHINE"\n',
    "epilog": '#!/bin/sh\necho "$VACNET_TARGET,$VACNET_MACHINE,$VACNET_MESSAGE" >>"$1"\n',
    "vm.sh": '#!/bin/busybox sh\necho "200 $(get /credentials/token)" | put shutdown_message\n',
    # It lingers, or its successors would use up the cores while the virtual machine boots.
    "other.sh": '#!/bin/sh\necho "200 $(cat $BEARER_TOKEN_FILE)" >$JOBOUTPUTS/shutdown_message\nsleep 2\n',
}


@pytest.mark.slow  # four engines start
@pytest.mark.usefixtures("inside")
def test_a_machine_of_each_engine_reads_the_token_of_its_prolog(libvirt, root, guest):
    for name, text in FILES.items():
        (root / name).write_text(text)
        (root / name).chmod(0o755)
    models = {
        "vm": f'root_image = "{guest}"',
        "process": "",
        "apptainer": f'root_image = "{busybox_image(root)}"',
        "docker": f'root_image = "{put_image(socket_of_engine())}"',
    }
    targets = {
        model: f'machine_model = "{model}"\n{image}\nmemory_per_processor = "96 MiB"\nfizzle_seconds = 600\n'
        f'user_data = "{root}/{"vm" if model == "vm" else "other"}.sh"\n'
        f'prolog_command = "{root}/prolog"\nepilog_command = "{root}/epilog {root}/ended"\n'
        for model, image in models.items()
    }
    (root / "ended").touch()

    def ended():
        return [line.split(",", 2) for line in (root / "ended").read_text().splitlines()]

    common = f'[runtimes.docker]\nsocket = "{socket_of_engine()}"\n'
    with vm_space(root, libvirt, targets, network="auto", common=common) as stage:
        stage.space.start()
        until(lambda: {row[0] for row in ended()} == set(models), PATIENCE_SECONDS, "each kind has ended")
        assert [row for row in ended() if row[2] != f"200 for {row[1]}"] == []
