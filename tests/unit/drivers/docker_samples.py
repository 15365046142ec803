"""Specs and containers for tests of what needs no engine."""

from tests.unit.drivers.spec_samples import sample_spec
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.drivers.docker.status import Container

MIB = 1 << 20


def spec_in(directory, *, disk_bytes=0, processors=2, name="", **target):
    """Return a machine with its directory as the factory prepares it."""
    for folder in ("machinefeatures", "jobfeatures", "joboutputs"):
        (directory / folder).mkdir(parents=True, exist_ok=True)
    (directory / "user_data").write_text("#!/bin/sh\necho secret-of-the-experiment\n")
    options = {"root_image": "docker://example.org/pilot:v1", "machine_model": Model.DOCKER, **target}
    values = {"disk_bytes": disk_bytes, "processors": processors, **({"name": name} if name else {})}
    return sample_spec(Target(name="t", **{"user_data": "script", **options}), directory, **values)


def ended(**facts):
    """Return a container that ran from 1000 to 2000 and ended with 0, unless `facts` say otherwise."""
    usual = {
        "id": "c" * 64,
        "machine_id": "100_t_00",
        "status": "exited",
        "started_wall": 1000.0,
        "ended_wall": 2000.0,
        "memory_limit_bytes": 64 * MIB,
    }
    return Container(**{**usual, **facts})
