"""What a machine is given to know: user_data as template and as program, and Machine/Job Features."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs
from msgspec.structs import replace

from tests import wording
from tests.unit.machines.samples import HOST, spec
from vacnet.config.engines import Model
from vacnet.machines import user_data
from vacnet.machines.directory import features
from vacnet.machines.driver import NoProgramError, StartFailedError
from vacnet.machines.user_data import AUTOMATIC, TemplateValues, substitute

URL = "https://example.org/template"
MACHINE = spec()
CONTEXT = TemplateValues(spec=MACHINE, host=HOST, template_url=URL)


def _of(name, context=CONTEXT):
    return substitute(f"<##user_data_{name}##>".encode(), context)[1:-1]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("url", URL),
        ("space", "vac.example.org"),
        ("site", "UKI-EXAMPLE"),
        ("machinetype", "grid-prod"),
        ("vmtype", "grid-prod"),
        ("machine_hostname", "wn01-03.example.org"),
        ("vm_hostname", "wn01-03.example.org"),
        ("manager_version", "vacnet 9.9"),
        ("vmlm_version", "vacnet 9.9"),
        ("manager_hostname", "wn01.example.org"),
        ("vmlm_hostname", "wn01.example.org"),
        ("uuid", MACHINE.uuid),
        ("machinefeatures_url", f"{MACHINE.directory}/machinefeatures"),
        ("manager_jobfeatures_url", f"{MACHINE.directory}/jobfeatures"),
        ("root_image_url", ""),
    ],
)
def test_automatic_patterns(name, value):
    assert _of(name) == value.encode()


@pytest.mark.parametrize(
    ("model", "features", "outputs"),
    [
        (Model.PROCESS, f"{MACHINE.directory}/machinefeatures", f"{MACHINE.directory}/joboutputs"),
        (Model.DOCKER, "/etc/machinefeatures", "/var/spool/joboutputs"),
        (Model.APPTAINER, "/tmp/machinefeatures", "/tmp/joboutputs"),  # noqa: S108 (inside the container)
        (Model.CERNVM3, "http://169.254.169.253/machinefeatures", "http://169.254.169.253/joboutputs"),
        (Model.VM, "http://169.254.169.253/machinefeatures", "http://169.254.169.253/joboutputs"),
    ],
)
def test_places_are_told_as_machines_of_the_model_see_them_in_both_spellings(model, features, outputs):
    context = replace(CONTEXT, spec=spec(model))
    assert (
        _of("machinefeatures_url", context)
        == _of("manager_machinefeatures_url", context)
        == features.encode()
    )
    assert _of("joboutputs_url", context) == _of("manager_joboutputs_url", context) == outputs.encode()


def test_addresses_are_told_only_if_a_machine_could_fetch_them():
    target = structs.replace(MACHINE.target, root_image="https://example.org/image.iso")
    fetched = replace(CONTEXT, spec=spec(target=target), template_url="/etc/vacnet/template")
    assert _of("url", fetched) == b""
    assert _of("root_image_url", fetched) == b"https://example.org/image.iso"


def test_options_and_files_are_told_under_their_names_files_under_both():
    context = replace(CONTEXT, options={"condor_host": "c.example.org"}, files={"hostkey": b"\x00\xffkey"})
    assert _of("option_condor_host", context) == b"c.example.org"
    assert _of("file_condor_host", context) == b""
    assert _of("option_hostkey", context) == _of("file_hostkey", context) == b"\x00\xffkey"


def test_capitals_in_a_name_count_for_nothing():
    assert _of("option_CONDOR_host", replace(CONTEXT, options={"condor_host": "c"})) == b"c"


def test_an_interpreter_that_an_option_names_is_found_before_line_ends_of_windows():
    context = replace(CONTEXT, options={"line": "#!/bin/sh"})
    assert substitute(b"##user_data_option_line##\r\necho\r\n", context) == b"#!/bin/sh\necho\n"


def test_a_value_that_contains_a_pattern_stands_as_it_is():
    options = {"a": "##user_data_option_password##", "password": "secret", "b": "##user_data_", "c": "uuid##"}
    context = replace(CONTEXT, options=options)
    assert _of("option_a", context) == b"##user_data_option_password##"
    joined = substitute(b"##user_data_option_b####user_data_option_c##", context)
    assert joined == b"##user_data_uuid##"


@pytest.mark.parametrize("name", ["option_unknown", "UNKNOWN", "Option_X", "heartbeat_url", "", "a,b"])
def test_patterns_without_a_value_are_removed_in_any_case_of_letters(name):
    assert _of(name) == b""


def test_what_is_no_pattern_stays():
    for text in (b"# comment ## here", b"##other_uuid##", b"##user_data_not a name##", b"\xff\x00##"):
        assert substitute(text, CONTEXT) == text


@given(st.lists(st.binary(max_size=8) | st.sampled_from([f"##user_data_{n}##".encode() for n in AUTOMATIC])))
def test_no_template_keeps_a_pattern_that_it_had(pieces):
    template = b"\n".join(pieces)
    done = substitute(template, replace(CONTEXT, spec=spec(Model.DOCKER)))
    assert re.search(rb"##user_data_[A-Za-z0-9_,]*##", done) is None


@pytest.mark.parametrize(
    "start",
    [
        b"#!/bin/sh\n",
        b"#! /usr/bin/env python3\nimport os\r\n",
        b"#!/bin/sh",
        b"\x7fELF\x02\x01",
        b"#!/x -e\n",
    ],
)
def test_scripts_and_binaries_are_programs(start):
    assert user_data.why_no_program("worker", start) is None


@pytest.mark.parametrize(
    ("start", "code"),
    [
        (b"", "user-data.empty"),
        (b" \n\n", "user-data.empty"),
        (b"echo hunter2\n", "user-data.no-program"),
        (b"#!sh hunter2\n", "user-data.no-program"),
        (b"#!\n", "user-data.no-program"),
    ],
)
def test_what_is_no_program_is_refused_without_quoting_it(start, code):
    problem = user_data.why_no_program("worker", start)
    assert problem.code == code
    assert "hunter2" not in str(problem)


def test_the_wording_of_problems_with_user_data():
    problems = [user_data.why_no_program("worker", start) for start in (b"", b"echo")]
    wording.check([*problems, user_data.why_ignored_by_cloud_init("worker", b"")])


@pytest.mark.parametrize("model", [Model.PROCESS, Model.DOCKER, Model.APPTAINER])
@pytest.mark.parametrize(
    ("place", "error", "words"),
    [
        ("https://example.org/worker?token=x", NoProgramError, "user_data does not begin with #!"),
        ("/etc/vacnet/files/worker", StartFailedError, "user_data /etc/vacnet/files/worker does not begin"),
    ],
)
def test_user_data_that_is_executed_is_looked_at(tmp_path, model, place, error, words):
    (tmp_path / "user_data").write_bytes(b"echo hello\n")
    target = structs.replace(spec(model).target, user_data=place)
    with pytest.raises(error, match=f"^{words}"):
        user_data.check_program(spec(directory=tmp_path, target=target))


def test_user_data_that_is_not_executed_may_be_anything(tmp_path):
    (tmp_path / "user_data").write_bytes(b"#cloud-config\n")
    user_data.check_program(spec(Model.VM, directory=tmp_path))
    target = structs.replace(spec(Model.DOCKER).target, container_command="/bin/run")
    user_data.check_program(spec(directory=tmp_path, target=target))


def test_a_container_without_user_data_runs_what_its_image_says(tmp_path):
    user_data.check_program(spec(Model.DOCKER, directory=tmp_path))


def test_machinefeatures_of_a_machine_with_four_processors():
    assert features(spec(), HOST)["machinefeatures"] == {
        "total_cpu": "4",
        "shutdowntime": "1700003600",
        "grace_secs": "30",
        "phys_cores": "4",
        "log_cores": "4",
        "jobslots": "1",
    }


def test_jobfeatures_of_a_machine_with_four_processors():
    assert features(spec(), HOST)["jobfeatures"] == {
        "allocated_cpu": "4",
        "shutdowntime_job": "1700003600",
        "grace_secs_job": "30",
        "jobstart_secs": "1700000000",
        "job_id": "5b1c2d3e-0000-4000-8000-000000000001",
        "wall_limit_secs": "3600",
        "cpu_limit_secs": "14400",
        "max_rss_bytes": str(8 << 30),
        "max_swap_bytes": "0",
        "scratch_limit_bytes": "80000000000",
        "allocated_CPU": "4",
        "cpufactor_lrms": "1.0",
        "cpu_limit_secs_lrms": "14400",
        "wall_limit_secs_lrms": "3600",
        "mem_limit_MB": "8589",
    }


def test_the_benchmark_is_told_of_all_processors_where_the_site_has_one():
    host = replace(HOST, benchmark_name="HEPscore23", benchmark_per_processor=11.4)
    assert features(spec(), host)["machinefeatures"]["hs06"] == "45.6"
    assert features(spec(), host)["jobfeatures"]["hs06_job"] == "45.6"


def test_a_disk_without_limit_is_not_told_as_one():
    assert "scratch_limit_bytes" not in features(spec(disk_bytes=0), HOST)["jobfeatures"]


def test_options_of_the_site_are_keys_of_their_own_and_may_replace_ours():
    host = replace(HOST, machinefeatures_options={"rack": "7b", "jobslots": "2"})
    told = features(spec(), host)["machinefeatures"]
    assert (told["rack"], told["jobslots"]) == ("7b", "2")


@pytest.mark.parametrize(
    ("start", "ignored"),
    [
        (b"#cloud-config\n", False),
        (b"\n  #Cloud-Config\r\n", False),
        (b"#!/bin/sh\n", False),
        (b"## template: jinja\n", False),
        (b"Content-Type: multipart/mixed\n", False),
        (b"[cernvm]\n", False),
        (b"\x1f\x8b\x08", False),
        (b"runcmd:\n", True),
        (b"# cloud-config\n", True),
        (b"", True),
    ],
)
def test_what_cloud_init_ignores_is_known_by_its_first_line(start, ignored):
    assert bool(user_data.why_ignored_by_cloud_init("worker", start)) == ignored
