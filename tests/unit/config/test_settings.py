"""Reading settings from files: what is accepted, what is refused, and the messages."""

import re
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests import wording
from tests.builders import HOST
from vacnet.config.digest import content_digest
from vacnet.config.engines import Model
from vacnet.config.file_problems import Place
from vacnet.config.peers_file import read_peers
from vacnet.config.reader import CORRECT_VALUE
from vacnet.config.sections import GIB, PullPolicy
from vacnet.config.settings import read_settings
from vacnet.config.show import (
    NEEDS_RESTART,
    effective,
    example_peers,
    example_settings,
    restart_values,
    until_restart,
    waiting_for_restart,
)
from vacnet.config.toml import SourceFile, read_toml
from vacnet.config.values import HIDDEN

ROOT = replace(HOST, runs_as_root=True)
SPACE = '[space]\nname = "vac01"\n'
OWN = 'root_image = "docker://debian:12"\nuser_data = "run.sh"\n'


def read(*texts, host=HOST):
    return read_settings([SourceFile(f"{n}.toml", text.encode()) for n, text in enumerate(texts)], host)


def good(*texts, host=HOST):
    parsed = read(*texts, host=host)
    assert parsed.settings is not None, [str(problem) for problem in parsed.problems]
    return parsed.settings


def messages(*texts, host=HOST):
    parsed = read(*texts, host=host)
    assert parsed.settings is None
    return "\n".join(str(problem) for problem in parsed.problems)


def codes(*texts, host=HOST):
    return [problem.code for problem in read(*texts, host=host).problems]


def problem_of(code, *texts, host=HOST):
    parsed = read(*texts, host=host)
    assert parsed.settings is None
    (problem,) = (problem for problem in parsed.problems if problem.code == code)
    return problem


def refused(code, *texts, host=HOST):
    """Return the one problem with this code, and check its wording."""
    problem = problem_of(code, *texts, host=host)
    wording.check(problem)
    return problem


def target(text, head=SPACE, host=HOST):
    return good(f"{head}[targets.own]\n{OWN}{text}", host=host).targets[0]


def test_a_name_of_a_space_is_all_that_a_factory_needs():
    settings = good(SPACE)
    assert settings.space.listen == ("0.0.0.0:8885",)
    assert settings.space.key_file == "/etc/vacnet/space.key"
    assert settings.space.peers_file == "/etc/vacnet/peers.toml"
    assert settings.control.socket == "/run/vacnet/control.sock"
    assert settings.state_directory == "/var/lib/vacnet"
    assert (settings.factory.name, settings.factory.processors) == ("f1.example.org", 4)


def test_a_missing_space_name_says_what_to_add_and_where():
    refused("space.no-name", "")


def test_later_files_add_to_tables_and_replace_values_with_their_places():
    settings = good(SPACE + "[factory]\nprocessors = 2\nsite = 'A'\n", "[factory]\nprocessors = 8\n")
    assert (settings.factory.processors, settings.factory.site) == (8, "A")
    assert settings.places["factory.processors"] == Place("1.toml", 2)
    assert settings.places["factory.site"] == Place("0.toml", 5)


def test_a_missing_key_is_reported_at_the_value_that_replaced_its_table():
    assert problem_of("space.no-name", SPACE, "space = 3\n").place == Place("1.toml", 1)


def test_the_override_file_is_known_by_its_name():
    files = [SourceFile("vacnet.toml", SPACE.encode())]
    over = SourceFile("/run/vacnet/override.toml", b"[factory]\ndraining = true\n")
    before, after = read_settings(files, HOST).settings, read_settings([*files, over], HOST).settings
    assert before is not None
    assert after is not None
    assert (before.override_active, after.override_active, after.factory.draining) == (False, True, True)


def test_all_problems_are_reported_at_once_by_file_and_line():
    parsed = read('[factory]\nprocesors = 1\ndraining = "yes"\n', "x = [\n", "[spce]\nname = 'x'\n")
    places = [str(problem.place) for problem in parsed.problems]
    assert places == ["0.toml:2", "0.toml:3", "1.toml:2", "2.toml:1"]


REFUSED = [
    ("[factory]\nprocesors = 1", "key.unknown"),
    ("[factory]\ntotal_processors = 1", "key.unknown"),
    ("[factory]\nstate_directory = '/srv/a'", "key.misplaced"),
    ("[factory]\nlisten = '[::]:1'", "key.misplaced"),
    ("[factory]\nfizzle_seconds = 3", "key.misplaced"),
    ("[machinetype.x]\na = 1", "key.unknown"),
    ("[factory]\nprocessors = '8'", "value.has-quotes"),
    ("[factory]\nprocessors = true", "value.invalid"),
    ("[factory]\nprocessors = 0", "value.invalid"),
    ("[factory]\noverload_per_processor = inf", "value.invalid"),
    ("[factory]\nmemory_per_processor = 2048", "value.invalid"),
    ("[factory]\nmemory_per_processor = '2 GiBi'", "value.invalid"),
    ("[factory]\nshutdown_time = 2030-01-01T00:00:00", "value.invalid"),
    ("[factory]\nbenchmark = { SPEC = 1.0 }", "value.invalid"),
    ("[factory]\nmachine_name_pattern = '{number:0999999999d}'", "value.invalid"),
    ("[factory]\nmachine_name_pattern = '{host.__class__}{number}'", "value.invalid"),
    ("[factory]\nmachine_name_pattern = 'same'", "value.invalid"),
    ("[runtimes.process]\nprocess_user = 'root'", "value.invalid"),
    ("[runtimes.dcoker]\na = 1", "key.unknown"),
    ("[runtimes.docker]\nsocket = 'tcp://10.0.0.1:2375'", "value.invalid"),
    ("[runtimes.docker]\npull_policy = 'newest'", "value.invalid"),
    ("[runtimes.docker]\nlog_max = 10", "value.invalid"),
    ("[control]\nsocket = '/" + "x" * 107 + "'", "value.invalid"),
    ("[control]\nsocket = '/run/'", "value.invalid"),
    ("[fetch]\nca_file = '/etc/../x'", "value.invalid"),
    ("[defaults]\nroot_image = 'a b'", "value.invalid"),
    ("factory = 3", "section.not-a-table"),
    ("pipes = 3", "section.not-a-table"),
    ("[[pipes.vo]]\nx = 3", "section.is-a-list"),
    ("[pipes]\nx = 3", "key.misplaced"),
    ("[targets.Own]\n", "name.invalid"),
    ("[pipes.vo]\ntarget_share = 1", "pipe.no-url"),
    ("[pipes.vo]\nvacuum_pipe_url = 'ftp://x'", "value.invalid"),
    ("[pipes.vo]\nvacuum_pipe_url = '/x'\ntarget_share = -1", "value.invalid"),
    ("[pipes.vo]\nvacuum_pipe_url = '/x'\nallow_machine_models = ['qemu']", "value.invalid"),
    ("[pipes.a]\nvacuum_pipe_url = '/x'\n[pipes.a-b]\nvacuum_pipe_url = '/y'", "pipe.prefix-overlaps"),
]


@pytest.mark.parametrize(("text", "code"), REFUSED, ids=[text for text, _ in REFUSED])
def test_a_mistake_is_refused_with_its_line_its_value_and_what_was_expected(text, code):
    refused(code, SPACE + text if text.startswith("[") else f"{text}\n{SPACE}")


@pytest.mark.parametrize(
    "line",
    [
        "name = vac.example.org",
        "name = vac.example.org  # of the site",
        "listen = 10.0.0.5:8885",
        'listen = ["10.0.0.5", 10.0.0.6]',
        "memory_per_processor = 2 GiB",
        "user_data = https://vo.example.org/x?a=b",
        "benchmark = { HS06 = ten }",
        "user_data_option_password = hunter2",
    ],
)
def test_missing_quotes_are_suggested(line):
    (problem,) = read(f"{SPACE}[factory]\n{line}\n").problems
    assert (problem.code, problem.place.line) == ("toml.needs-quotes", 4)
    assert line.rsplit(maxsplit=1)[-1] not in str(problem)
    wording.check_named("test_settings: a value without quotes", str(problem))


@pytest.mark.parametrize(
    "line", ["name = ", 'name = "vac', 'name "vac"', "[a b]", 'name = "a" "b"', "x = a" + " " * 5000]
)
def test_quotes_are_not_suggested_if_they_would_not_help(line):
    (code,) = codes(f"[factory]\n{line}\n{SPACE}")
    assert code.startswith("toml.")
    assert code != "toml.needs-quotes"


@pytest.mark.parametrize(
    ("text", "line", "code"),
    [
        ("draining = True", 4, "toml.boolean"),
        ("name = 'vac\nprocessors = 1", 4, "toml.unclosed-string"),
        ('name = """vac\nprocessors = 1', 4, "toml.unclosed-string"),
        ('x = ["a"\n"b"]', 5, "toml.unclosed-list"),
        ('x = [\n"a",', 6, "toml.unclosed-list"),
    ],
)
def test_unclosed_strings_and_lists_are_reported_with_their_line(text, line, code):
    assert refused(code, f"{SPACE}[factory]\n{text}\n").place.line == line


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("overload_per_processor = .5", "toml.number"),
        ("processors = 1_000_ # many", "toml.number"),
        ("shutdown_time = 2026-13-01", "toml.date"),
        ("site = \u201cA\u201d", "toml.curly-quotes"),
        (r'site = "A\B"', "toml.backslash"),
        ('site = "A" B', "toml.extra-text"),
    ],
)
def test_common_toml_mistakes_are_explained(line, code):
    assert refused(code, f"{SPACE}[factory]\n{line}\n").place.line == 4


def test_a_repeated_date_is_reported_as_a_duplicate():
    line = "shutdown_time = 2026-12-24T18:00:00Z\n"
    assert codes(f"{SPACE}[factory]\n{line}{line}") == ["toml.duplicate-key"]


def test_a_misplaced_key_suggests_longer_keys_of_this_section():
    refused("key.misplaced", f"{SPACE}[targets.own]\n{OWN}processors = 4\n")


def test_a_misplaced_key_suggests_all_sections_that_have_it():
    refused("key.misplaced", f'{SPACE}user_data_option_x = "1"\n')


def test_the_example_of_an_address_for_queries_has_their_port():
    assert "0.0.0.0:995" in refused("value.invalid", f'{SPACE}[vacquery]\nlisten = "localhost"\n').text


def test_a_long_list_of_names_is_left_out():
    assert "root_image" not in str(refused("key.unknown", f"{SPACE}[defaults]\nqqq = 1"))


def test_an_invalid_pipe_causes_no_errors_in_its_targets():
    text = f"{SPACE}[pipes.vo]\nvacuum_pipe_url = 'ftp://x'\n[targets.vo-a]\ntarget_share = 1\n"
    assert [problem.key for problem in read(text).problems] == ["pipes.vo.vacuum_pipe_url"]


def test_duplicate_sections_and_keys_are_explained():
    refused("toml.duplicate-section", f"{SPACE}[space]\nlisten = '0.0.0.0:1'\n")
    refused("toml.duplicate-key", f"{SPACE}name = 'b'\n")


@pytest.mark.parametrize(
    ("line", "sign"), [('name =\u00a0"vac"', "U+00A0"), ('\u200bname = "vac"', "U+200B")]
)
def test_an_invisible_character_is_named(line, sign):
    assert sign in refused("toml.invisible-character", f"{SPACE}[factory]\n{line}\n").text


def test_a_vac_configuration_is_recognised():
    vac = "[settings]\nvac_space = vac01.example.org\nfactories = wn01 wn02\n[vacuum_pipe atlas]\n"
    assert read("[machinetype hello]\nuser_data = x\n").problems == (refused("toml.vac-file", vac),)
    wording.check(read_toml(SourceFile("/etc/vacnet/conf.d/vac.toml", vac.encode())))


def test_a_password_in_an_address_is_not_repeated():
    shown = messages(SPACE + "[pipes.vo]\nvacuum_pipe_url = 'https://me:hunter2@vo.example.org/p'\n")
    assert "hunter2" not in shown
    assert "https://***@vo.example.org/p" in shown


@pytest.mark.parametrize("secret", ["eyJhbGciOi.eyJzdWIiOi.c2ln", "0aF1" * 16])
@pytest.mark.parametrize("before", ["", "member ", "\tmember\t", "\n"])
def test_a_secret_in_place_of_its_file_is_not_repeated(secret, before):
    shown = messages(SPACE.replace("[space]", f"[space]\nkey_file = '''{before}{secret}'''"))
    assert "space.key_file" in shown
    assert secret not in shown


def test_the_value_of_a_user_data_option_is_not_repeated():
    text = f'{SPACE}[targets.own]\n{OWN}user_data_option_password = "hunter2\\u0000"\n'
    assert "hunter2" not in str(refused("value.invalid", text))


@pytest.mark.parametrize(
    "line",
    ['user_data_file_Foo = "/srv/x"', 'user_data_option_Foo = "x"', 'user_data_files = { Foo = "/srv/x" }'],
)
def test_an_invalid_name_of_an_entry_is_reported(line):
    assert "Foo" in refused("name.invalid", f"{SPACE}[targets.own]\n{OWN}{line}\n").text


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ('processors = "8"', "value.has-quotes"),
        ('draining = "true"', "value.has-quotes"),
        ("site = 3", "value.needs-quotes"),
        ('processors = "0"', "value.invalid"),
        ("name = -1", "value.invalid"),
    ],
)
def test_quotes_are_mentioned_if_only_they_are_wrong(line, code):
    refused(code, f"{SPACE}[factory]\n{line}\n")


def test_the_invalid_item_of_a_list_is_named():
    refused("value.invalid", f"{SPACE}[targets.own]\n{OWN}cvmfs_repositories = ['atlas.cern.ch', 'A']\n")


def test_the_invalid_entry_of_a_table_is_named():
    refused("value.invalid", f"{SPACE}[targets.own]\n{OWN}exit_codes = {{ '0' = 200, '3' = 30 }}\n")


def test_a_problem_of_a_later_file_leaves_no_settings_at_all():
    assert read(SPACE, "[fetch]\nproxi = 1\n").settings is None


def test_invalid_utf_8_is_reported_with_its_line():
    (problem,) = read_settings([SourceFile("a", b"[space]\nname = '\xff'\n")], HOST).problems
    assert (problem.code, problem.place.line) == ("file.not_utf8", 2)
    wording.check(problem)


def test_a_file_too_large_is_refused_unread():
    refused("file.too-large", "#" * (1 << 20) + "\n")


def test_a_byte_order_mark_and_windows_line_ends_are_no_mistake():
    assert (
        good("\ufeff" + SPACE.replace("\n", "\r\n") + "[factory]\r\nprocessors = 3\r\n").factory.processors
        == 3
    )


def test_sizes_times_and_benchmarks_are_converted():
    factory = good(
        SPACE
        + '[factory]\nmemory_per_processor = "1.5 GiB"\ndisk_free_min = "500 MB"\n'
        + "shutdown_time = 2030-01-01T01:00:00+01:00\nbenchmark = { HS06 = 10 }\n"
    ).factory
    assert factory.memory_bytes_per_processor == 3 * GIB // 2
    assert factory.disk_free_bytes_min == 500_000_000
    assert factory.shutdown_time == 1893456000
    assert (factory.benchmark_name, factory.benchmark_per_processor) == ("HS06", 10.0)


def test_docker_settings_are_read():
    docker = good(
        SPACE
        + '[runtimes.docker]\nsocket = "unix:///run/podman/podman.sock"\npull_policy = "never"\n'
        + 'auth_file = "/etc/vacnet/auth.json"\nlog_max = "20 MiB"\npids_limit_per_processor = 100\n'
    ).docker
    assert docker.socket == "unix:///run/podman/podman.sock"
    assert (docker.pull_policy, docker.auth_file) == (PullPolicy.NEVER, "/etc/vacnet/auth.json")
    assert (docker.log_bytes_max, docker.pids_limit_per_processor) == (20 << 20, 100)
    assert good(SPACE).docker.socket == "unix:///var/run/docker.sock"


def test_a_factory_of_any_name_that_the_protocol_takes_can_be_excluded():
    settings = good('[space]\nname = "s"\nexclude = ["old host/2", "haus-ä"]\n')
    assert settings.space.exclude == ("old host/2", "haus-ä")


def test_addresses_to_listen_on_get_the_default_port_and_keep_ipv6():
    settings = good('[space]\nname = "s"\nlisten = ["0.0.0.0:9000", "2001:db8::1", "[::]:9000"]\n')
    assert settings.space.listen == ("0.0.0.0:9000", "[2001:db8::1]:8885", "[::]:9000")


def test_vacs_flat_spelling_and_the_table_are_the_same_option():
    flat = target('user_data_option_a = "1"\nuser_data_file_b = "x.pem"\n')
    table = target('user_data_options = { a = "1" }\nuser_data_files = { b = "x.pem" }\n')
    assert flat.digest() == table.digest()
    assert flat.user_data_options == {"a": "1"}
    assert flat.places["user_data_options.a"] == Place("0.toml", 6)


def test_a_targets_user_data_options_override_the_sites():
    own = target('user_data_option_a = "own"\n', SPACE + '[user_data_options]\na = "site"\nb = "site"\n')
    assert own.user_data_options == {"a": "own", "b": "site"}


def test_a_file_of_a_name_replaces_an_option_of_that_name_from_below():
    own = target('user_data_file_a = "a.pem"\n', SPACE + '[user_data_options]\na = "site"\n')
    assert (dict(own.user_data_options), dict(own.user_data_files)) == ({}, {"a": "a.pem"})


def test_defaults_override_only_built_in_values():
    own = target("fizzle_seconds = 7\n", SPACE + "[defaults]\nfizzle_seconds = 5\nbackoff_seconds = 30\n")
    assert (own.fizzle_seconds, own.backoff_seconds, own.backoff_max_seconds) == (7, 30, 240)


def test_a_minimum_alone_raises_the_maximum():
    own = target("min_processors = 8\nmin_wallclock_seconds = 100000\n")
    assert (own.max_processors, own.max_wallclock_seconds) == (8, 100000)
    below = target("min_processors = 8\n", SPACE + "[defaults]\nmax_processors = 4\n")
    assert below.max_processors == 8


def test_the_minimum_wallclock_defaults_to_the_maximum():
    assert target("max_wallclock_seconds = 3600\n").min_wallclock_seconds == 3600


def test_the_group_is_the_fqan_unless_named():
    assert target('accounting_fqan = "/atlas"\n').group == "/atlas"
    assert target('accounting_fqan = "/atlas"\nmachinegroup = "g"\n').group == "g"


ALONE = "machine_model = 'vm'\nnetwork = 'none'\n"
CONTRADICTIONS = [
    ("min_processors = 4\nmax_processors = 2", "target.max-below-min"),
    ("min_wallclock_seconds = 90\nmax_wallclock_seconds = 60", "target.min-above-max"),
    ("backoff_seconds = 9\nbackoff_max_seconds = 5", "target.max-below-min"),
    ("machine_model = 'vm'", "target.container-image"),
    ("machine_model = 'process'", "target.container-image"),
    ("machine_model = 'vm'\nmounts = ['/srv/a-directory-with-a-long-name/queue']", "target.mount-too-long"),
    ("proof = 'heartbeat'", "target.no-heartbeat-file"),
    ("spare_machines = 2\nproof = 'job_started'", "target.spares-need-queue"),
    ("spare_machines = 2\nwork_command = '/bin/count'", "target.spares-need-proof"),
    ("find_work_seconds = 60", "target.find-work-needs-proof"),
    ("proof = 'job_started'\nfind_work_seconds = 86400", "target.find-work-too-late"),
    ("proof = 'heartbeat'\nheartbeat_file = 'beat'\nfind_work_seconds = 600", "target.find-work-too-late"),
    ("machine_model = 'cernvm4'\nmetadata = 'seed'", "target.seed-unsupported"),
    ("machine_model = 'cernvm3'\nnetwork = 'none'", "target.model-needs-network"),
    ("network = 'none'", "target.model-needs-network"),
    (ALONE + "heartbeat_file = 'beat'", "target.heartbeat-needs-network"),
    (ALONE + "proof = 'job_started'", "target.proof-needs-network"),
]


@pytest.mark.parametrize(("text", "code"), CONTRADICTIONS, ids=[text for text, _ in CONTRADICTIONS])
def test_options_that_contradict_each_other_are_refused(text, code):
    refused(code, f"{SPACE}[targets.own]\n{OWN}{text}\n")


def test_only_cloud_images_get_a_seed_disk():
    disk = "[targets.own]\nmachine_model = 'vm'\nroot_image = 'https://images.example.org/disk'\n"
    assert not good(SPACE + disk).targets[0].seeded
    assert good(SPACE + disk + "metadata = 'seed'\nheartbeat_file = 'beat'\n").targets[0].seeded
    assert good(SPACE + disk + "network = 'none'\n").targets[0].seeded, "without a network there is no HTTP"
    assert target("metadata = 'seed'\n").machine_model is Model.DOCKER, "as a root_device: it is of machines"


def test_a_target_without_image_or_anything_to_run_is_refused():
    refused("target.no-image", SPACE + "[targets.own]\n")
    refused("target.no-user-data", SPACE + "[targets.own]\nmachine_model = 'process'\n")


def test_processes_never_run_as_root():
    text = f"{SPACE}[targets.own]\nmachine_model = 'process'\nuser_data = 'run.sh'\n"
    refused("target.runs-as-root", text, host=ROOT)
    user = "[runtimes.process]\nprocess_user = 'vacwork'\n"
    assert good(text + user, host=ROOT).targets[0].machine_model is Model.PROCESS
    assert good(text).targets[0].machine_model is Model.PROCESS


def test_sections_of_a_pipes_targets_are_kept_for_the_pipe():
    settings = good(
        SPACE
        + "[pipes.vo]\nvacuum_pipe_url = 'https://vo.example.org/p'\ngain = 2\n"
        + f"[targets.vo-a]\nfizzle_seconds = 5\n[targets.vogue]\n{OWN}"
    )
    assert [own.name for own in settings.targets] == ["vogue"]
    assert settings.target_overrides == {"vo-a": {"fizzle_seconds": 5}}
    assert settings.pipes[0].options == {"gain": 2}
    assert Model.PROCESS not in settings.pipes[0].allow_machine_models


def test_paths_of_the_site_may_have_blanks():
    assert good('state_directory = "/srv/my state/é"\n' + SPACE).state_directory == "/srv/my state/é"


def test_digests_tell_definitions_apart_and_nothing_else():
    own = target("gain = 2\n")
    same = target("gain = 2\ntarget_share = 7\nfiles_directory = '/srv/files'\n", "\n\n" + SPACE)
    assert own.digest() == same.digest() != target("gain = 3\n").digest()
    assert len(own.digest()) == 8
    assert good(SPACE).digest() != good(SPACE + f"[targets.own]\n{OWN}").digest()
    assert good(SPACE).digest() == good(SPACE + "[factory]\nprocessors = 9\n").digest()


@pytest.mark.parametrize("option", ["memory_per_processor = '4 GiB'\n", "disk_gb_per_processor = 20\n"])
def test_a_digest_has_the_targets_resources_but_not_the_hosts(option):
    rich = f"{SPACE}[factory]\n{option}"
    assert target("").digest() == target("", rich).digest() != target(option).digest()
    assert target(option).digest() == target(option, rich).digest()
    assert target("").host_gives == {"memory_bytes_per_processor", "disk_gb_per_processor"}
    assert good(SPACE + f"[targets.own]\n{OWN}").digest() == good(rich + f"[targets.own]\n{OWN}").digest()


def test_digests_stay_the_same_between_releases():
    settings = good(f"{SPACE}[targets.own]\n{OWN}gain = 2\n[pipes.vo]\nvacuum_pipe_url = '/p'\n")
    assert (settings.digest().hex(), settings.targets[0].digest().hex()) == (
        "00e7b445f0b55e7a",
        "163107137082a20f",
    )


def test_digests_do_not_see_the_order_of_a_table():
    one, other = ({"x": 1, "y": frozenset({"b", "a"})}, {"y": frozenset({"a", "b"}), "x": 1})
    assert content_digest(b"test", one) == content_digest(b"test", other) != content_digest(b"other", one)


def test_a_mistake_in_the_defaults_is_reported_once():
    text = SPACE + "[defaults]\nuser_data = 'a b'\n[targets.own]\nroot_image = 'debian'\n"
    assert [problem.key for problem in read(text).problems] == ["defaults.user_data"]


def test_the_example_is_in_force_as_written_and_with_every_line_uncommented():
    text = example_settings(HOST)
    assert good(text).factory.processors == 4
    bare = re.sub(r"^# (?=\[|[a-z_]+ = )", "", text, flags=re.MULTILINE)
    settings = good(bare)
    assert [own.name for own in settings.targets] == ["shop"]
    assert (settings.pipes[0].prefix, settings.factory.draining) == ("example", True)
    assert max(len(line) for line in text.splitlines()) <= 110


def test_the_example_of_peers_is_an_empty_list_whose_comments_are_peers():
    assert read_peers(SourceFile("p", example_peers().encode())) == ((), ())
    bare = re.sub(r'^    # (?=")', "    ", example_peers(), flags=re.MULTILINE)
    peers, problems = read_peers(SourceFile("p", bare.encode()))
    assert (len(peers), problems) == (3, ())


def test_effective_values_have_their_source():
    settings = good(
        SPACE
        + '[user_data_options]\nmy_secret = "hunter2"\n[factory]\nmemory_per_processor = "3 GiB"\n'
        + f"[targets.own]\n{OWN}min_processors = 2\nuser_data_option_a = '1'\n"
    )
    rows = {row.key: (row.value, row.place) for row in effective(settings, settings.targets)}
    assert rows["space.name"] == ('"vac01"', "0.toml:2")
    assert rows["factory.memory_per_processor"] == ('"3 GiB"', "0.toml:6")
    assert rows["fetch.timeout_seconds"] == ("30.0", "built-in")
    assert rows["targets.own.max_processors"] == ("2", "follows from min_processors")
    assert rows["targets.own.user_data_options.a"] == ('"1"', "0.toml:11")
    assert rows["targets.own.user_data_options.my_secret"] == (HIDDEN, "0.toml:4")
    assert rows["user_data_options.my_secret"] == (HIDDEN, "0.toml:4")


def test_what_may_be_a_token_in_a_command_or_address_is_not_shown():
    settings = good(
        f'{SPACE}[defaults]\ntoken_command = "/bin/oidc --secret hunter2"\n[targets.own]\n{OWN}'
        '[pipes.vo]\nvacuum_pipe_url = "https://vo.example/a?v=1&sig=hunter2"\ntoken_command = "/bin/plain"\n'
    )
    rows = {row.key: row.value for row in effective(settings, settings.targets)}
    assert rows["targets.own.token_command"] == f'"/bin/oidc {HIDDEN}"'
    assert rows["pipes.vo.token_command"] == '"/bin/plain"'
    assert rows["pipes.vo.vacuum_pipe_url"] == '"https://vo.example/a?v=***&sig=***"'


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        ("-----BEGIN PRIVATE KEY-----\\nMIIE\\n-----END PRIVATE KEY-----", HIDDEN),
        ("a token:\\neyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhIn0.sig", HIDDEN),
        ("http://user:hunter2@squid:3128", '"http://***@squid:3128"'),
        ("hello", '"hello"'),
    ],
)
def test_a_secret_is_not_shown_whatever_its_name(value, shown):
    settings = good(f'{SPACE}[user_data_options]\nx509 = "{value}"\n')
    rows = {row.key: row.value for row in effective(settings, ())}
    assert rows["user_data_options.x509"] == shown


@given(st.text("[]{}=.\"'#\\\n \tabcspacenametargets019-_:Tu+e", max_size=60))
def test_any_text_gives_settings_or_problems_and_never_both(text):
    parsed = read(SPACE, text)
    assert (parsed.settings is None) == bool(parsed.problems)
    assert all(problem.message and problem.place.file for problem in parsed.problems)


SECTION_NAMES = [
    "space",
    "factory",
    "runtimes",
    "fetch",
    "control",
    "metrics",
    "metadata",
    "vacquery",
    "downtime",
    "defaults",
    "targets",
    "pipes",
    "state_directory",
]
KEYS = [
    "name",
    "own",
    "listen",
    "processors",
    "process",
    "user_data_options",
    "user_data_option_x",
    "exit_codes",
    "0",
]
VALUES = st.recursive(
    st.sampled_from(["1", "-1", "nan", '""', '"a"', '"\\u0000"', "true", "1979-05-27", "9" * 40, "[]", "{}"]),
    lambda inner: (
        st.builds("[{}, {}]".format, inner, inner)
        | st.builds("{{ {} = {} }}".format, st.sampled_from(KEYS), inner)
    ),
    max_leaves=4,
)


@given(st.sampled_from(SECTION_NAMES), st.sampled_from(KEYS), VALUES)
def test_any_value_under_any_key_gives_settings_or_problems(name, key, value):
    for text in (f"{name} = {value}\n", f"{name}.{key} = {value}\n", f"{name}.{key}.{key} = {value}\n"):
        parsed = read(text, SPACE)
        assert (parsed.settings is None) == bool(parsed.problems)
        assert all(str(problem).isprintable() for problem in parsed.problems)


def test_invalid_values_and_contradictions_are_reported_together():
    found = codes(f'{SPACE}[targets.own]\nmax_processors = "two"\nnonsense = 1\nproof = "heartbeat"\n')
    assert found == ["target.no-image", "value.invalid", "key.unknown", "target.no-heartbeat-file"]


def test_consequences_of_an_invalid_value_are_not_reported():
    invalid = "root_image = 3\nuser_data = 4\n"
    assert codes(f"{SPACE}[targets.own]\n{invalid}") == ["value.needs-quotes"] * 2
    assert codes(f"{SPACE}[defaults]\n{invalid}[targets.own]\n") == ["value.needs-quotes"] * 2
    own = '[targets.own]\nmachine_model = "process"\nuser_data = "x"\n'
    assert codes(f'{SPACE}[runtimes.process]\nprocess_user = "root"\n{own}', host=ROOT) == ["value.invalid"]


def test_a_bad_value_is_a_mistake_also_where_a_later_file_overrides_it():
    bad = '[runtimes.process]\nprocess_user = "root"\n'
    (problem,) = read(SPACE, bad, '[runtimes.process]\nprocess_user = "nobody"\n').problems
    assert (problem.place, problem.key) == (Place("1.toml", 2), "runtimes.process.process_user")


def test_an_invalid_value_in_one_of_several_files_is_reported_once():
    assert len(messages(SPACE, "[factory]\nprocessors = 0\nnone = 1\n[targets.A_B]\n").splitlines()) == 3


def test_removing_a_required_setting_is_not_suggested():
    assert refused("value.invalid", '[space]\nname = "a b"\n').remedy == CORRECT_VALUE


HELD_EDITS = {
    "state_directory": '"/x"',
    "space.name": '"other"',
    "space.listen": '"127.0.0.1:9"',
    "factory.name": '"other"',
    "control.socket": '"/x"',
    "control.group": '"other"',
    "metrics.listen": '"off"',
    "metadata.listen": '"192.0.2.10:8995"',
    "metadata.url": '"https://example.org/"',
    "metadata.variables_over_tls": "false",
    "vacquery.listen": '"0.0.0.0:995"',
    "runtimes.docker.socket": '"unix:///x"',
    "runtimes.openstack.cloud": '"other"',
    "runtimes.openstack.clouds_file": '"/x"',
    "runtimes.libvirt.uri": '"qemu:///session"',
}


@pytest.mark.parametrize("key", NEEDS_RESTART)
def test_a_setting_that_needs_a_restart_keeps_its_value_until_then(key):
    lines = {"space.name": '"vac01"', "factory.gpus": "2", "runtimes.docker.pull_policy": '"always"'}
    lines[key] = HELD_EDITS[key]
    before, after = good(SPACE), good("\n".join(f"{name} = {value}" for name, value in lines.items()))
    assert waiting_for_restart(before, after) == (key,)
    taken = until_restart(before, after)
    assert restart_values(taken) == restart_values(before)
    assert (taken.factory.gpus, taken.docker.pull_policy) == (2, PullPolicy.ALWAYS)


def test_networks_are_kept_as_they_are_usually_written():
    allow = good(f'{SPACE}[vacquery]\nallow = ["192.0.2.7/24", "192.0.2.9", "2001:DB8::/64"]').vacquery.allow
    assert allow == ("192.0.2.0/24", "192.0.2.9/32", "2001:db8::/64")


@pytest.mark.parametrize(
    ("lines", "code"),
    [
        ('[vacquery]\nallow = ["everybody"]', "value.invalid"),
        ("[vacquery]\nallow = [3]", "value.invalid"),
        ('[downtime]\ngocdb_url = "https://a/?b"', "value.invalid"),
        ('[downtime]\ngocdb_url = "https://a/"', "downtime.no-site"),
    ],
)
def test_sections_for_other_systems_are_checked(lines, code):
    refused(code, SPACE + lines)


def test_the_site_of_the_factory_is_that_of_its_downtimes():
    assert (
        good(f'{SPACE}[factory]\nsite = "UKI"\n[downtime]\ngocdb_url = "https://a/"').downtime.site == "UKI"
    )


def test_a_target_has_its_token_from_a_file_or_a_command_and_the_closer_one_counts():
    command = "token_command = \"/usr/bin/oidc-token 'my account'\"\n"
    defaults = f"{SPACE}[defaults]\n{command}"
    assert target("", head=defaults).token_command.endswith("/oidc-token 'my account'")
    closer = target("token_file = '/run/token'", head=defaults)
    assert (closer.token_file, closer.token_command) == ("/run/token", "")
    assert not target("token_command = ''", head=defaults).needs_credentials


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("token_file = '/a'\ntoken_command = '/b'", "target.two-tokens"),
        ("token_command = 'oidc-token'", "value.invalid"),
        ('token_command = "/bin/x \'"', "value.invalid"),
        (f"{ALONE}token_file = '/a'", "target.token-needs-network"),
    ],
)
def test_a_token_that_could_not_be_given_is_refused(text, code):
    refused(code, f"{SPACE}[targets.own]\n{OWN.replace('docker://debian:12', '/d.img')}{text}")


@pytest.mark.parametrize(
    "text",
    [
        '[[targets]]\nuser_data_option_password = "hunter2"\n',
        f'[targets.own]\n{OWN}token_file = {{ password = ["hunter2"] }}\n',
    ],
)
def test_a_misplaced_table_is_reported_without_its_strings(text):
    shown = messages(SPACE + text)
    assert "…" in shown
    assert "hunter2" not in shown


@pytest.mark.medium
@pytest.mark.parametrize(
    "line", ["[targets.t{}]\n", '[pipes.p{}]\nvacuum_pipe_url = "/a"\n', "key{} = 1\n"], ids=str.split
)
def test_the_work_grows_linearly_with_the_lines(line):
    def work(count):
        calls = 0

        def seen(_frame, event, _argument):
            nonlocal calls
            calls += event == "call"

        sys.setprofile(seen)
        try:
            messages("".join(line.format(number) for number in range(count)))
        finally:
            sys.setprofile(None)
        return calls

    assert work(1000) < 3 * work(500)


@pytest.mark.parametrize("text", ["\N{WOMAN}\u200d\N{PERSONAL COMPUTER}", "\U0001fae9", "a\u200cb"])
def test_an_option_may_have_any_letter_or_emoji(text):
    assert good(f'{SPACE}[user_data_options]\na = "{text}"\n').user_data_options["a"] == text


def test_defaults_that_do_not_suit_the_host_are_reported():
    refused("factory.invalid-host-name", SPACE, host=replace(HOST, node_name="(none)"))
    refused("control.invalid-default-socket", SPACE, host=replace(HOST, runtime_directory="/" + "x" * 99))


def test_a_character_that_is_refused_is_named():
    text = f'{SPACE}[user_data_options]\na = """one\ntwo \\u202e"""\n'
    assert "U+202E" in refused("value.invalid", text).text


@pytest.mark.parametrize(("section", "port"), [("vacquery", 995), ("metadata", 8995), ("metrics", 8885)])
def test_an_address_to_listen_on_gets_the_usual_port_of_its_section(section, port):
    settings = good(f'{SPACE}[{section}]\nlisten = "192.0.2.10"\n')
    assert getattr(settings, section).listen == f"192.0.2.10:{port}"
