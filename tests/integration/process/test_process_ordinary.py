"""What programs expect of a computer: its user and its name are known, and /var/tmp can be written."""

import os
import pwd
import tempfile
from pathlib import Path

import pytest

from tests.integration.process.process_site import MIB, Site, is_there
from vacnet.drivers.process import limits, prepare

BWRAP = pytest.param("bwrap", marks=pytest.mark.engine("bwrap"))
APPTAINER = pytest.param("apptainer", marks=pytest.mark.engine("apptainer"))
in_bwrap = pytest.mark.parametrize("sandbox", [BWRAP], indirect=True)
in_both = pytest.mark.parametrize("sandbox", [BWRAP, APPTAINER], indirect=True)
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs a factory that is root")
HOME_OF_ENTRY = 'grep -m1 "^[^:]*:[^:]*:$(id -u):" /etc/passwd | cut -d: -f6'


@pytest.fixture
def kept():
    """Yield a folder that the site keeps in the host's /var/tmp."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture
def link(kept):
    made = Path(f"{kept}-link")
    made.symlink_to(kept.name)
    yield made
    made.unlink()


async def _said(site, script, **options):
    spec = site.spec(script, **options)
    await site.run(spec)
    return site.console(spec).splitlines()


async def test_the_output_can_be_opened_by_its_name(site):
    assert await _said(site, "echo one >/proc/self/fd/1; echo two >/dev/stderr") == ["one", "two"]


@in_both
async def test_the_home_of_the_user_database_is_home(site):
    entry, home = await _said(site, f"{HOME_OF_ENTRY}; echo $HOME")
    assert entry == home


@in_bwrap
async def test_the_user_database_follows_a_home_that_the_target_sets(site):
    assert await _said(site, HOME_OF_ENTRY, environment={"HOME": "/srv"}) == ["/srv"]


@in_bwrap
async def test_the_user_has_a_full_name_without_which_git_makes_no_commit(site):
    on_host = pwd.getpwnam(site.settings.process_user or pwd.getpwuid(os.geteuid()).pw_name)
    assert await _said(site, "getent passwd $(id -u) | cut -d: -f5") == [on_host.pw_gecos or on_host.pw_name]


@as_root
@in_bwrap
async def test_a_user_without_an_entry_gets_a_name_a_group_and_a_shell(site, monkeypatch):
    monkeypatch.setattr(prepare, "find_user", lambda _name: {"uid": 54321, "gid": 54322, "groups": []})
    script = 'echo $USER; id -un; id -gn; id -un 0; $(getent passwd vacnet | cut -d: -f7) -c "echo $SHELL"'
    assert await _said(site, script) == ["vacnet", "vacnet", "vacnet", "root", "/bin/bash"]


@in_both
async def test_the_name_of_the_machine_resolves(site):
    assert await _said(site, "hostname -f") == ["host-00.example.org"]


@in_bwrap
@pytest.mark.parametrize("folder", ["/var/tmp", "/var/lock"])  # noqa: S108 (the sandbox's own)
async def test_what_a_machine_writes_to_a_temporary_folder_is_its_own_disk(site, folder):
    file, driver = f"{folder}/left-{site.prefix}", site.driver()
    spec = site.spec(
        f"head -c {MIB} /dev/zero >{file}; head -c {MIB} /dev/zero >b; exit 1", disk_bytes=2 * MIB
    )
    assert (await site.run(spec, driver)).over_disk
    assert not is_there(file)
    assert await _said(site, f"test -e {file} || echo none") == ["none"]
    await driver.remove(spec.id)
    assert not is_there(spec.directory / limits.SYSTEM)


@in_bwrap
async def test_what_the_site_keeps_in_var_tmp_can_be_run_and_not_changed(site, kept):
    (kept / "program").write_text("#!/bin/sh\necho ran\n")
    (kept / "program").chmod(0o755)
    kept.chmod(0o777)
    assert await _said(site, f"{kept}/program; touch {kept}/new 2>/dev/null || echo refused") == [
        "ran",
        "refused",
    ]


@in_bwrap
async def test_a_mount_in_var_tmp_keeps_its_path_also_through_a_link(site, kept, link):
    kept.chmod(0o777)
    assert await _said(site, f"cd {link}; pwd -P; touch new", mounts=(str(kept),)) == [str(kept)]
    assert is_there(kept / "new")


@in_bwrap
async def test_a_state_directory_in_var_tmp_is_hidden_by_both_paths(sandbox, kept, link):
    (kept / "state").mkdir()
    (kept / "state/vacnet.db").write_text("secret")
    site = Site(kept / "state", sandbox)
    said = await _said(site, f"ls -A {link}/state; ls -A /var/tmp/.host/{kept.name}/state && pwd -P")
    await site.close()
    assert said == ["machines", *map(str, (one / "scratch" for one in kept.glob("state/machines/*")))]


@pytest.mark.parametrize(("disk_bytes", "value"), [(0, "unset"), (MIB, "0")])
async def test_under_a_disk_limit_dotnet_is_told_to_do_without_its_huge_file(site, disk_bytes, value):
    assert await _said(site, "echo ${DOTNET_EnableWriteXorExecute-unset}", disk_bytes=disk_bytes) == [value]
