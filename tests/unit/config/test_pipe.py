"""Pipes: what virtual organisations publish, honest and hostile."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests import wording
from tests.builders import make_settings
from vacnet.config.engines import Model
from vacnet.config.pipe import ENTRIES_MAX, VALUE_IGNORED, read_pipe
from vacnet.config.sections import GIB

URL = "https://vo.example.org/vo.pipe"
ENTRY = {
    "suffix": "a",
    "target_share": 1,
    "machine_model": "docker",
    "root_image": "docker://registry.example.org/vo/worker:1",
    "user_data": "https://vo.example.org/user_data",
}


def settings(text="", *, runs_as_root=False):
    """Return settings with a pipe `vo`, whose section goes on with `text`."""
    section = f'[pipes.vo]\nvacuum_pipe_url = "{URL}"\ntarget_share = 8\n{text}\n'
    return make_settings(section, runs_as_root=runs_as_root, config_directory="/c")


def read(*entries, site=None, **document):
    held = site or settings()
    data = json.dumps({"machinetypes": list(entries), **document}).encode()
    return read_pipe(held.pipes[0], data, held)


def one(site=None, **options):
    parsed = read({**ENTRY, **options}, site=site)
    assert [str(problem) for problem in parsed.quarantined] == []
    return parsed.targets[0]


def refusal(site=None, **options):
    """Return why an entry is left out, having seen that its neighbour stands."""
    neighbour = {**ENTRY, "suffix": "good"}
    parsed = read({**ENTRY, **options}, neighbour, site=site)
    assert [target.name for target in parsed.targets] == ["vo-good"]
    assert parsed.left_out == ("vo-a",)
    assert not any(problem.fatal for problem in parsed.quarantined)
    return parsed.quarantined


def check(problems, code, key):
    """Expect a single problem, and check its wording."""
    assert [(problem.code, problem.key) for problem in problems] == [(code, key)]
    wording.check(problems)


def test_why_an_entry_is_left_out_is_reported_before_what_is_only_ignored():
    problems = refusal(machine_model="process", fizzle_seconds="soon")
    assert [problem.code for problem in problems] == ["target.container-image", "value.invalid"]
    wording.check(problems)


def test_a_target_is_named_by_prefix_and_suffix_and_says_where_it_is_from():
    target = one()
    assert (target.name, target.origin, target.machine_model) == ("vo-a", URL, Model.DOCKER)
    assert target.files_directory == "/c/files/vo"


def test_the_sections_share_is_divided_as_the_entries_say():
    shares = [{**ENTRY, "suffix": name, "target_share": share} for name, share in (("a", 3), ("b", "1"))]
    parsed = read(*shares, {key: ENTRY[key] for key in ENTRY if key != "target_share"} | {"suffix": "c"})
    assert [target.target_share for target in parsed.targets] == [6.0, 2.0, 0.0]


def test_an_entry_left_out_keeps_its_part_of_the_share():
    parsed = read(ENTRY, {**ENTRY, "suffix": "b", "machine_model": "qemu"})
    assert [target.target_share for target in parsed.targets] == [4.0]


def test_numbers_and_booleans_may_be_strings_as_in_real_pipes():
    target = one(max_processors="8", user_data_proxy="False", legacy_proxy="true", backoff_seconds=" 600 ")
    assert (target.max_processors, target.user_data_proxy, target.legacy_proxy) == (8, False, True)
    assert (target.backoff_seconds, target.backoff_max_seconds) == (600, 4800)


def test_a_pipe_asks_for_a_proxy_and_the_site_may_give_its_own_or_none():
    asking = {**ENTRY, "user_data": "https://example.org/x", "user_data_proxy": "true"}
    (target,) = read(asking).targets
    assert target.needs_proxy
    for way in ('user_data_file_x509_proxy = "/etc/proxy.pem"', "user_data_proxy = false"):
        assert [one.needs_proxy for one in read(asking, site=settings(way)).targets] == [False]


def test_a_pipe_cannot_choose_the_sites_signing_key():
    parsed = read({**ENTRY, "user_data_proxy_key": "/etc/grid-security/hostkey.pem"})
    assert [target.user_data_proxy_key for target in parsed.targets] == [""]
    check(parsed.quarantined, "key.site-only", "vo-a.user_data_proxy_key")


def test_memory_and_disk_set_by_a_pipe_do_not_come_from_the_host():
    assert one().host_gives == {"memory_bytes_per_processor", "disk_gb_per_processor"}
    assert one(memory_per_processor="3 GiB").host_gives == {"disk_gb_per_processor"}
    assert one(disk_gb_per_processor=20).host_gives == {"memory_bytes_per_processor"}


def test_lists_may_be_words_between_blanks():
    target = one(cvmfs_repositories="atlas.cern.ch grid.cern.ch", tmp_binds=["/scratch", "/data"])
    assert target.cvmfs_repositories == ("atlas.cern.ch", "grid.cern.ch")
    assert target.tmp_binds == ("/scratch", "/data")


def test_an_entry_without_machine_model_is_cernvm3_as_it_always_was():
    entry = {**ENTRY, "root_image": "https://cernvm.example.org/ucernvm.iso"}
    del entry["machine_model"]
    site = settings()
    assert read(entry, site=site).targets[0].machine_model is Model.CERNVM3


def test_singularity_is_apptainer():
    assert one(machine_model="singularity").machine_model is Model.APPTAINER


def test_only_the_site_sets_the_half_life_of_a_pipes_target():
    site = settings("[defaults]\nshare_half_life_days = 7\n")
    assert one(site).share_half_life_days == 7
    parsed = read({**ENTRY, "share_half_life_days": 300}, site=site)
    assert (parsed.targets[0].share_half_life_days, len(parsed.quarantined)) == (7, 1)


def test_the_site_overrides_the_pipe_and_the_pipe_overrides_the_defaults():
    site = settings(
        'fizzle_seconds = 2\nuser_data_option_b = "section"\nmemory_per_processor = "4 GiB"\n'
        '[targets.vo-a]\nfizzle_seconds = 1\nuser_data_option_c = "target"\n'
        "[defaults]\nfizzle_seconds = 4\nheartbeat_seconds = 4\ngain = 4\n"
        '[user_data_options]\na = "site"\nb = "site"\nc = "site"\nd = "site"\n'
    )
    options = {f"user_data_option_{name}": "pipe" for name in "abc"}
    target = one(site, fizzle_seconds=3, heartbeat_seconds=3, memory_per_processor="1 GiB", **options)
    assert (target.fizzle_seconds, target.heartbeat_seconds, target.gain) == (1, 3, 4)
    assert target.memory_bytes_per_processor == 4 * GIB
    assert target.user_data_options == {"a": "pipe", "b": "section", "c": "target", "d": "site"}
    places = {
        option: str(target.places[option]) for option in ("fizzle_seconds", "heartbeat_seconds", "gain")
    }
    assert places == {"fizzle_seconds": "vacnet.toml:8", "heartbeat_seconds": URL, "gain": "vacnet.toml:13"}


def test_the_site_sets_the_share_of_one_target_outright():
    assert one(settings("[targets.vo-a]\ntarget_share = 0.5")).target_share == 0.5


def test_a_pipes_minimum_does_not_raise_the_sites_maximum():
    problems = refusal(settings("[targets.vo-a]\nmax_processors = 4"), min_processors=8)
    check(problems, "target.max-below-min", "vo-a.max_processors")
    assert one(settings("[defaults]\nmax_processors = 4"), min_processors=8).max_processors == 8


def test_entries_of_one_fqan_are_a_group_unless_the_site_says_otherwise():
    assert one().group == ""
    assert one(accounting_fqan="/vo").group == "/vo"
    assert one(settings('accounting_fqan = "/site"'), accounting_fqan="/vo").group == "/site"
    assert one(settings('machinegroup = "ours"'), accounting_fqan="/vo").group == "ours"
    assert one(settings('[targets.vo-a]\naccounting_fqan = "/a"'), accounting_fqan="/vo").group == "/a"
    parsed = read({**ENTRY, "group": "atlas"})
    assert parsed.targets[0].group == ""
    assert [problem.code for problem in parsed.quarantined] == ["key.site-only"]


DISKS = [(0, 50, 50, False), (20, 10, 10, False), (20, 50, 20, True), (20, 0, 20, True), (20, None, 20, True)]


@pytest.mark.parametrize(("host", "asked", "given", "is_hosts"), DISKS)
def test_a_pipe_gets_no_more_disk_than_the_host_gives(host, asked, given, is_hosts):
    target = one(settings(f"[factory]\ndisk_gb_per_processor = {host}"), disk_gb_per_processor=asked)
    assert target.disk_gb_per_processor == given
    assert ("disk_gb_per_processor" in target.host_gives) == is_hosts


ONLY_THE_SITES = [
    "group",
    "machinegroup",
    "max_machines_running",
    "max_processors_running",
    "max_machines_per_factory",
    "files_directory",
    "claim_wait_seconds",
    "machines_dir_days",
    "process_user",
    "vacuum_pipe_url",
    "allow_machine_models",
    "gpus",
    "allow_new_privileges",
    "network",
]


@pytest.mark.parametrize("key", ONLY_THE_SITES)
def test_what_only_the_site_may_say_changes_nothing_in_a_pipe(key):
    parsed = read({**ENTRY, key: "/etc"})
    assert parsed.targets[0].digest() == one().digest()
    assert parsed.targets[0].files_directory == one().files_directory
    assert [problem.key for problem in parsed.quarantined] == [f"vo-a.{key}"]


def test_an_unknown_key_is_reported_and_the_entry_is_used():
    parsed = read({**ENTRY, "fizle_seconds": 3})
    assert parsed.targets[0].fizzle_seconds == 600
    check(parsed.quarantined, "key.unknown", "vo-a.fizle_seconds")


HOSTILE = [
    ("machine_model", "qemu"),
    ("target_share", -1),
    ("target_share", "nan"),
    ("target_share", 1e300),
    ("container_command", "/bin/sh -c id"),
    ("container_command", "/user_data;id"),
    ("container_command", "$(id)"),
    ("container_command", "a\nb"),
    ("tmp_binds", "/"),
    ("tmp_binds", ["/a", "/etc/cron.d"]),
    ("tmp_binds", "/a/../etc"),
    ("tmp_binds", "//etc"),
    ("tmp_binds", "/var"),
    ("tmp_binds", "/var/spool/joboutputs"),
    ("tmp_binds", "/user_data"),
    ("tmp_binds", "/proc/self"),
    ("tmp_binds", "/a:/b"),
    ("tmp_binds", "relative"),
    ("tmp_binds", [f"/t{number}" for number in range(17)]),
    ("tmp_binds", {"/a": 1}),
    ("root_image", "docker://a;cmd #"),
    ("root_image", "docker://--privileged"),
    ("root_image", "docker://a/../b"),
    ("root_image", "docker://a b"),
    ("root_image", "/etc/passwd"),
    ("root_image", "/cvmfs/../etc/passwd"),
    ("root_image", "/cvmfs/.."),
    ("root_image", "file:///etc/passwd"),
    ("root_image", "http://u:p@host/x"),
    ("root_image", "http://host/../x"),
    ("root_image", "http://host/$(id)"),
    ("root_image", "../image"),
    ("root_image", "-v/etc"),
    ("user_data", "/etc/shadow"),
    ("user_data", ".."),
    ("user_data", "a/b"),
    ("user_data", "file:///etc/shadow"),
    ("user_data", "http://host/a b"),
    ("user_data", "http://host/" + "x" * 3000),
    ("user_data_file_key", "../../etc/shadow"),
    ("user_data_file_key", "/etc/shadow"),
    ("cvmfs_repositories", "a/b"),
    ("cvmfs_repositories", "a..b"),
    ("suffix", "a/b"),
    ("suffix", "x" * 61),
]


WRONG = [
    ("min_processors", 0),
    ("max_processors", 10**9),
    ("max_processors", 1.5),
    ("max_processors", True),
    ("max_wallclock_seconds", "9" * 400),
    ("user_data_proxy", 1),
    ("user_data_option_a", "\u202e"),
    ("heartbeat_file", ".."),
    ("heartbeat_file", "a/b"),
    ("heartbeat_file", "a\x00"),
    ("root_device", "vda'/>"),
    ("accounting_fqan", "/a b"),
    ("exit_codes", {"0": 1000}),
    ("exit_codes", {"256": 200}),
    ("gain", 1000),
    ("user_data_option_a", "x" * (1 << 17)),
    ("user_data_option_a-b", "x"),
    ("proof", "luck"),
]


@pytest.mark.parametrize(("key", "value"), WRONG, ids=[f"{key}={value!r:.30}" for key, value in WRONG])
def test_an_invalid_value_that_is_not_vital_is_ignored(key, value):
    parsed = read({**ENTRY, key: value})
    assert [target.digest() for target in parsed.targets] == [one().digest()]
    (problem,) = parsed.quarantined
    assert (problem.place.file, problem.key, problem.remedy) == (URL, f"vo-a.{key}", VALUE_IGNORED)
    assert str(problem).isprintable()


MEANT = [
    ("max_wallclock_seconds", 86400.0, "max_wallclock_seconds", 86400),
    ("max_wallclock_seconds", "86400.0", "max_wallclock_seconds", 86400),
    ("max_processors", "\u00a08\u200b", "max_processors", 8),
    ("Max_Processors ", 8, "max_processors", 8),
    ("max_processors", "", "max_processors", 1),
    ("heartbeat_file", "", "heartbeat_file", ""),
    ("heartbeat_file", None, "heartbeat_file", ""),
    ("min_wallclock_seconds", 0, "min_wallclock_seconds", 60),
    ("backoff_seconds", "0", "backoff_seconds", 1),
    ("fizzle_seconds", 0, "fizzle_seconds", 1),
    ("max_wallclock_seconds", 30, "max_wallclock_seconds", 60),
    ("machine_model", "Docker", "machine_model", Model.DOCKER),
    ("root_image", " docker://a/b\u00a0", "root_image", "docker://a/b"),
    (
        "cvmfs_repositories",
        "atlas.cern.ch\u00a0grid.cern.ch",
        "cvmfs_repositories",
        ("atlas.cern.ch", "grid.cern.ch"),
    ),
    ("image_sha256", "AB" * 32, "image_sha256", "ab" * 32),
    ("exit_codes", {"0": "200"}, "exit_codes", {0: 200}),
    ("suffix", "Prod", "name", "vo-prod"),
    ("suffix", " 8 ", "name", "vo-8"),
    ("suffix", 8, "name", "vo-8"),
    ("user_data", "https://vo.example.org/v1#top", "user_data", "https://vo.example.org/v1"),
    ("user_data_option_debug", True, "user_data_options", {"debug": "True"}),
    ("user_data_option_life", 86400.0, "user_data_options", {"life": "86400.0"}),
    ("user_data_option_empty", "", "user_data_options", {"empty": ""}),
    ("user_data_option_blank", " a ", "user_data_options", {"blank": " a "}),
    ("user_data_option_Jobs", 4, "user_data_options", {"jobs": "4"}),
    ("user_data_option_pem", "a\r\nb\n", "user_data_options", {"pem": "a\nb\n"}),
    ("user_data_option_name", "a\u00a0b", "user_data_options", {"name": "a\u00a0b"}),
    ("user_data_options", {"A": True, "b": None}, "user_data_options", {"a": "True"}),
]


@pytest.mark.parametrize(
    ("key", "value", "field", "meant"), MEANT, ids=[f"{key}={value!r:.30}" for key, value, *_ in MEANT]
)
def test_a_value_is_taken_as_it_is_meant(key, value, field, meant):
    parsed = read({**ENTRY, key: value})
    assert [str(problem) for problem in parsed.quarantined] == []
    assert getattr(parsed.targets[0], field) == meant


def test_a_bad_option_of_user_data_leaves_the_others():
    parsed = read({**ENTRY, "user_data_options": {"good": "x", "bad": "\x1b"}})
    assert parsed.targets[0].user_data_options == {"good": "x"}


@pytest.mark.parametrize(("key", "value"), HOSTILE, ids=[f"{key}={value!r:.30}" for key, value in HOSTILE])
def test_a_bad_value_leaves_out_its_own_entry_with_the_reason(key, value):
    parsed = read({**ENTRY, key: value}, {**ENTRY, "suffix": "good"})
    assert [target.name for target in parsed.targets] == ["vo-good"]
    (problem,) = parsed.quarantined
    assert problem.key.endswith(key)
    assert problem.code in {"value.invalid", "suffix.invalid", "suffix.too-long"}
    assert str(problem).isprintable()
    assert len(str(problem)) < 600


def test_the_reason_of_an_unknown_model_names_those_that_are_known():
    check(refusal(machine_model="qemu"), "value.invalid", "vo-a.machine_model")


GOOD = [
    ("root_image", "docker://debian"),
    ("root_image", "docker://gitlab-registry.cern.ch:5000/a_b/c.d-e:v1.2_3"),
    ("root_image", "docker://a/b@sha256:" + "0" * 64),
    ("root_image", "/cvmfs/unpacked.cern.ch/registry/library/centos:7"),
    ("root_image", "image.sif"),
    ("root_image", "https://[2001:db8::1]:8443/a/b.img?v=1&w=2"),
    ("user_data", "user_data_v2"),
    ("container_command", "/opt/run.sh"),
    ("heartbeat_file", "vm-heartbeat"),
    ("user_data_option_cvmfs_proxy", "http://a:3128;http://b:3128|DIRECT"),
    ("user_data_option_n", 5),
    ("exit_codes", {"0": 200, "3": 300}),
    ("accounting_fqan", "/vo.example.org/Role=production/Capability=NULL"),
]


@pytest.mark.parametrize(("key", "value"), GOOD, ids=[f"{key}={value!r:.40}" for key, value in GOOD])
def test_what_real_pipes_say_is_taken(key, value):
    parsed = read({**ENTRY, key: value})
    assert [str(problem) for problem in parsed.quarantined] == []
    assert len(parsed.targets) == 1


OF_VAC = {
    "accounting_fqan": ("/vo/Role=pilot", "/vo/Role=pilot"),
    "backoff_seconds": ("600", 600),
    "container_command": ("/init", "/init"),
    "cvmfs_repositories": ("atlas.cern.ch grid.cern.ch", ("atlas.cern.ch", "grid.cern.ch")),
    "disk_gb_per_processor": ("20", 20),
    "fizzle_seconds": ("700", 700),
    "heartbeat_file": ("heartbeat", "heartbeat"),
    "heartbeat_seconds": ("600", 600),
    "image_signing_dn": ("/CN=cernvm.cern.ch", "/CN=cernvm.cern.ch"),
    "legacy_proxy": ("True", True),
    "machine_model": ("vm-raw", Model.VM_RAW),
    "max_processors": ("8", 8),
    "max_wallclock_seconds": ("300000", 300_000),
    "min_processors": ("8", 8),
    "min_wallclock_seconds": ("260000", 260_000),
    "root_device": ("hda", "hda"),
    "root_image": ("https://vo.example.org/a.img", "https://vo.example.org/a.img"),
    "scratch_device": ("hdb", "hdb"),
    "target_share": ("2", 8.0),
    "tmp_binds": ("/scratch /data", ("/scratch", "/data")),
    "user_data": ("user_data_v2", "user_data_v2"),
    "user_data_proxy": ("false", False),
}
"""Every key that a pipe could have in Vac, as text, and what it means; the share is that of the section."""


def test_every_key_that_vac_took_from_a_pipe_has_its_meaning():
    given = {key: text for key, (text, _) in OF_VAC.items()}
    more = {"user_data_option_queue": "q", "user_data_file_key": "hostkey.pem"}
    target = one(**given, **more)
    assert {key: getattr(target, key) for key in OF_VAC} == {key: value for key, (_, value) in OF_VAC.items()}
    assert (target.user_data_options, target.user_data_files) == ({"queue": "q"}, {"key": "hostkey.pem"})
    assert target.group == "/vo/Role=pilot"


def test_exit_codes_are_numbers_in_the_end():
    assert one(exit_codes={"0": 200, "13": 300}).exit_codes == {0: 200, 13: 300}


ALLOWED = 'allow_machine_models = ["process", "docker"]\n'
USER = '[runtimes.process]\nprocess_user = "vacwork"\n'


def test_processes_need_to_be_named_by_the_site():
    entry = {key: ENTRY[key] for key in ENTRY if key != "root_image"} | {"machine_model": "process"}
    parsed = read(entry)
    assert parsed.targets == ()
    check(parsed.quarantined, "pipe.model-not-allowed", "vo-a.machine_model")
    assert read(entry, site=settings(ALLOWED)).targets[0].machine_model is Model.PROCESS


def test_processes_also_need_a_user_if_the_factory_is_root():
    entry = {key: ENTRY[key] for key in ENTRY if key != "root_image"} | {"machine_model": "process"}
    parsed = read(entry, site=settings(ALLOWED, runs_as_root=True))
    assert parsed.quarantined[0].code == "target.runs-as-root"
    assert not parsed.quarantined[0].fatal
    assert read(entry, site=settings(ALLOWED + USER, runs_as_root=True)).targets != ()


def test_an_entry_with_a_heartbeat_is_left_out_without_a_network():
    site = settings('network = "none"')
    vm = {"machine_model": "vm", "root_image": "https://images.example.org/disk"}
    assert one(site, **vm).seeded
    beating = read({**ENTRY, **vm, "heartbeat_file": "beat"}, site=site)
    assert beating.quarantined[0].code == "target.heartbeat-needs-network"
    assert beating.left_out == ("vo-a",)


def test_images_are_taken_from_where_the_site_allows():
    site = settings('allow_images = ["registry.example.org/vo/*"]')
    assert one(site).root_image.endswith("worker:1")
    check(refusal(site, root_image="docker://elsewhere/worker"), "pipe.image-not-allowed", "vo-a.root_image")


NO_PIPES = [
    (b"<!DOCTYPE html><html>login</html>", "pipe.web-page"),
    (b"  \n<html>", "pipe.web-page"),
    (b"x" * (1 << 20) + b"x", "pipe.too-large"),
    (b"", "pipe.empty"),
    (b'{"machinetypes": [', "pipe.not-json"),
    (b"[" * 200_000, "pipe.not-json"),
    (b"\xff\xfe", "pipe.empty"),
    (b"[]", "pipe.no-machinetypes"),
    (b'{"machinetypes": {}}', "pipe.no-machinetypes"),
    (b"null", "pipe.no-machinetypes"),
    (b'{"machinetypes": [{"suffix": "\\ud800"}]}', "pipe.not-json"),
]


@pytest.mark.parametrize(("data", "code"), NO_PIPES, ids=[text for _, text in NO_PIPES])
def test_a_document_that_is_not_a_pipe_is_explained(data, code):
    held = settings()
    parsed = read_pipe(held.pipes[0], data, held)
    assert parsed.error.code == code
    assert URL in parsed.error.text
    if code != "pipe.not-json":  # the reason depends on the version of the parser
        wording.check_named(f"test_pipe: {code}", str(parsed.error))
    assert (parsed.targets, parsed.quarantined) == ((), ())


def test_how_long_a_pipe_may_be_kept_is_bounded():
    assert read(ENTRY).cache_seconds == 3600
    assert read(ENTRY, cache_seconds="60").cache_seconds == 60
    assert read(ENTRY, cache_seconds=0).cache_seconds == 5
    parsed = read(ENTRY, cache_seconds="soon")
    assert (parsed.cache_seconds, len(parsed.targets)) == (3600, 1)
    check(parsed.quarantined, "value.invalid", "cache_seconds")


def test_entries_without_a_suffix_of_their_own_are_left_out():
    parsed = read(ENTRY, {**ENTRY, "gain": 2}, {"target_share": 1}, "text", None)
    assert [target.gain for target in parsed.targets] == [1]
    assert [problem.key for problem in parsed.quarantined] == [
        f"machinetypes[{n}].suffix" for n in range(1, 5)
    ]
    wording.check(parsed.quarantined)


def test_a_suffix_in_capitals_is_the_same():
    check(read(ENTRY, {**ENTRY, "suffix": "A"}).quarantined, "suffix.duplicate", "machinetypes[1].suffix")


def test_no_more_entries_are_read_than_any_site_could_want():
    parsed = read(*({**ENTRY, "suffix": f"s{number}"} for number in range(ENTRIES_MAX + 1)))
    assert len(parsed.targets) == ENTRIES_MAX
    check(parsed.quarantined, "pipe.too-many-entries", "machinetypes")


def test_a_section_for_a_suffix_that_the_pipe_lacks_is_reported():
    parsed = read(ENTRY, site=settings("[targets.vo-typo]\ngain = 2"))
    check(parsed.quarantined, "suffix.not-in-pipe", "targets.vo-typo")


JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=5,
)


@pytest.mark.medium
@given(st.sampled_from([*ENTRY, "tmp_binds", "exit_codes", "user_data_option_x", "gain", "proof"]), JSON)
def test_any_value_of_an_option_gives_a_target_or_a_reason(key, value):
    parsed = read({**ENTRY, key: value})
    assert len(parsed.targets) + len(parsed.quarantined) >= 1
    assert all(str(problem).isprintable() for problem in parsed.quarantined)


@given(st.binary(max_size=200))
def test_any_bytes_can_be_read(data):
    held = settings()
    assert read_pipe(held.pipes[0], data, held).targets == ()


def test_only_the_first_of_thousands_of_mistakes_are_kept():
    entry = {"suffix": "a", **{f"unknown{number}": 1 for number in range(5000)}, "tmp_binds": 7}
    left_out, *others = read(entry).quarantined
    assert left_out.key.endswith(".tmp_binds")
    assert len(others) < 100
