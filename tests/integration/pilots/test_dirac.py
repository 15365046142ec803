"""The example `pilot/dirac` with the real pilot, or else its real job agent, on a real factory."""

import json
import re
import time
from base64 import urlsafe_b64encode

import pytest

from tests.engines import pilots
from tests.integration.pilots.experiment import Authority
from tests.integration.pilots.grid_site import CONTAINERS, output_of

pytestmark = [pytest.mark.slow, pytest.mark.engine("pilots"), pytest.mark.engine("bwrap")]
JOB_RUNS = "Job Wrapper is starting the processing phase"


def _token():
    """Return a JWT, because DIRAC reads when it expires. Only a real server would check the signature."""
    parts = ({"alg": "RS256"}, {"sub": "pilot", "exp": int(time.time()) + 86400}, {})
    return ".".join(urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts)


def test_a_job_is_done_with_a_proxy(site, record_property):
    site.dirac_example(all_commands=True)
    site.dirac.submit("true")
    assert site.shutdown_code() == "290"
    assert site.dirac.reports == [(1, "Done")]
    assert site.dirac.logins[0] == "proxy"
    machine = site.machines()[0]
    assert site.dirac.pilots[0] == f"vm://{site.space.name}/{machine.uuid}"
    commands = ", ".join(re.findall(r"Command (\w+) instantiated", output_of(machine)))
    ran = commands if pilots.dirac_pilot() else "only the job agent, because DIRAC_PILOT names no checkout"
    record_property("told", f"DIRAC's pilot ran {ran}")


@pytest.mark.parametrize("model", CONTAINERS)
def test_a_job_is_done_in_a_container(site, model):
    site.dirac_example(all_commands=True).use_model(model)
    site.dirac.submit("true")
    assert site.shutdown_code() == "290"
    assert site.dirac.reports == [(1, "Done")]


def test_a_pilot_with_a_token_logs_in_with_it(site):
    site.dirac.token = _token()
    example = site.dirac_example(all_commands=True)
    example.uncomment("user_data_option_token_issuer")
    example.use_token(site.dirac.token)
    site.dirac.submit("true")
    assert site.shutdown_code() == "290"
    assert set(site.dirac.logins) == {"token"}


def test_a_failed_job_does_not_hide_a_good_one(site):
    site.dirac_example()
    site.dirac.submit("true", "false")
    assert site.shutdown_code() == "200"
    assert site.dirac.reports == [(1, "Done"), (2, "Failed")]
    site.wait(lambda: site.job_totals() == (1, 1), "the jobs are counted")


def test_an_empty_queue_is_no_work(site):
    site.dirac_example()
    assert site.shutdown_code() == "300"


def test_a_proxy_without_permission_is_refused(site):
    site.dirac_example()
    site.dirac.refuses = True
    assert site.shutdown_code() == "400"


def test_a_certificate_from_an_unknown_authority_is_refused(site):
    site.dirac_example(all_commands=True)
    site.use_certificate_of(Authority("Another CA"))
    assert site.shutdown_code() == "400"


def test_an_outdated_version_is_refused(site):
    site.dirac_example()
    site.dirac.accepts_version = False
    assert site.shutdown_code() == "400"


def test_a_job_that_is_given_back_is_the_hosts_fault(site):
    site.dirac_example()
    site.dirac.has_proxies = False
    site.dirac.submit("true")
    assert site.shutdown_code() == "500"
    assert site.dirac.reports == [(1, "Rescheduled")]


def test_a_failed_job_is_no_success(site):
    site.dirac_example()
    site.dirac.submit("false")
    assert site.shutdown_code() == "600"
    assert site.dirac.reports == [(1, "Failed")]


def test_an_overloaded_server_is_a_temporary_fault(site):
    site.dirac_example(all_commands=True)
    site.dirac.is_overloaded = True
    assert site.shutdown_code() == "700"


def test_a_dead_server_is_a_temporary_fault(site):
    site.dirac_example(all_commands=True)
    site.dirac.stop()
    assert site.shutdown_code() == "700"


def test_after_a_drain_with_a_deadline_the_pilot_finishes_its_job_and_takes_no_other(site):
    site.dirac_example()
    site.dirac.submit("sleep 15", "true")
    site.run()
    site.wait_for_output(JOB_RUNS)
    site.drain(3600)
    assert site.first_ended().message[:3] == "200"
    assert site.dirac.reports == [(1, "Done")]


def test_a_job_that_a_drains_deadline_cuts_off_is_no_success(site):
    site.dirac_example()
    site.dirac.submit("sleep 3000")
    site.run()
    site.wait_for_output(JOB_RUNS)
    site.drain(5)
    assert site.first_ended().outcome == "neutral"
