"""The example `pilot/panda` with the real pilot, on a real factory."""

import pytest

from tests.engines import pilots
from tests.integration.pilots.experiment import Authority
from tests.integration.pilots.grid_site import CONTAINERS, PANDA_JOB_RUNS

pytestmark = [pytest.mark.slow, pytest.mark.engine("pilots"), pytest.mark.engine("bwrap")]


def _use_only_a_token(example, token):
    example.replace("user_data_proxy = true\n", "")
    example.use_token(token)


def test_a_job_is_done_with_a_proxy(site, record_property):
    version = (pilots.panda_pilot() / "PILOTVERSION").read_text().strip()
    record_property("told", f"PanDA's pilot is {version}; PANDA_PILOT names another checkout")
    site.panda_example()
    site.panda.submit("true")
    assert site.shutdown_code() == "200"
    assert site.panda.reports == [(1, "finished")]
    assert site.panda.logins[0] == "proxy"


@pytest.mark.parametrize("model", CONTAINERS)
def test_a_job_is_done_in_a_container(site, model):
    site.panda_example().use_model(model)
    site.panda.submit("true")
    assert site.shutdown_code() == "200"
    assert site.panda.reports == [(1, "finished")]


def test_a_job_is_done_with_only_a_token(site):
    _use_only_a_token(site.panda_example(), site.panda.token)
    site.panda.submit("true")
    assert site.shutdown_code() == "200"
    assert site.panda.logins[0] == "token"


def test_a_pilot_with_a_timefloor_works_until_the_queue_is_empty(site):
    site.panda_example()
    site.panda.describe_queue(timefloor_minutes=60)
    site.panda.submit("true", "false", "true")
    assert site.shutdown_code() == "290"
    assert site.panda.reports == [(1, "finished"), (2, "failed"), (3, "finished")]
    site.wait(lambda: site.job_totals() == (2, 1), "the jobs are counted")


def test_an_empty_queue_is_no_work(site):
    site.panda_example()
    assert site.shutdown_code() == "300"


def test_a_proxy_without_the_role_of_a_pilot_is_refused(site):
    site.panda_example()
    site.panda.refuses = True
    assert site.shutdown_code() == "400"


def test_a_wrong_token_is_refused(site):
    _use_only_a_token(site.panda_example(), "wrong")
    assert site.shutdown_code() == "400"


def test_a_certificate_from_an_unknown_authority_is_refused(site):
    site.panda_example()
    site.use_certificate_of(Authority("Another CA"))
    assert site.shutdown_code() == "400"


def test_an_inactive_queue_is_a_refusal_of_the_site(site):
    site.panda_example()
    site.panda.describe_queue(state="INACTIVE")
    assert site.shutdown_code() == "400"


def test_a_full_disk_is_the_hosts_fault(site):
    site.panda_example().use_small_disk()
    site.panda.submit("true")
    assert site.shutdown_code() == "500"


def test_a_failed_job_is_no_success(site):
    site.panda_example()
    site.panda.submit("false")
    assert site.shutdown_code() == "600"
    assert site.panda.reports == [(1, "failed")]


def test_a_job_whose_report_the_server_loses_is_no_success(site):
    site.panda_example()
    site.panda.loses_reports = True
    site.panda.submit("true")
    assert site.shutdown_code() == "700"


def test_an_overloaded_server_is_a_temporary_fault(site):
    site.panda_example()
    site.panda.is_overloaded = True
    assert site.shutdown_code() == "700"


def test_a_dead_server_is_a_temporary_fault(site):
    site.panda_example()
    site.panda.stop()
    assert site.shutdown_code() == "700"


def test_a_job_that_fits_before_a_drains_deadline_is_done(site):
    """Left to itself, the pilot would kill it within a minute, and tell nobody."""
    site.panda_example()
    site.panda.submit("sleep 80")
    site.run()
    site.wait_for_output(PANDA_JOB_RUNS)
    site.drain(540)
    assert site.first_ended().message[:3] == "200"
    assert site.panda.reports == [(1, "finished")]


def test_a_job_that_a_drains_deadline_cuts_off_is_reported_to_the_server(site):
    site.panda_example()
    site.panda.submit("sleep 3000")
    site.run()
    site.wait_for_output(PANDA_JOB_RUNS)
    site.drain(290)
    assert site.first_ended().outcome == "neutral"
    assert site.panda.reports[:1] == [(1, "failed")]
