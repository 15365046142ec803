"""Vac's settings keep their meaning, and whatever is lost is reported."""

import tomllib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import wording
from tests.builders import make_settings
from vacnet.config.engines import Model
from vacnet.config.sections import GIB
from vacnet.config.toml import SourceFile
from vacnet.config.vac.convert import convert


def made(text):
    return convert([SourceFile("/etc/vac.conf", text.encode())], "wn01.example.org")


def settings(text):
    """Return the settings of a converted text that lost nothing."""
    got = made(f"[settings]\nvac_space = s\n{text}")
    assert [str(problem) for problem in got.problems] == []
    return make_settings(got.settings, runs_as_root=True)


SETTINGS = [
    ("vac_space = vac01.example.org", "space.name", "vac01.example.org"),
    ("total_processors = 16", "factory.processors", 16),
    ("cpu_total = 16\ntotal_processors = 8", "factory.processors", 16),
    ("mb_per_processor = 3072", "factory.memory_bytes_per_processor", 3 * GIB),
    ("mb_per_cpu = 1000", "factory.memory_bytes_per_processor", 1000 << 20),
    ("scratch_gb = 20", "factory.disk_gb_per_processor", 20),
    ("cpu_per_machine = 8", "factory.processors_per_superslot", 8),
    ("vcpu_per_machine = 4\nprocessors_per_superslot = 8", "factory.processors_per_superslot", 8),
    ("overload_per_cpu = 1.5", "factory.overload_per_processor", 1.5),
    ("hs06_per_cpu = 10.5", "factory.benchmark_per_processor", 10.5),
    ("hs06_per_processor = 10", "factory.benchmark_name", "HS06"),
    ("shutdown_time = 1900000000", "factory.shutdown_time", 1_900_000_000),
    ("draining = YES", "factory.draining", True),
    ("draining = true", "factory.draining", False),
    ("gocdb_sitename = UKI-A", "factory.site", "UKI-A"),
    ("machinefeatures_option_rack = 7", "factory.machinefeatures_options", {"rack": "7"}),
    ("singularity_user = vacsc", "process.process_user", "vacsc"),
    ("root_public_key = /root/a.pub", "metadata.root_public_key", "/root/a.pub"),
    ("user_data_option_proxy = http://a:1", "user_data_options", {"proxy": "http://a:1"}),
    ("user_data_file_key = /etc/key", "user_data_files", {"key": "/etc/key"}),
]


@pytest.mark.parametrize(("text", "path", "value"), SETTINGS, ids=[row[0] for row in SETTINGS])
def test_settings_mean_what_they_meant(text, path, value):
    got = made(f"[settings]\nvac_space = s\n{text}")
    found = make_settings(got.settings)
    for name in path.split("."):
        found = getattr(found, name)
    assert found == value


VM = "root_image = https://a/b.iso\nuser_data = ud"
DOCKER = "machine_model = docker\nroot_image = docker://debian:12\nuser_data = ud"
TARGETS = [
    (VM, "machine_model", Model.CERNVM3),
    (VM, "files_directory", "/var/lib/vac/machinetypes/a/files"),
    (f"{VM}\nmachinetype_path = /srv/a", "files_directory", "/srv/a/files"),
    (f"{VM}\nvm_model = vm-raw", "machine_model", Model.VM_RAW),
    (f"{VM}\ncernvm_signing_dn = /CN=x", "image_signing_dn", "/CN=x"),
    (f"{VM}\nmachineoutputs_days = -1", "machines_dir_days", 0),
    (f"{VM}\nmin_processors = 2", "max_processors", 2),
    (f"{VM}\naccounting_fqan = /vo", "group", "/vo"),
    (f"{VM}\naccounting_fqan = /vo\nmachinegroup = g", "group", "g"),
    (DOCKER, "machine_model", Model.DOCKER),
    (f"{DOCKER}\ntmp_binds = /a\n  /b", "tmp_binds", ("/a", "/b")),
    (f"{DOCKER}\ncvmfs_repositories = a.cern.ch b.cern.ch", "cvmfs_repositories", ("a.cern.ch", "b.cern.ch")),
    (f"{DOCKER}\nuser_data_option_a = 1", "user_data_options", {"a": "1"}),
    (DOCKER.replace("model = docker", "model = singularity"), "machine_model", Model.APPTAINER),
]


@pytest.mark.parametrize(("text", "field", "value"), TARGETS)
def test_a_machinetype_is_a_target_that_makes_the_same_machines(text, field, value):
    (target,) = (each for each in settings(f"[machinetype a]\n{text}").targets if each.name == "a")
    assert getattr(target, field) == value


def test_a_pipe_keeps_its_options_and_those_of_one_of_its_machinetypes():
    found = settings(
        "[vacuum_pipe vo]\nvacuum_pipe_url = https://vo/p\ntarget_share = 3\nbackoff_seconds = 60\n"
        "[machinetype vo-prod]\nmax_processors = 8"
    )
    (pipe,) = found.pipes
    assert (pipe.vacuum_pipe_url, pipe.target_share) == ("https://vo/p", 3.0)
    assert pipe.options == {"backoff_seconds": 60, "files_directory": "/var/lib/vac/machinetypes/vo/files"}
    assert found.target_overrides == {"vo-prod": {"max_processors": 8}}


def test_all_factories_except_this_host_become_peers():
    got = made("[settings]\nfactories = WN01.example.org wn02 . wn03.example.net\n b@d")
    assert [line.strip() for line in got.peers.splitlines() if line.startswith(" ")] == [
        '"wn02.example.org",',
        '"wn03.example.net",',
    ]
    assert [problem.code for problem in got.problems] == ["vac.invalid-factory"]
    wording.check(got.problems)
    assert made("[settings]\nvac_space = s").peers == ""


LOST = [
    ("[settings]\nvolume_group = vg", "vac.unsupported", False),
    ("[settings]\noverload_per_cpus = 2", "key.unknown", False),
    ("[settings]\ntotal_processors = many", "value.invalid", True),
    ("[settings]\nuser_data_file_a = b//c", "value.invalid", True),
    ("[machinetype a]\nrootpublickey = x", "vac.ignored", False),
    ("[machinetype a]\ncontainer_command = sh -c x", "value.invalid", True),
    ("[machinetype a]\nuser_data_option_key = \x1b", "value.invalid", True),
    ("[machinetype a]\nuser_data_option_a-b = x", "name.invalid", True),
    ("[machinetype a_b]\nuser_data = x", "name.invalid", True),
    (
        "[settings]\n[machinetype a]\ndisk_gb_per_processor = 50\n[settings]\nscratch_gb = 20",
        "vac.disk-too-large",
        False,
    ),
    (
        "[machinetype vo-test]\nuser_data = x\n[vacuum_pipe vo]\nvacuum_pipe_url = /p",
        "vac.pipe-override",
        False,
    ),
    ("[targetshares]\na = 1", "vac.rejected-section", False),
    ("[virtualmachine a]\nb = 1", "vac.unknown-section", False),
]


@pytest.mark.parametrize(("text", "code", "fatal"), LOST, ids=[row[0] for row in LOST])
def test_what_is_left_out_is_reported_with_its_line(text, code, fatal):
    (problem,) = made(text).problems
    assert problem.code == code
    wording.check(problem)
    assert problem.place.file == "/etc/vac.conf"
    assert problem.place.line in {1, 2, 3}
    assert problem.fatal == fatal


TITLES = ["settings", "machinetype a", "vmtype a", "Machinetype a-b", "vacuum_pipe a", "machinetype a b", "x"]
NAMES = [
    *("vac_space", "cpu_total", "mb_per_cpu", "hs06_per_cpu", "factories", "machinefeatures_option_a"),
    *("target_share", "user_data", "user_data_option_a", "user_data_file_b", "vm_model", "tmp_binds"),
    *("disk_gb_per_processor", "machines_dir_days", "legacy_proxy", "vacuum_pipe_url", "group", "option"),
]
LINES = st.one_of(
    st.sampled_from(TITLES).map("[{}]".format),
    st.tuples(st.sampled_from(NAMES), st.text(max_size=9) | st.sampled_from(["8", "-1", "true"])).map(
        " = ".join
    ),
    st.text(max_size=9),
)


@pytest.mark.medium
@given(st.lists(LINES, max_size=9))
def test_whatever_a_file_says_the_result_can_be_read(lines):
    got = made("\n".join(lines))
    tomllib.loads(got.settings)
    tomllib.loads(got.peers)
    assert all(str(problem).isprintable() for problem in got.problems)
