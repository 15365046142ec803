"""The pilots' wrappers with imitations of the pilots. The real ones take minutes, which CI does not have."""

import os
import re
import signal
import stat
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

from tools.waiting import until
from vacnet.cli.config.example import EXAMPLES

pytestmark = pytest.mark.medium
IMITATIONS = Path(__file__).with_name("imitations.py")
SECONDS = 60
PROXY = "-----BEGIN CERTIFICATE-----\nproxy\n-----END CERTIFICATE-----"
WITH_TOKEN = {"BEARER_TOKEN_FILE": "/token"}
BOTH = pytest.mark.parametrize("pilot", ["panda", "dirac"])


class Machine:
    """What a factory gives a wrapper."""

    def __init__(self, directory):
        self._directory = directory
        self.options = {"longest": "3600", "x509_proxy": PROXY}
        self.variables = {"PATH": os.environ["PATH"], "TMPDIR": str(directory), "VACNET_UUID": "12-34"}
        for name in ("MACHINEFEATURES", "JOBFEATURES", "JOBOUTPUTS"):
            (directory / name).mkdir()
            self.variables[name] = str(directory / name)
        self.outputs = directory / "JOBOUTPUTS"
        self.log = directory / "console.log"
        self.wrapper = None
        (directory / "JOBFEATURES/allocated_cpu").write_text("4")
        self.set_deadline(86400)

    def set_deadline(self, seconds):
        draft = self._directory / "shutdowntime"
        draft.write_text(str(int(time.time()) + seconds))
        draft.replace(self._directory / "MACHINEFEATURES/shutdowntime")

    def start(self, pilot, steps):
        options = self.options | {"command": f"{sys.executable} {IMITATIONS} {pilot} {steps}"}
        template = (EXAMPLES / "pilot" / pilot).read_text()
        script = self._directory / "user_data"
        script.write_text(
            re.sub(r"##user_data_(?:option_)?(\w+)##", lambda one: options.get(one[1], ""), template)
        )
        with self.log.open("w") as log:
            self.wrapper = subprocess.Popen(
                ["sh", script], env=self.variables, stdout=log, start_new_session=True
            )

    def wait_for(self, name):
        until((self.outputs / name).exists, SECONDS, f"{name} appears")

    def message(self):
        self.wrapper.wait(SECONDS)
        return (self.outputs / "shutdown_message").read_text().strip()

    def run(self, pilot, steps):
        self.start(pilot, steps)
        return self.message()

    def pilots_variable(self, name):
        return re.search(f"^{name}=(.*)", (self.outputs / "environment").read_text(), re.MULTILINE)[1]


@pytest.fixture
def machine(tmp_path):
    made = Machine(tmp_path)
    yield made
    with suppress(ProcessLookupError):
        made.wrapper.terminate()
    made.wrapper.wait(SECONDS)


@pytest.mark.parametrize(
    ("pilot", "steps", "message"),
    [
        ("panda", "none take good", "200 jobs that succeeded: 1"),
        ("panda", "take good take bad take good none", "290 jobs that succeeded: 2,"),
        ("panda", "take rejected good take accepted good", "200 jobs that succeeded: 1"),
        ("panda", "take good away", "200 jobs that succeeded: 1"),
        ("panda", "none", "300"),
        ("panda", "old-none", "300"),
        ("panda", "forbidden none", "300"),
        ("panda", "no-role", "400"),
        ("panda", "forbidden away", "400"),
        ("panda", "80", "400"),
        ("panda", "offline 83", "400"),
        ("panda", "take no-role rejected good", "400"),
        ("panda", "take forbidden", "400"),
        ("panda", "64", "500"),
        ("panda", "69", "500"),
        ("panda", "untrusted no-queue 71", "500"),
        ("panda", "take reworded", "500 the pilot took a job, but the wrapper does not recognise"),
        ("panda", "take bad none", "600 every job failed"),
        ("panda", "take too-long good", "600 the job ran for longer"),
        ("panda", "reworded", "600 the wrapper does not recognise"),
        ("panda", "1", "600 the pilot exited with 1"),
        ("panda", "none away", "700"),
        ("panda", "take overloaded", "700"),
        ("panda", "none overloaded", "700"),
        ("panda", "no-queue 1", "700"),
        ("panda", "take lost lost good", "700"),
        ("panda", "v1-none take v1-accepted v1-good", "200 jobs that succeeded: 1"),
        ("panda", "take v1-good take v1-bad take v1-good v1-none", "290 jobs that succeeded: 2,"),
        ("panda", "take v1-lost v1-accepted v1-good", "200 jobs that succeeded: 1"),
        ("panda", "v1-none", "300"),
        ("panda", "v1-no-role", "400"),
        ("panda", "v1-no-login", "400"),
        ("panda", "take v1-rejected", "400"),
        ("panda", "85", "400 the pilot's token"),
        ("panda", "take v1-bad v1-none", "600 every job failed"),
        ("panda", "v1-none v1-slow", "700"),
        ("panda", "overloaded v1-no-login", "700"),
        ("panda", "take v1-lost v1-lost", "700"),
        ("dirac", "none take good", "200 jobs that succeeded: 1"),
        ("dirac", "take good take back", "200 jobs that succeeded: 1"),
        ("dirac", "take good take good none", "290 jobs that succeeded: 2,"),
        ("dirac", "take good good-in-apptainer", "200 jobs that succeeded: 1"),
        ("dirac", "take good-in-apptainer", "200 jobs that succeeded: 1"),
        ("dirac", "away none", "300"),
        ("dirac", "forbidden", "400"),
        ("dirac", "take bad take back", "500 the pilot gave a job back"),
        ("dirac", "full 1", "500"),
        ("dirac", "take reworded", "500 the pilot took a job, but the wrapper does not recognise"),
        ("dirac", "take bad none", "600 every job failed"),
        ("dirac", "take job-output bad", "600 every job failed"),
        ("dirac", "reworded", "600 the wrapper does not recognise"),
        ("dirac", "1", "600 the pilot exited with 1"),
        ("dirac", "none away", "700"),
        ("dirac", "no-socket 1", "700"),
        ("dirac", "take unreported bad", "700"),
    ],
)
def test_the_shutdown_message_says_how_the_pilot_ended(machine, pilot, steps, message):
    assert machine.run(pilot, steps).startswith(message)
    assert (machine.outputs / "job_started").exists() == ("take" in steps)


@pytest.mark.parametrize(
    ("steps", "counts"),
    [
        ("take good take bad take good none", "2 1"),
        ("take v1-good take v1-bad take v1-good v1-none", "2 1"),
        ("take v1-bad take v1-bad", "0 2"),
        ("take failing v1-lost v1-lost", "0 1"),
        ("take failing v1-bad take v1-lost v1-lost", "0 1"),
        ("take lost lost good", "0 0"),
        ("take good take signal bad", "1 0"),
        ("take v1-bad take signal v1-bad", "0 1"),
    ],
)
def test_the_panda_pilots_jobs_are_counted_by_their_results(machine, steps, counts):
    machine.run("panda", steps)
    assert (machine.outputs / "job_counts").read_text() == f"{counts}\n"


@BOTH
def test_jobs_are_counted_while_the_pilot_runs(machine, pilot):
    machine.start(pilot, "take good take bad take wait")
    counts = machine.outputs / "job_counts"
    until(lambda: counts.exists() and counts.read_text() == "1 1\n", 2 * SECONDS, "the jobs are counted")
    assert not (machine.outputs / "shutdown_message").exists()


@BOTH
def test_the_pilots_log_is_the_machines_output(machine, pilot):
    machine.run(pilot, "reworded")
    assert "a message that no wrapper knows" in machine.log.read_text()


@BOTH
def test_the_pilot_gets_the_proxy_in_a_private_file(machine, pilot):
    machine.run(pilot, "none")
    proxy = Path(machine.pilots_variable("X509_USER_PROXY"))
    assert proxy.read_text() == f"{PROXY}\n"
    assert stat.S_IMODE(proxy.stat().st_mode) == 0o600


def test_the_panda_pilot_is_told_of_the_token_and_its_origin(machine):
    machine.variables |= WITH_TOKEN
    machine.options |= {"token_origin": "example.pilot"}
    machine.run("panda", "none")
    assert machine.pilots_variable("OIDC_AUTH_TOKEN") == "/token"
    assert machine.pilots_variable("OIDC_AUTH_ORIGIN") == "example.pilot"


@pytest.mark.parametrize(("pilot", "option"), [("panda", "token_origin"), ("dirac", "token_issuer")])
def test_a_token_without_its_source_names_the_missing_option(machine, pilot, option):
    machine.variables |= WITH_TOKEN
    assert re.fullmatch(f"600 .*user_data_option_{option}.*", machine.run(pilot, "take good"))


@BOTH
@pytest.mark.parametrize("longest", ["12h", "090", "90000"])
def test_an_unusable_length_of_jobs_is_named_before_a_job_is_taken(machine, pilot, longest):
    machine.options["longest"] = longest
    assert re.fullmatch("600 .*user_data_option_longest.*", machine.run(pilot, "take good"))
    assert not (machine.outputs / "job_started").exists()


def test_the_dirac_pilot_takes_no_job_with_only_a_token(machine):
    machine.variables |= WITH_TOKEN
    machine.options |= {"token_issuer": "https://dirac.example.org/auth", "x509_proxy": ""}
    assert machine.run("dirac", "take back").startswith("600")
    assert not (machine.outputs / "job_started").exists()


def test_the_dirac_pilot_finds_all_processors(machine):
    machine.run("dirac", "none")
    assert (machine.outputs / "processors").read_text() == "4"


@BOTH
def test_a_running_job_is_proof_of_work_and_a_stop_is_neutral(machine, pilot):
    machine.start(pilot, "take wait")
    machine.wait_for("job_started")
    os.killpg(machine.wrapper.pid, signal.SIGTERM)
    assert machine.message()[:3] == "100"


def test_the_panda_pilot_has_time_to_report_its_job_after_a_stop(machine):
    machine.start("panda", "take wait")
    machine.wait_for("waiting")
    machine.wrapper.terminate()
    machine.message()
    assert (machine.outputs / "reported").exists()


def test_the_panda_pilot_keeps_its_job_in_the_last_ten_minutes(machine):
    machine.start("panda", "take wait wait good")
    machine.wait_for("job_started")
    machine.set_deadline(300)
    (machine.outputs / "go-on").touch()
    assert machine.message()[:3] == "200"


def test_the_dirac_job_agent_is_told_to_stop_when_no_further_job_fits(machine):
    machine.start("dirac", "take wait good")
    machine.wait_for("waiting")
    machine.set_deadline(3000)
    assert machine.message()[:3] == "200"


@pytest.mark.parametrize(
    ("pilot", "steps"), [("panda", "wait take"), ("dirac", "install take"), ("dirac", "wait")]
)
def test_a_pilot_without_a_job_leaves_when_none_fits(machine, pilot, steps):
    machine.start(pilot, steps)
    machine.wait_for("waiting")
    machine.set_deadline(3000)
    assert machine.message()[:3] == "100"
