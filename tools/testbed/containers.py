"""Nodes that are containers of the host's engine, on a network of the testbed's own, and their image.

Everything has the label `vacnet.testbed=NAME`, and is found by it. The docker command is used rather than a
library, so that what it is given can be tried by hand.
"""

from __future__ import annotations

import hashlib
import platform
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from tools.engine import pack, probe_docker
from tools.space.space import CHECKOUT
from tools.testbed.node import ENDED, PAUSED, RUNNING, WAYS, Node, Plan, TestbedError, shared_of

LABEL = "vacnet.testbed"
STOP_SECONDS = 15
PAUSE_TRIES = 10
SUBNETS = [f"10.213.{third}" for third in range(100)]
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_STATES = {"running": RUNNING, "paused": PAUSED}


def docker(*arguments: str) -> str:
    """Run the docker command and return what it printed.

    Raises:
        TestbedError: it failed; the text has its words.
    """
    try:
        done = subprocess.run(["docker", *arguments], capture_output=True, encoding="utf-8", check=False)
    except OSError as error:
        raise TestbedError(f"no docker command: {error}; sudo apt-get install docker.io") from error
    if done.returncode:
        raise TestbedError(f"docker {arguments[0]} failed: {done.stderr.strip()}")
    return done.stdout.strip()


class ContainerRunner:
    """Runs nodes as containers."""

    def __init__(self, plan: Plan) -> None:
        """Run the nodes of a plan that has an image."""
        self._plan = plan
        self._label = f"{LABEL}={plan.name}"
        self._network = f"vacnet-testbed-{plan.name}"

    def prepare(self) -> str:
        """Make the network, unless it is there, on the first addresses that are free.

        Raises:
            TestbedError: every network of ours is taken on this host.
        """
        with suppress(TestbedError):
            found = docker(
                "network", "inspect", "--format", "{{(index .IPAM.Config 0).Subnet}}", self._network
            )
            return found.removesuffix(".0/24")
        problem = ""
        for subnet in SUBNETS:
            network = ["--internal", f"--label={self._label}", f"--subnet={subnet}.0/24", self._network]
            try:
                docker("network", "create", *network)
                return subnet
            except TestbedError as error:
                problem = str(error)
                if "overlaps" not in problem:
                    break
        raise TestbedError(f"no network for {self._plan.name}: {problem}")

    def create(self, node: Node) -> None:
        """Run the node's container."""
        names = [f"--name={self._container(node)}", f"--hostname={node.factory}", f"--label={self._label}"]
        card = [f"--network={self._network}", f"--ip={node.address}"]
        disk = [f"--tmpfs={node.disk}:exec,size={node.disk_mib}m"] if node.disk_mib else []
        flags = [*WAYS[self._plan.way].flags, *self._volumes(node), *disk]
        init = [sys.executable, "-m", "tools.testbed.inside.init", str(node.directory)]
        docker("run", "--detach", *names, *card, *flags, f"--workdir={CHECKOUT}", self._plan.image, *init)

    def start(self, node: Node) -> None:
        """Start the container again."""
        docker("start", self._container(node))

    def stop(self, node: Node) -> None:
        """Stop the container."""
        docker("stop", f"--time={STOP_SECONDS}", self._container(node))

    def kill(self, node: Node) -> None:
        """Kill the container."""
        docker("kill", self._container(node))

    def pause(self, node: Node) -> None:
        """Freeze the container and those inside; on a busy host runc gives that up, and can do it later."""
        for tries_left in reversed(range(PAUSE_TRIES)):
            try:
                docker("pause", self._container(node))
                return
            except TestbedError as error:
                if "unable to freeze" not in str(error) or not tries_left:
                    raise

    def resume(self, node: Node) -> None:
        """Thaw it."""
        docker("unpause", self._container(node))

    def remove(self, node: Node) -> None:
        """Remove the container."""
        docker("rm", "--force", "--volumes", self._container(node))

    def state(self, node: Node) -> str:
        """Return what the engine says; one that does not answer is an error, for it has ended no node."""
        name = f"--filter=name=^/{self._container(node)}$"
        return _STATES.get(docker("ps", "--all", name, "--format={{.State}}"), ENDED)

    def inside(self, node: Node, command: Sequence[str], *, terminal: bool = False) -> list[str]:
        """Return `docker exec` for a command."""
        flags = ["--interactive", *(["--tty"] if terminal else [])]
        return ["docker", "exec", *flags, self._container(node), *command]

    def clear(self) -> None:
        """Remove all containers and networks with our label."""
        mine = f"--filter=label={self._label}"
        if containers := docker("ps", "--all", "--quiet", mine).split():
            docker("rm", "--force", "--volumes", *containers)
        for network in docker("network", "ls", "--quiet", mine).split():
            docker("network", "rm", network)

    def _container(self, node: Node) -> str:
        return f"{self._network}-{node.name}"

    def _volumes(self, node: Node) -> list[str]:
        """Return the node's own files, and this checkout with its Python, at the same paths as here."""
        usr = Path("/usr")
        read = {CHECKOUT, Path(sys.prefix), Path(sys.base_prefix)} - {usr}
        tops = sorted(path for path in read if not any(path.is_relative_to(other) for other in read - {path}))
        read_only = [usr, *tops] if self._plan.host_usr else tops
        volumes = [f"--volume={path}:{path}:ro" for path in read_only]
        if site := self._plan.site:
            shared = shared_of(self._plan.name)
            volumes += [f"--volume={mount}" for mount in (f"{shared}:{shared}", *site.mounts)]
        return [f"--volume={node.directory}:{node.directory}", *volumes]


# --- the image ----------------------------------------------------------------------------------------

IMAGE = "vacnet-testbed-node"
PROGRAMS = ("dockerd", "containerd", "runc", "iptables-restore", "ip", "nsenter", "busybox")
SITE_PROGRAMS = ("docker", "sshd", "ssh", "dnsmasq", "socat", "useradd")
USR_LINKS = ("bin", "sbin", "lib", "lib64")
FOLDERS = [
    "usr",
    "proc",
    "sys",
    "dev",
    "run",
    "var",
    "var/log",
    "var/tmp",
    "tmp",
    "root",
    "etc",
    "etc/docker",
]
ETC = [
    "passwd",
    "group",
    "nsswitch.conf",
    "ld.so.cache",
    "ld.so.conf",
    "protocols",
    "services",
    "alternatives",
    "localtime",
    "ssl/certs",
]
NEEDED = "docker.io iptables iproute2 busybox-static"
SITE_NEEDED = f"{NEEDED} openssh-server dnsmasq-base socat"
PACKAGES = f"{SITE_NEEDED} python3 procps ca-certificates bubblewrap nano"


def image(name: str = "", *, source: str = "", for_site: bool = False) -> tuple[str, bool]:
    """Return the image to use, and whether it takes the host's /usr; one that was made is kept by the engine.

    Args:
        name: an image of the engine or a registry, taken as it is.
        source: `skeleton` (a few files of /etc, and the host's /usr mounted read-only) or `debian`
            (packages of the host's own release by debootstrap: the Python of this checkout runs on its libc);
            empty: the skeleton where this host has what belongs into it.
        for_site: the nodes will run the user's settings, which takes more programs.

    Raises:
        TestbedError: there is none, or no engine answers; the text says what would bring one.
    """
    if problem := probe_docker():  # asked first: two minutes of packages would be for nothing
        raise TestbedError(f"no node image without an engine that keeps it: {problem}")
    if name:
        return name, False
    missing = _missing((*PROGRAMS, *SITE_PROGRAMS) if for_site else PROGRAMS)
    if source == "debian" or (not source and missing and shutil.which("debootstrap")):
        return _debian(), False
    if missing:
        raise TestbedError(
            f"no node image: this host lacks {', '.join(missing)}; as root: apt-get install "
            f"{SITE_NEEDED if for_site else NEEDED}, or debootstrap to keep them in the image"
        )
    return _skeleton(), True


def remove_images() -> None:
    """Remove the images that were made here, except those that another testbed uses."""
    with suppress(TestbedError):
        if tags := docker("images", "--format={{.Repository}}:{{.Tag}}", IMAGE).split():
            docker("image", "rm", *tags)


def _missing(needed: Sequence[str]) -> list[str]:
    """Return what this host lacks for a skeleton."""
    programs = [name for name in needed if not (shutil.which(name, path=PATH) or "").startswith("/usr/")]
    return [*programs, *(f"/{link} as a link" for link in USR_LINKS[:3] if not Path("/", link).is_symlink())]


def _skeleton() -> str:
    links = {**{name: f"usr/{name}" for name in USR_LINKS}, "var/run": "/run", "var/lock": "/run/lock"}
    files = [(f"etc/{name}", path) for name in ETC if (path := Path("/etc", name)).exists()]
    archive = pack(FOLDERS, links, files, follow_links=False)
    tag = f"{IMAGE}:skeleton-{hashlib.blake2b(archive, digest_size=6).hexdigest()}"
    if not _exists(tag):
        _import(archive, tag)
    return tag


def _debian() -> str:
    release = platform.freedesktop_os_release().get("VERSION_CODENAME", "bookworm")
    tag = f"{IMAGE}:{release}-{hashlib.blake2b(PACKAGES.encode(), digest_size=6).hexdigest()}"
    if _exists(tag):
        return tag
    if shutil.which("debootstrap") is None:
        raise TestbedError("no node image: there is no debootstrap; as root: apt-get install debootstrap")
    print(f"making the node image from {release}, in two minutes; `down --keep-image` keeps it", flush=True)
    with tempfile.TemporaryDirectory(prefix="vacnet-testbed-") as directory:
        _bootstrap(release, Path(directory) / "root")
        print("  into the engine", flush=True)
        packed = subprocess.run(
            ["tar", "c", "-C", f"{directory}/root", "."], stdout=subprocess.PIPE, check=True
        )
        _import(packed.stdout, tag)
    return tag


def _bootstrap(release: str, root: Path) -> None:
    """Unpack the packages, and show every twentieth line of how far that is."""
    is_ubuntu = platform.freedesktop_os_release()["ID"] == "ubuntu"
    has_own_client = not is_ubuntu and release != "bookworm"  # Debian 13 moved `docker` to another package
    packages = [*PACKAGES.split(), *(["docker-cli"] if has_own_client else [])]
    options = [f"--include={','.join(packages)}", f"--components={'main,universe' if is_ubuntu else 'main'}"]
    command = ["debootstrap", "--variant=minbase", *options, release, str(root)]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, encoding="utf-8"
    ) as bootstrap:
        last = ""
        for count, line in enumerate(bootstrap.stdout or ()):
            last = line.strip() or last
            if count % 20 == 0:
                print(f"  {last}", flush=True)
    if bootstrap.returncode:
        raise TestbedError(f"debootstrap failed: {last}")
    for unused in ("var/cache/apt", "var/lib/apt/lists", "usr/share/doc", "usr/share/locale"):
        shutil.rmtree(root / unused, ignore_errors=True)


def _exists(tag: str) -> bool:
    with suppress(TestbedError):
        docker("image", "inspect", tag)
        return True
    return False


def _import(archive: bytes, tag: str) -> None:
    command = ["docker", "import", "--change", f"ENV PATH={PATH}", "-", tag]
    done = subprocess.run(command, input=archive, capture_output=True, check=False)
    if done.returncode:
        raise TestbedError(f"docker import failed: {done.stderr.decode(errors='replace').strip()}")
