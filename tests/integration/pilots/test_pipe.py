"""Three factories run a pipe with both real pilots."""

import json
import tomllib
from collections import Counter

import pytest

from tests.integration.pilots.grid_site import MACHINE_SECONDS, GridSite

pytestmark = [pytest.mark.slow, pytest.mark.engine("pilots"), pytest.mark.engine("bwrap")]
TARGETS = ("grid-panda", "grid-dirac")


def _publish(site):
    """Turn both examples into a pipe on the experiment's web server, and subscribe to it."""
    entries = []
    for example in (site.panda_example(), site.dirac_example()):
        ((name, options),) = tomllib.loads(example.path.read_text())["targets"].items()
        example.path.unlink()
        site.panda.files[f"/{name}"] = (site.factories[0].config / "files/pilot" / name).read_bytes()
        own = {"suffix": name, "user_data": f"{site.panda.url}/{name}", "backoff_seconds": 20}
        entries.append(options | own)
    site.panda.files["/grid.pipe"] = json.dumps({"machinetypes": entries}).encode()
    subscription = f"""
        [pipes.grid]
        vacuum_pipe_url = "{site.panda.url}/grid.pipe"
        target_share = 1
        allow_machine_models = ["process"]
        [fetch]
        ca_file = "/cvmfs/grid.cern.ch/etc/grid-security/certificates"
    """
    site.space.settings("grid", subscription)


def _submit_and_wait(site, jobs):
    expected = len(site.panda.reports) + jobs
    for server in (site.panda, site.dirac):
        server.submit(*["sleep 2"] * jobs)
    site.wait(
        lambda: min(len(site.panda.reports), len(site.dirac.reports)) >= expected,
        "all jobs are reported",
        extra_seconds=2 * MACHINE_SECONDS,
    )


def _has_backed_off(site, name):
    states = {one.state for factory in site.factories for one in factory.space().targets if one.name == name}
    return states == {"back-off"} and all(one.outcome for one in site.machines(name))


@pytest.mark.timeout(2400)
def test_both_pilots_do_each_job_once_back_off_and_resume(record_property):
    with GridSite(factories=3, processors=6) as site:
        _publish(site)
        site.run()
        _submit_and_wait(site, 20)
        for name in TARGETS:
            site.wait(
                lambda name=name: _has_backed_off(site, name),
                f"{name} backs off on all hosts",
                extra_seconds=2 * MACHINE_SECONDS,
            )
        _submit_and_wait(site, 3)

        assert sorted(site.panda.reports) == [(number, "finished") for number in range(1, 24)]
        assert sorted(site.dirac.reports) == [(number, "Done") for number in range(1, 24)]
        assert len({one.factory for one in site.machines() if one.outcome == "ok"}) == 3
        # A pilot that is still looking for a job ends with 100 if the other target needs its processor.
        assert set(site.codes()) <= {"100", "200", "290", "300"}
        for name in TARGETS:
            codes = Counter(one.message[:3] for one in site.machines(name) if one.outcome)
            record_property("told", f"{name}: machines by shutdown code: {dict(sorted(codes.items()))}")
