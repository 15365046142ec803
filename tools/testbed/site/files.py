"""The files of a site's nodes: a copy of the user's, and the testbed's own settings, names and ssh keys."""

from __future__ import annotations

import shutil
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path

import tomlkit
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from tools.space.settings import write_file, write_keys, write_peers
from tools.testbed.inside.survey import Needs
from tools.testbed.node import Node, Plan, SitePlan, TestbedError
from vacnet.config.text import decode_text
from vacnet.host.settings import CONFIG_DIRECTORY, MAIN_FILE
from vacnet.host.shared_files import FOLDERS, is_ignored, read_ownership, walk

OWN_SETTINGS = "conf.d/~testbed.local.toml"
"""Its name sorts last, so it overrides the user's files. No push copies or removes a `.local.toml`."""
LEFT_OUT = "conf.d/~left-out.toml"
ALERTS = "alerts"

_MAIN = """\
# Written by the testbed. See also {own}.
[space]
name = "{space}"

[runtimes.process]
process_user = "vacpayload"
"""

_OWN = """\
# Written by the testbed, so that no other file can make this node a part of a real site.
state_directory = "/var/lib/vacnet"

[space]
name = "{space}"
key_file = "/etc/vacnet/space.key"
peers_file = "/etc/vacnet/peers.toml"
listen = ["0.0.0.0:8885"]
advertise = ""

[factory]
processors = {processors}
memory = "{memory}"
gpus = 0
alert_command = "/usr/bin/tee -a {alerts}"
output_to_journal = false
# All nodes share one computer, so none may claim CPUs, or judge by the load and memory of all.
pin_processors = false
overload_per_processor = 1000
memory_free_min = "0 MiB"

[control]
socket = "/run/vacnet/control.sock"

[runtimes.docker]
socket = "unix:///var/run/docker.sock"

[runtimes.openstack]
cloud = ""

[fetch]
proxy = ""

[metrics]
listen = ""

[metadata]
listen = ""

[vacquery]
listen = ""

[accounting]
spool = ""

[downtime]
gocdb_url = ""
"""


def write_own_settings(node: Node, plan: Plan, site: SitePlan, shared: Path) -> None:
    """Write what every node has, even one that is yet to be added to the space."""
    (node.config / "conf.d").mkdir(parents=True)
    values = {"processors": plan.processors, "memory": site.memory, "alerts": shared / ALERTS}
    write_file(node.config / OWN_SETTINGS, _OWN.format(space=plan.name, **values))


def write_member(node: Node, key: bytes, nodes: Sequence[Node]) -> None:
    """Make a node a member of the space. With all others in its peer list, it may push to them."""
    write_file(node.config / MAIN_FILE, _MAIN.format(space=node.testbed, own=OWN_SETTINGS))
    write_keys(node.config, [key], encrypts=True)
    write_peers(node.config, {one.factory: one.name for one in nodes if one != node})


def write_ssh_keys(shared: Path) -> None:
    """Write one key for all hosts and one for root, which no computer outside knows."""
    for name, public_name, prefix in (("host_key", "known_hosts", "* "), ("root_key", "authorized_keys", "")):
        key = Ed25519PrivateKey.generate()
        private = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
        public = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
        write_file(shared / name, private.decode(), 0o600)
        write_file(shared / public_name, f"{prefix}{public.decode()}\n")


def check_source(source: Path) -> None:
    """Raise TestbedError unless a directory has a site's settings."""
    if not (source / "conf.d").is_dir():
        raise TestbedError(f"{source} has no conf.d; give --from the directory that has conf.d and files")


def copy_source(source: Path, copy: Path, node: Node) -> None:
    """Copy the user's files, with a node's own beside them.

    Raises:
        TestbedError: one cannot be read.
    """
    check_source(source)
    shutil.rmtree(copy, ignore_errors=True)
    folders = [(source / folder).resolve() for folder in FOLDERS]
    copy.mkdir()
    for name, status in walk(source, lambda path: is_ignored(path) or is_for_one_host(path)):
        path = source / name
        try:
            if stat.S_ISDIR(status.st_mode):
                (copy / name).mkdir()
                shutil.copymode(path, copy / name)
            elif path.is_file() or path.is_symlink():
                # A node does not have a file that a link leads out to.
                leads_out = path.is_file() and not any(map(path.resolve().is_relative_to, folders))
                shutil.copy(path, copy / name, follow_symlinks=leads_out)
        except OSError as error:
            raise TestbedError(f"{path} cannot be copied: {error.strerror}") from error
    for name in (MAIN_FILE, OWN_SETTINGS):
        shutil.copy(node.config / name, copy / name)


def is_for_one_host(path: str) -> bool:
    return path.endswith((".local", ".local.toml"))


def leave_out(copy: Path, targets: Sequence[Needs]) -> None:
    """Take targets out of the copy. They would keep health at WARNING, and hold up every rollout."""
    names = {one.name for one in targets}
    for file in (copy / "conf.d").glob("*.toml") if names else ():
        document = tomlkit.parse(decode_text(file.read_bytes()))
        if found := names.intersection(document.get("targets", ())):
            for name in found:
                del document["targets"][name]
            text = f"{tomlkit.dumps(document)}\n# The testbed has left out: {', '.join(sorted(found))}\n"
            write_file(file, text, stat.S_IMODE(file.stat().st_mode))
    if tables := "".join(
        f'\n[targets."{one.name}"]\ntarget_share = 0\n' for one in targets if one.is_from_pipe
    ):
        write_file(copy / LEFT_OUT, f"# Written by the testbed: these cannot work on its nodes.\n{tables}")


def install_credentials(copy: Path, node: Node) -> None:
    """Give a node the tokens and certificates among the user's files, because a push leaves those out."""
    for path in _credentials(copy):
        (node.config / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(copy / path, node.config / path)


def _credentials(copy: Path) -> Iterator[str]:
    own_files = read_ownership(copy, installed_in=CONFIG_DIRECTORY).own_files
    return (path for path in own_files if (copy / path).is_file())
