"""Copies images from this computer's Docker into the nodes, which reach no registry."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

from docker.utils import parse_repository_tag

from tools.testbed.containers import docker
from tools.testbed.node import Node, TestbedError
from tools.testbed.testbed import Testbed

NODES_AT_ONCE = 8
_VERSION = ("image", "inspect", "--format={{.Created}} {{.RootFS.Layers}}", "--")
"""Tells images apart. Their ids would not do, because Docker's two image stores give different ones."""


def why_not_loadable(image: str) -> str:
    """Return why an image cannot be brought into the nodes, with the remedy; empty if it can."""
    if "@" in image:
        return f"Docker cannot copy the digest of {image}; name the image by a tag"
    try:
        docker(*_VERSION, image)
    except TestbedError:
        return f"this computer does not have the image {image}; build or pull it, and run `testbed push`"
    return ""


def load(bed: Testbed, nodes: Sequence[Node], images: Iterable[str]) -> None:
    """Give running nodes this computer's version of each image that it has."""
    for image in images:
        if why_not_loadable(image):
            continue
        wanted = docker(*_VERSION, image)
        if not (lacking := [node for node in nodes if _version_at(bed, node, image) != wanted]):
            continue
        print(f"copying {image} to {', '.join(node.name for node in lacking)}", flush=True)
        with tempfile.TemporaryDirectory(dir=bed.directory) as folder:
            archive = Path(folder, "image.tar")
            docker("save", f"--output={archive}", "--", _with_tag(image))
            with ThreadPoolExecutor(NODES_AT_ONCE) as pool:
                list(pool.map(partial(_load_into, bed, archive), lacking))


def _with_tag(image: str) -> str:
    """Without a tag, `docker save` would copy all tags."""
    repository, tag = parse_repository_tag(image)
    return f"{repository}:{tag or 'latest'}"


def _version_at(bed: Testbed, node: Node, image: str) -> str:
    with suppress(TestbedError):
        return bed.run(node, ["docker", *_VERSION, image]).strip()
    return ""


def _load_into(bed: Testbed, archive: Path, node: Node) -> None:
    with archive.open("rb") as given:
        command = bed.inside(node, ["docker", "load", "--quiet"])
        done = subprocess.run(command, stdin=given, capture_output=True, encoding="utf-8", check=False)
    if done.returncode:
        raise TestbedError(f"{node.name}: docker load failed: {done.stderr.strip()}")
