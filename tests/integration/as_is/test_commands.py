"""Commands, variables and what an image says about itself mean the same on every engine."""

import hashlib
import platform
import subprocess
import tarfile

import pytest
from msgspec.json import encode
from structlog.testing import capture_logs

from tests.integration.as_is.engines import (
    APPTAINER,
    BWRAP,
    DOCKER,
    PLAIN,
    PODMAN,
    machine,
    only_on,
    said,
    until_said,
)
from tests.integration.process.process_site import token
from tools.engine import tiny_archive
from vacnet.drivers.process import processes
from vacnet.problems import ProblemError


async def test_variables_arrive_unchanged_and_are_kept_nowhere(site):
    secret = f'{token()} $(id) `id` "a",b=\\c'
    (site.root / "shop.env").write_text(
        f"SECRET='{secret}'\nMODE=file\nWHERE=/etc\nLINES_OF=\"a\\nb\"\nEMPTY=\na.b=1\n"
    )
    script = 'printf "%s\\n" "$$SECRET" "$$MODE" "$$LINES_OF" "$${EMPTY-unset}" "$PWD" "$@"'
    script += " >$JOBOUTPUTS/said; sleep 99"
    spec = machine(
        site,
        command=("sh", "-c", script, "sh", "a  b", "-c${VACNET_PROCESSORS}", "${VACNET_MACHINE_NAME}"),
        environment={"MODE": "not ${MODE}"},
        environment_file=str(site.root / "shop.env"),
        working_directory="${WHERE}",
    )
    with capture_logs() as logs:
        await site.driver().start(spec)
        await until_said(spec, spec.name)
    assert said(spec) == [secret, "not file", "a", "b", "", "/etc", "a  b", "-c1", spec.name]
    mark = secret.split(maxsplit=1)[0]
    assert mark not in str(logs)
    assert processes.find_living("cmdline", mark.encode()) == []
    files = (path for path in spec.directory.rglob("*") if path.is_file())
    assert [path.name for path in files if mark.encode() in path.read_bytes()] == ["said"]


@only_on(PLAIN, DOCKER, PODMAN)
async def test_an_error_names_the_variable_and_not_its_value(site):
    spec = machine(site, command=("${VENV}/celery",), environment={"VENV": "/hush"})
    with pytest.raises(ProblemError) as caught:
        await site.driver().start(spec)
    assert ("hush" in repr(caught.value), "${VENV}/celery" in repr(caught.value)) == (False, True)


@only_on(BWRAP)
async def test_a_directory_that_the_sandbox_hides_works_once_it_is_mounted(site):
    app = site.root / "app"
    app.mkdir()
    (app / "work").write_text("#!/bin/sh\npwd >$JOBOUTPUTS/said")
    (app / "work").chmod(0o755)
    options = {"command": ("./work",), "working_directory": str(app)}
    with pytest.raises(ProblemError) as caught:
        await site.run(machine(site, **options))
    assert caught.value.problem.code == "program.hidden"
    await site.run(spec := machine(site, **options, mounts=(str(app),)))
    assert said(spec) == [str(app)]


IMAGE = "localhost/vacnet-as-is:1"
CONFIG = {
    "Entrypoint": ["/bin/env", "ENTERED=yes"],
    "Cmd": ["/bin/sh", "-c", "true && sh \"$JOBOUTPUTS\"/worker 'own'; true"],
    "Env": ["PATH=/bin", "KEPT=image", "MODE=image"],
    "WorkingDir": "/etc",
    "User": "65534",
    "StopSignal": "SIGUSR1",
}


def image_with_dockerfile(site):
    """Write the image as `docker save` does, because `docker import` refuses STOPSIGNAL."""
    archive, file, layer = site.root / "image.tar", site.root / "image.sif", tiny_archive()
    layers = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    architecture = "arm64" if platform.machine() == "aarch64" else "amd64"
    config = {"architecture": architecture, "os": "linux", "config": CONFIG, "rootfs": layers}
    manifest = [{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]
    with tarfile.open(archive, "w") as tar:
        for name, data in {
            "layer.tar": layer,
            "config.json": encode(config),
            "manifest.json": encode(manifest),
        }.items():
            (site.root / name).write_bytes(data)
            tar.add(site.root / name, name)
    if hasattr(site, "api"):
        list(site.api.load_image(archive.read_bytes()))
        return f"docker://{IMAGE}"
    subprocess.run(
        ["apptainer", "-s", "build", "--disable-cache", file, f"docker-archive:{archive}"], check=True
    )
    return str(file)


@only_on(APPTAINER, DOCKER, PODMAN)
async def test_an_image_keeps_what_its_dockerfile_says(site):
    script = (
        "trap 'exit 0' USR1; echo $1 $ENTERED $KEPT $MODE $PWD >$JOBOUTPUTS/said; id -u >>$JOBOUTPUTS/said\n"
    )
    script += "while :; do sleep 0.05; done"
    image, driver = image_with_dockerfile(site), site.driver()
    for word, command in (("own", ()), ("ours", ("sh", "-c", "exec sh $JOBOUTPUTS/worker ours"))):
        spec = machine(site, script, root_image=image, command=command, environment={"MODE": "site"})
        await driver.start(spec)
        await until_said(spec, f"{word} yes image site /etc")
        await driver.ask_to_leave(spec.id)
        assert (await site.ended(driver, spec.id)).exit_code == 0
        assert said(spec)[1] != "0"
