"""A virtual machine that says its last word once, while its factory is restarted, and powers off."""

import os
import socket

import pytest

from tests.integration.libvirt.vm_site import until
from vacnet.factory.systemd import KeptSockets
from vacnet.machines.directory import read_message
from vacnet.machines.spec import encode_spec

pytestmark = [pytest.mark.engine("libvirt")]

FIRST = 200
"""Where systemd's descriptors are passed from; a test's own have the first numbers."""


@pytest.mark.slow
async def test_its_message_waits_for_the_next_factory(site, tmp_path, monkeypatch):
    notify = tmp_path / "notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as store:
        store.bind(str(notify))
        monkeypatch.setenv("NOTIFY_SOCKET", str(notify))
        before = site.driver(network="own")
        spec = site.linux(
            'echo "begun"; sleep 3; echo "asks now"; echo "200 all done" | put shutdown_message'
        )
        (spec.directory / "spec.json").write_bytes(encode_spec(spec))
        await before.start(spec)
        await site.begun(spec)
        await site.services[-1].close()
        names = []
        for number in range(FIRST, FIRST + 2):
            told, (kept,), _, _ = socket.recv_fds(store, 1000, 1)
            names.append(told.decode().partition("FDNAME=")[2])
            os.dup2(kept, number)
            os.close(kept)
        await until(lambda: "asks now" in site.console(spec), "it asks while nobody serves")
        for key, value in {"PID": os.getpid(), "FDS": 2, "FDNAMES": ":".join(names)}.items():
            monkeypatch.setenv(f"LISTEN_{key}", str(value))
        after = site.driver(network="own", kept=KeptSockets(FIRST))
        await after.list_machines()
        await site.ended(after, spec)
    assert read_message(spec.directory / "joboutputs") == b"200 all done\n", site.console(spec)
