"""`python -m tests.newcomer` runs the README's first commands the way a newcomer does.

They run in a clone, on a new Debian that has only what the README asks for, as a user who is not root. So
nothing that this host has installed can hide what they lack. Building that Debian takes root on Debian.
Its only Python is Debian's, or one from conda-forge in the user's home.
"""

from __future__ import annotations

import argparse
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.engines import conda_forge
from tests.engines.apptainer import mirror
from tests.engines.packages import install
from tests.guest.debian import run

CHECKOUT = Path(__file__).parents[1]
SUITE = "bookworm"
ASKED_FOR = ("git", "make", "ca-certificates")
DEBIAN_PYTHON = "python3-venv"
COMMAND_SECONDS = 1800
"""Ends what hangs."""
USER = "newcomer"
HOME = f"/home/{USER}"
CONDA_HOME = f"{HOME}/conda"
NETWORK_FILES = ("/etc/resolv.conf", "/etc/hosts", "/etc/ssl/certs/ca-certificates.crt", "/etc/pip.conf")
NETWORK_VARIABLES = re.compile(r"PIP_(INDEX_URL|CERT|DEFAULT_TIMEOUT)|(https?|no)_proxy", re.IGNORECASE)
"""With `NETWORK_FILES`, how this host reaches its package index."""
VARIABLES = {
    "HOME": HOME,
    "USER": USER,
    "PATH": f"{CONDA_HOME}/bin:/usr/local/bin:/usr/bin:/bin",
    "LANG": "C.UTF-8",
}


def main(words: Sequence[str]) -> int:
    """Run all commands, also after one has failed, and return an exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", nargs="?", default="HEAD")
    parser.add_argument("--conda", metavar="PACKAGE", help="python for the newest, or python=3.14")
    parser.add_argument("--tests", help="let `make test` run only these")
    options = parser.parse_args(words)
    if os.geteuid() != 0:
        sys.stderr.write("newcomer: building a new Debian takes root\n")
        return 2
    if problem := install(("mmdebstrap", "bubblewrap")):
        sys.stderr.write(f"newcomer: {problem}\n")
        return 2
    with tempfile.TemporaryDirectory(prefix="vacnet-newcomer-") as directory:
        root = Path(directory, "root")
        clone = _build(root, options.commit, ASKED_FOR if options.conda else (*ASKED_FOR, DEBIAN_PYTHON))
        if options.conda and (problem := _install_from_conda(root, options.conda)):
            sys.stderr.write(f"newcomer: {problem}\n")
            return 2
        commands = first_commands((clone / "README.md").read_text(encoding="utf-8"))
        if options.tests:
            commands[commands.index("make test")] += f" TESTS={shlex.quote(options.tests)}"
        failed = [command for command in commands if not _succeeds(root, command)]
    for command in failed:
        sys.stderr.write(f"newcomer: `{command}` failed\n")
    return int(bool(failed))


def first_commands(readme: str) -> list[str]:
    """Return the lines of a README's first block of commands."""
    return readme.partition("```sh\n")[2].partition("```")[0].splitlines()


def _build(root: Path, commit: str, packages: Sequence[str]) -> Path:
    """Make the new Debian with its user, and return the user's clone."""
    wanted = f"--include={','.join(packages)}"
    run("mmdebstrap", "--mode=root", "--variant=minbase", wanted, SUITE, str(root), mirror())
    run("chroot", str(root), "useradd", "--create-home", USER)
    clone = Path(f"{root}{HOME}/vacnet")
    # Without hard links, or the checkout's own objects would change their owner too.
    run("git", "clone", "--no-hardlinks", "--no-checkout", str(CHECKOUT), str(clone))
    found = subprocess.check_output(["git", "-C", CHECKOUT, "rev-parse", commit], encoding="utf-8")
    run("git", "-C", str(clone), "checkout", "--detach", found.strip())
    run("chroot", str(root), "chown", "--recursive", f"{USER}:", HOME)
    return clone


def _install_from_conda(root: Path, package: str) -> str:
    """Let the user install a package; return why that failed, or an empty string."""
    if (micromamba := shutil.which("micromamba")) is None:
        return f"{package} comes from conda-forge: install micromamba first"
    shutil.copy(micromamba, root / "usr/local/bin")
    command = shlex.join([*conda_forge.command(package, Path(CONDA_HOME)), "--quiet"])
    return "" if _succeeds(root, command) else f"micromamba could not install {package}"


def _succeeds(root: Path, command: str) -> bool:
    print(f"\n{USER}$ {command}", flush=True)
    host = [
        *("bwrap", "--unshare-pid", "--die-with-parent", "--bind", str(root), "/", "--proc", "/proc"),
        *("--dev", "/dev", "--perms", "1777", "--tmpfs", "/dev/shm", "--ro-bind", "/sys", "/sys"),  # noqa: S108
        *(word for file in NETWORK_FILES for word in ("--ro-bind-try", file, file)),
        *("--chdir", f"{HOME}/vacnet"),
    ]
    user = ("setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups", "--inh-caps=-all")
    network = {name: value for name, value in os.environ.items() if NETWORK_VARIABLES.fullmatch(name)}
    words = ["timeout", "--foreground", "--verbose", str(COMMAND_SECONDS), *host, *user, "sh", "-c", command]
    done = subprocess.run(words, env=network | VARIABLES, stdin=subprocess.DEVNULL, check=False)
    return done.returncode == 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
