"""The Debian package keeps to what Debian asks of packages, and allows the sandbox under AppArmor."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.engines.apptainer import download_newest

CHECKOUT = Path(__file__).parents[2]
PROFILE = CHECKOUT / "conf/bwrap.apparmor"
SHIPPED = "usr/share/vacnet/bwrap.apparmor"
ACTIVE = "etc/apparmor.d/vacnet-bwrap"
RESTRICTION = "proc/sys/kernel/apparmor_restrict_unprivileged_userns"


@pytest.mark.slow
@pytest.mark.engine("lintian")
def test_lintian_finds_no_error_in_a_package_of_a_user_who_closes_files(tmp_path):
    subprocess.run(
        [CHECKOUT / "tools/deb/build", tmp_path],
        env={**os.environ, "PYTHONS": "3.11"},  # one is enough, and the others take a minute
        umask=0o077,
        stdout=subprocess.DEVNULL,
        check=True,
    )
    (package,) = tmp_path.glob("*.deb")
    found = subprocess.run(["lintian", package], capture_output=True, encoding="utf-8", check=False)
    assert (found.returncode, found.stdout) == (0, "")
    assert f"./{SHIPPED}\n" in subprocess.check_output(["dpkg", "--contents", package], encoding="utf-8")


@pytest.mark.slow
@pytest.mark.engine("lintian")  # so this host has apt-get and dpkg
def test_apparmors_parser_compiles_the_profile(tmp_path):
    """Debian 12's own parser is too old to know user namespaces."""
    download_newest(tmp_path, "apparmor", "libapparmor1", "libc6", "libgcc-s1", "libstdc++6", "libzstd1")
    for package in tmp_path.glob("*.deb"):
        subprocess.run(["dpkg", "--extract", package, tmp_path], check=True)
    (loader,) = tmp_path.glob("usr/lib/*/ld-linux*")
    parser = [loader, "--library-path", loader.parent, tmp_path / "usr/sbin/apparmor_parser"]
    base = tmp_path / "etc/apparmor.d"
    options = [
        "--config-file=/dev/null",
        "--skip-cache",
        "--base",
        base,
        "--kernel-features",
        base / "abi/4.0",
    ]
    assert b"bwrap" in subprocess.check_output([*parser, *options, "--stdout", PROFILE])


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


@pytest.fixture
def ubuntu(tmp_path):
    """Return the root of a made-up host that restricts user namespaces, with the package unpacked."""
    write(tmp_path / RESTRICTION, "1\n")
    write(tmp_path / "etc/apparmor.d/other", "profile other /usr/bin/other {\n  /usr/bin/bwrap ix,\n}\n")
    write(tmp_path / "sbin/apparmor_parser", '#!/bin/sh\necho "$@" >>/parsed\n')
    write(tmp_path / "usr/lib/vacnet/setup", "#!/bin/sh\n")
    write(tmp_path / SHIPPED, PROFILE.read_text())
    return tmp_path


def run_script(root, name, *arguments):
    command = ["bwrap", "--unshare-net", "--bind", root, "/", "--setenv", "PATH", "/sbin:/bin:/usr/bin"]
    for path in ("/bin", "/lib", "/lib64", "/usr/bin", "/usr/lib64"):
        command += ["--ro-bind-try", path, path]
    subprocess.run(
        [*command, "--ro-bind", CHECKOUT / "tools/deb", "/deb", "sh", f"/deb/{name}", *arguments], check=True
    )


@pytest.mark.engine("bwrap")
def test_the_profile_is_loaded_at_installation_and_removed_by_a_purge(ubuntu):
    run_script(ubuntu, "postinst", "configure", "")
    assert (ubuntu / ACTIVE).read_text() == PROFILE.read_text()
    run_script(ubuntu, "postrm", "purge")
    assert not (ubuntu / ACTIVE).exists()
    assert (ubuntu / "parsed").read_text() == f"-r /{ACTIVE}\n-R /{ACTIVE}\n"


@pytest.mark.engine("bwrap")
@pytest.mark.parametrize(
    ("file", "text", "old_version"),
    [
        (RESTRICTION, "0\n", ""),
        (RESTRICTION, "1\n", "0.25.0"),
        ("etc/apparmor.d/own", "profile own /usr/bin/bwrap {\n}\n", ""),
        ("sbin/apparmor_parser", "#!/bin/sh\nexit 1\n", ""),
    ],
    ids=["no restriction", "upgrade", "another profile", "parser fails"],
)
def test_the_installation_succeeds_without_adding_the_profile(ubuntu, file, text, old_version):
    write(ubuntu / file, text)
    run_script(ubuntu, "postinst", "configure", old_version)
    assert not (ubuntu / ACTIVE).exists()
