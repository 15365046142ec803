"""Who payloads run as, when the factory is root and when it is not."""

import os
import pwd
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests import codes
from tests.integration.process.process_site import NOBODY, Site, interpreter_for_nobody, is_there, until
from vacnet.config.sections import ProcessSettings
from vacnet.drivers.process import prepare
from vacnet.drivers.process.driver import ProcessDriver
from vacnet.drivers.process.names import Account
from vacnet.machines.driver import UnavailableError

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs a factory that is root")


@as_root
async def test_a_payload_of_a_root_factory_is_the_process_user_and_owns_only_its_own(site):
    spec = site.spec(
        "id -un; cat $MACHINEFEATURES/total_cpu; echo; cat $0 >/dev/null && echo mine;"
        "ls ../engine || echo closed; echo x > ../x || echo not here; grep NoNewPrivs /proc/self/status"
    )
    spec.directory.parent.chmod(0o711)
    await site.run(spec)
    said = site.console(spec)
    assert said.startswith("nobody\n1\nmine\n")
    assert "closed\n" in said
    assert "not here\n" in said
    assert said.split()[-1] == "1"
    status = (spec.directory / "user_data").stat()
    assert (pwd.getpwuid(status.st_uid).pw_name, status.st_mode & 0o777) == ("nobody", 0o500)


async def test_a_trial_as_the_process_user_gets_neither_our_terminal_nor_our_variables(monkeypatch):
    monkeypatch.setenv("SECRET", "ours")
    script = "echo $(cut -d' ' -f6 /proc/$$/stat) ${SECRET:-none} >&2; exit 1"
    session, secret = (await prepare.try_command(["sh", "-c", script], None)).split()
    assert (int(session) == os.getsid(0), secret) == (False, "none")


async def test_a_payload_is_told_the_name_of_its_user(site):
    spec = site.spec('echo "$USER $LOGNAME"')
    await site.run(spec)
    name = site.settings.process_user or pwd.getpwuid(os.geteuid()).pw_name
    assert site.console(spec) == f"{name} {name}\n"


@pytest.mark.parametrize("name", [r"DOMAIN\new user$", "O'Brien@example.org"])
async def test_the_name_of_a_user_arrives_unchanged(site, monkeypatch, name):
    monkeypatch.setattr(prepare, "look_up", lambda _user: Account(name=name))
    spec = site.spec('printf %s "$USER"')
    await site.run(spec)
    assert site.console(spec) == name


@as_root
async def test_a_directory_that_is_closed_is_opened_to_its_machine_alone_with_its_token(site):
    """The factory makes it for itself: only the engine knows whom machines run as now."""
    spec = site.spec("echo 200 done >$JOBOUTPUTS/shutdown_message")
    token = spec.directory / "credentials" / "token"
    token.parent.mkdir()
    token.write_text("secret")
    token.chmod(0o600)
    spec.directory.chmod(0o700)
    await site.run(spec)
    assert (spec.directory / "joboutputs" / "shutdown_message").read_text() == "200 done\n"
    assert (token.stat().st_uid, token.stat().st_mode & 0o777) == (NOBODY, 0o600)


@as_root
@pytest.mark.parametrize(
    ("name", "code"),
    [("", "process-user.not-set"), ("root", "process-user.root"), ("no-such-user", "process-user.unknown")],
)
async def test_a_root_factory_starts_nothing_without_a_fit_user(root, name, code):
    driver = ProcessDriver(ProcessSettings(process_user=name, sandbox="none"), root, "f1")
    spec = Site(root, "none").spec("exit 0")
    with codes.raises(UnavailableError, code) as caught:
        await driver.start(spec)
    assert await driver.probe() == caught.value.problem
    assert not (spec.directory / "engine").exists()


@pytest.fixture
def elsewhere():
    """Yield the state directory of another factory; the sandbox shows all of /var/tmp, and hides /tmp."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        Path(name).chmod(0o711)
        yield Path(name)


@as_root
async def test_no_machine_reads_what_another_factory_gave_to_its_machines(site, elsewhere):
    other = Site(elsewhere, "none")
    given = other.spec('echo secret >"$JOBOUTPUTS/result"; sleep 300')
    await other.driver().start(given)
    result = given.directory / "joboutputs" / "result"
    await until(lambda: is_there(result) and result.read_text(), "the other machine has written")
    spec = site.spec(f"cat {given.directory}/user_data {result}; echo looked")
    await site.run(spec)
    await other.close()
    said = site.console(spec)
    assert ("secret" in said, "looked" in said) == (False, True)


@as_root
@pytest.mark.parametrize("what", ["state", "mount"])
async def test_below_a_folder_that_cannot_be_listed_a_machine_runs_or_is_refused(site, elsewhere, what):
    """Which of the two depends on the version of bwrap."""
    (elsewhere / "below").mkdir()
    chosen = Site(elsewhere / "below" if what == "state" else site.root, site.sandbox)
    spec = chosen.spec("exit 4", mounts=(f"{elsewhere}/below",) if what == "mount" else ())
    driver, problem = chosen.driver(), None
    try:
        await driver.start(spec)
    except UnavailableError as error:
        problem = error.problem
    if problem:
        assert (site.sandbox, problem.code) == ("bwrap", "sandbox.cannot-list")
        assert await driver.probe() == (problem if what == "state" else None)
        elsewhere.chmod(0o755)
    assert (await chosen.run(spec, driver)).exit_code == 4
    await chosen.close()


def _close(folder):
    folder.chmod(0o700)


@as_root
async def test_a_folder_closed_to_the_process_user_is_named(site, root):
    spec = site.spec("exit 0")
    _close(root)
    with codes.raises(UnavailableError, "process-user.cannot-enter", "nobody", f"`chmod a+x {root}`"):
        await site.driver().start(spec)
    assert not (spec.directory / "engine").exists()


MOST_TELLING = "none and (daemons or exit_code)"


@pytest.mark.medium
@as_root
@pytest.mark.parametrize("chosen", [MOST_TELLING, pytest.param("", marks=pytest.mark.slow)])
def test_all_of_this_holds_for_a_factory_that_is_an_ordinary_user(root, chosen):
    os.chown(root, NOBODY, NOBODY)
    ran = subprocess.run(
        [
            *interpreter_for_nobody(root),
            "-m",
            "pytest",
            "-q",
            "-n0",
            "-p",
            "no:cacheprovider",
            "-k",
            chosen,
            str(Path(__file__).parent),
        ],
        user=NOBODY,
        group=NOBODY,
        extra_groups=[],
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
