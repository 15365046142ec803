"""The engines of these tests, and machines whose output can be read at once on all of them."""

import pytest
from msgspec.structs import replace

from tools.waiting import eventually

PLAIN = pytest.param("none", marks=pytest.mark.medium)
BWRAP, APPTAINER, DOCKER = (
    pytest.param(name, marks=pytest.mark.engine(name)) for name in ("bwrap", "apptainer", "docker")
)
PODMAN = pytest.param("podman", marks=[pytest.mark.engine("podman"), pytest.mark.slow])
CONTAINERD_STORE = pytest.param(
    "containerd-store", marks=[pytest.mark.engine("containerd-store"), pytest.mark.slow]
)
"""Docker with its newer store of images."""
ALL = (PLAIN, BWRAP, APPTAINER, DOCKER, PODMAN)


def slow(engine):
    return pytest.param(*engine.values, marks=[*engine.marks, pytest.mark.slow])


def only_on(*engines):
    return pytest.mark.parametrize("site", engines, indirect=True)


def machine(site, script="", **options):
    """Return a worker that stays. It can run `script` as `$JOBOUTPUTS/worker`."""
    spec = site.spec(script)
    (spec.directory / "joboutputs" / "worker").write_text(script)
    return replace(spec, target=replace(spec.target, **{"idle_seconds": 60, "user_data": "", **options}))


def said(spec):
    path = spec.directory / "joboutputs" / "said"
    return path.read_text().splitlines() if path.exists() else []


async def until_said(spec, line):
    try:
        await eventually(lambda: line in said(spec), seconds=120, poll_seconds=0.01)
    except TimeoutError:
        pytest.fail(f"{line!r} is not in {said(spec)}")


def allow(spec, what):
    (spec.directory / "joboutputs" / what).touch()
