"""What `vacnet config check` finds that the settings need and this host does not have."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests import wording
from tests.guest.sector import disk
from tests.support import past
from tests.support.canned_factory import answering
from tests.unit.fetch.certificates import write_site
from tools.space.space import free_ports
from vacnet.config.show import NEEDS_RESTART
from vacnet.exits import Exit

PROCESS = '[runtimes.process]\nprocess_user = "nobody"\n'
OF_THIS_HOST = {"sandbox.missing", "process-user.engine-socket"}
"""These depend on where the tests run; `test_isolation_checks.py` covers them."""


@pytest.fixture
def check(vacnet, tmp_path):
    """Return a function that checks settings with some lines added, and returns the problems."""
    directory = tmp_path / "etc"
    vacnet("config", "init", "--config", directory, "--space", "test.example")
    (directory / "conf.d/listen.toml").write_text(f'[space]\nlisten = "127.0.0.1:{free_ports(1)[0]}"\n')

    def run(lines, exit_code=Exit.OK):
        (directory / "conf.d/more.toml").write_text(lines)
        done = vacnet("config", "check", "--config", directory, "--json")
        assert exit_code in {None, done.returncode}
        return [one for one in json.loads(done.stdout)["problems"] if one["code"] not in OF_THIS_HOST]

    return run


@pytest.fixture
def script(tmp_path):
    (tmp_path / "run.sh").write_text("#!/bin/sh\n")
    return tmp_path / "run.sh"


def where(problems):
    return [(one["place"]["line"], one["key"], one["code"]) for one in problems]


def about(option, problems):
    return [one for one in problems if one["key"].endswith(option)]


def process(user_data):
    return f'{PROCESS}[targets.hello]\nmachine_model = "process"\nuser_data = "{user_data}"\n'


def test_a_host_that_has_everything(check, script):
    assert check(process(script)) == []


@pytest.mark.engine("bwrap")
@pytest.mark.parametrize("key", ["state_directory", "targets.hello.mounts"])
def test_a_folder_that_the_sandbox_cannot_get_past_is_reported(check, script, key):
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:  # a sandbox has its own /tmp
        below = Path(name, "below")
        below.mkdir()
        Path(name).chmod(0o311)
        user = {"user": "nobody", "group": 65534} if os.geteuid() == 0 else {}
        trial = ["bwrap", "--ro-bind", "/", "/", "--tmpfs", below, "true"]
        fails = subprocess.run(trial, check=False, capture_output=True, **user).returncode != 0
        state, mounts = f'state_directory = "{below}"\n', f'mounts = ["{below}"]\n'
        problems = check(process(script) + mounts if "mounts" in key else state + process(script))
        Path(name).chmod(0o700)
    assert [(one["key"], one["code"]) for one in problems] == [(key, "sandbox.cannot-list")] * fails


@pytest.mark.parametrize(
    ("pins", "processors", "warns"), [(True, 2, True), (True, 1, False), (False, 2, False)]
)
def test_pinning_under_a_narrow_affinity_is_reported(check, script, pins, processors, warns):
    own = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(own)})
    try:
        lines = f"[factory]\nprocessors = {processors}\npin_processors = {json.dumps(pins)}\n"
        problems = check(lines + process(script))
    finally:
        os.sched_setaffinity(0, own)
    assert [one["code"] for one in problems] == ["pinning.few-cpus"] * (warns and os.cpu_count() > 1)


def test_a_ca_file_that_is_missing_or_has_no_certificate_is_reported(check, tmp_path):
    (tmp_path / "empty").touch()
    for name in ("missing", "empty"):
        problems = check(f'[fetch]\nca_file = "{tmp_path / name}"\n')
        assert [(one["key"], one["code"]) for one in problems] == [("fetch.ca_file", "tls.bad-ca-file")]


def test_a_missing_user_is_reported_once(check, script):
    apptainer = '[targets.sif]\nmachine_model = "apptainer"\nroot_image = "docker://debian:12"\n'
    problems = check(process(script).replace("nobody", "no-such-user") + apptainer, None)
    (problem,) = (one for one in problems if "no-such-user" in one["message"])
    assert where([problem]) == [(2, "runtimes.process.process_user", "process-user.unknown")]


@pytest.mark.parametrize(("content", "code"), [(None, "file.unreadable"), ("echo\n", "user-data.no-program")])
def test_user_data_that_cannot_run(check, tmp_path, content, code):
    if content is not None:
        (tmp_path / "run.sh").write_text(content)
    assert where(check(process(tmp_path / "run.sh"))) == [(5, "targets.hello.user_data", code)]


def test_a_cloud_config_without_its_first_line(check, tmp_path):
    (tmp_path / "worker").write_text("runcmd:\n- work\n")
    problems = check(vm("https://example.org/x", f'user_data = "{tmp_path}/worker"'))
    assert where(about("user_data", problems)) == [(6, "targets.grid.user_data", "user-data.ignored")]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_script_saved_on_windows_is_fine(check, script, encoding):
    script.write_bytes("#!/bin/sh\r\necho\r\n".encode(encoding))
    assert check(process(script)) == []


def test_a_first_line_that_is_filled_in_later_is_fine(check, script):
    script.write_text("##user_data_option_line##\n")
    assert check(process(script)) == []


@pytest.mark.parametrize(
    ("share", "is_forgotten"),
    [("", True), ("target_share = 0\n", False), ("[defaults]\ntarget_share = 1\n", False)],
)
def test_a_target_with_counted_jobs_and_no_share_gets_a_warning(check, share, is_forgotten):
    target = (
        '[targets.shop]\nmachine_model = "process"\ncommand = "/bin/true"\nwork_command = "/bin/echo 1"\n'
    )
    problems = check(PROCESS + target + share)
    assert [one["code"] for one in problems] == ["target.no-share"] * is_forgotten
    wording.check([one["message"] for one in problems])


def test_a_minimum_without_a_share_gets_a_warning(check):
    problems = check(f'{PROCESS}[targets.shop]\ncommand = "/bin/true"\nmin_machines_running = 1\n')
    assert [one["code"] for one in problems] == ["target.no-share"]


def test_a_target_that_is_too_large_for_this_host(check):
    room = '[factory]\nprocessors = 4\nmemory = ""\nmemory_per_processor = "1 GiB"\n'
    target = '[targets.{}]\nmachine_model = "process"\nuser_data = "https://example.org/x"\n{}\n'
    large = target.format("cores", "min_processors = 8") + target.format("gpu", "gpus = 1")
    problems = check(PROCESS + room + large + target.format("fits", 'memory_per_processor = "4 GiB"'))
    assert where(problems) == [
        (7, "targets.cores", "target.too-large"),
        (11, "targets.gpu", "target.too-large"),
    ]
    wording.check([one["message"] for one in problems])


def test_a_target_that_lacks_a_gpu_is_told_of_those_that_the_host_does_not_offer(
    check, tmp_path, monkeypatch
):
    monkeypatch.setattr("vacnet.drivers.gpus.ROOT", tmp_path)
    (tmp_path / "dev").mkdir()
    for number in range(2):
        (tmp_path / f"dev/nvidia{number}").touch()
    problems = check(f'{PROCESS}[targets.train]\ntarget_share = 1\ncommand = "/bin/true"\ngpus = 1\n')
    (message,) = (one["message"] for one in problems if one["code"] == "target.too-large")
    assert "has 2 GPUs" in message
    wording.check(message)


@pytest.mark.parametrize(
    ("key", "value", "is_bad"),
    [
        ("name", "wn_01.example.org", False),
        ("name", "wn01..example.org", True),
        ("name", "a" * 62, True),
        ("machine_name_pattern", "{host}.{number}.", True),
    ],
)
def test_a_name_that_gives_no_valid_machine_name(check, key, value, is_bad):
    problems = check(f'[factory]\n{key} = "{value}"\n')
    assert where(problems) == [(2, f"factory.{key}", "machine.bad-name")] * is_bad


def test_mounts_that_cannot_work(check, script, tmp_path):
    target = process(script).replace("[targets", 'sandbox = "none"\n[targets')
    assert check(f'{target}mounts = ["{tmp_path}"]\n') == []
    problems = check(f'{target}mounts = ["{tmp_path}:/srv/data"]\n')
    assert where(problems) == [(7, "targets.hello.mounts", "mounts.needs-sandbox")]
    problems = check(f'{target}mounts = ["{tmp_path}", "{tmp_path}/queeu"]\n')
    assert where(problems) == [(7, "targets.hello.mounts", "mounts.not-directory")]
    twice = f'mounts = ["{tmp_path}:/data", "{tmp_path}/etc:/data:ro"]'
    problems = about("mounts", check(vm("https://example.org/x", twice)))
    assert where(problems) == [(6, "targets.grid.mounts", "mounts.duplicate")]
    wording.check(problems[0]["message"])


def test_accounting_without_a_benchmark(check, tmp_path):
    assert [one["key"] for one in check(f'[accounting]\nspool = "{tmp_path}/spool"\n')] == [
        "accounting.spool"
    ]


def test_an_advertised_name_that_other_hosts_cannot_use(check):
    assert where(check('[space]\nadvertise = "localhost"\n')) == [
        (2, "space.advertise", "advertise.loopback")
    ]
    (problem,) = check('[space]\nadvertise = "vac01.invalid"\n')
    assert (problem["key"], "vac01.invalid" in problem["message"]) == ("space.advertise", True)
    assert check('[space]\nadvertise = "192.0.2.7"\n') == []


def test_a_proxy_that_cannot_be_made(check, script, tmp_path):
    lines = f'{process(script)}user_data_proxy = true\nfiles_directory = "{tmp_path}/files"\n'
    (problem,) = about("targets.hello.user_data_proxy", check(lines))
    assert (problem["place"]["line"], f"{tmp_path}/x509cert.pem" in problem["message"]) == (6, True)
    write_site(tmp_path)
    assert not about("user_data_proxy", check(lines))


@pytest.mark.parametrize(
    ("pipe", "key", "code"),
    [
        (None, "pipes.vo", "file.unreadable"),
        ("<html>", "pipes.vo", "pipe.web-page"),
        ('{"machinetypes": [{"suffix": "a b"}]}', "machinetypes[0].suffix", "suffix.invalid"),
    ],
)
def test_a_pipe_in_a_local_file_is_read(check, tmp_path, pipe, key, code):
    file = tmp_path / "vo.pipe"
    if pipe is not None:
        file.write_text(pipe)
    (problem,) = check(f'[pipes.vo]\nvacuum_pipe_url = "{file}"\n')
    assert (problem["key"], problem["code"]) == (key, code)
    assert str(file) in problem["place"]["file"] + problem["message"]


def test_a_host_without_apptainer(check, monkeypatch):
    monkeypatch.setattr(shutil, "which", lambda _: None)
    image = 'root_image = "https://example.org/x.sif"\nuser_data = "https://example.org/x"\n'
    problems = check(f'[targets.cern]\nmachine_model = "apptainer"\n{image}{PROCESS}')
    assert where(problems) == [(2, "targets.cern.machine_model", "apptainer.not-installed")]


def test_a_missing_libvirt_is_reported_once_for_all_targets(check, tmp_path):
    target = '[targets.{}]\nmachine_model = "vm"\nroot_image = "https://example.org/x.qcow2"\n'
    uri = f'[runtimes.libvirt]\nuri = "qemu+unix:///system?socket={tmp_path}/none"\n'
    (problem,) = check(uri + target.format("one") + target.format("two"))
    assert (problem["key"], bool(problem["remedy"])) == ("runtimes.libvirt.uri", True)


def test_a_missing_docker_is_reported_once_for_all_targets(check, tmp_path):
    target = '[targets.{}]\nroot_image = "docker://debian:12"\ncontainer_command = "/bin/true"\n'
    socket = f'[runtimes.docker]\nsocket = "unix://{tmp_path}/none.sock"\n'
    (problem,) = check(socket + target.format("one") + target.format("two"))
    assert (problem["key"], f"{tmp_path}/none.sock" in problem["message"]) == ("runtimes.docker.socket", True)


def test_the_host_is_checked_even_if_the_settings_have_errors(check, script):
    script.write_text("echo hello\n")
    problems = check(process(script) + "max_processors = 0\n", Exit.BAD_SETTINGS)
    found = [(one["key"], one["fatal"]) for one in problems]
    assert found == [("targets.hello.max_processors", True), ("targets.hello.user_data", False)]


# --- images of virtual machines ---------------------------------------------------------------------

NO_LIBVIRT = '[runtimes.libvirt]\nuri = "qemu+unix:///system?socket=/none"\n'
"""This host's own libvirt is not asked."""


def vm(image, more=""):
    return f'{NO_LIBVIRT}[targets.grid]\nmachine_model = "vm"\nroot_image = "{image}"\n{more}\n'


def image_codes(problems):
    return [one["code"] for one in about("root_image", problems)]


def test_a_local_image_that_cannot_be_used(check, tmp_path):
    assert image_codes(check(vm("/nowhere/disk"))) == ["image.unreadable"]
    (tmp_path / "disk.gz").write_bytes(b"\x1f\x8b packed")
    problems = about("root_image", check(vm(tmp_path / "disk.gz")))
    assert where(problems) == [(5, "targets.grid.root_image", "image.compressed")]


def test_a_target_without_an_image_is_reported_once(check):
    assert len(image_codes(check(f'{NO_LIBVIRT}[targets.grid]\nmachine_model = "vm"\n', None))) == 1


@pytest.mark.parametrize("image", ["docker://debian:12", "oras://registry.example.org/disk:1"])
def test_a_container_image_for_a_virtual_machine_is_reported_once(check, image):
    (problem,) = about("root_image", check(vm(image), None))
    assert image in problem["message"]


@pytest.mark.skipif(os.geteuid() != 0, reason="QEMU runs as another user only if the factory is root")
def test_an_image_that_qemus_user_cannot_read(check):
    with tempfile.TemporaryDirectory() as closed:  # not tmp_path, whose parents are closed too
        image = Path(closed) / "disk"
        image.write_bytes(disk("x", None))
        for mode, command in ((0o600, f"chmod o+r {image}"), (0o644, f"chmod o+x {closed}")):
            image.chmod(mode)
            (problem,) = about("root_image", check(vm(image)))
            assert command in problem["message"]
        Path(closed).chmod(0o711)
        assert image_codes(check(vm(image))) == []


def test_a_signature_that_cannot_be_checked_here(check, monkeypatch):
    lines = vm("https://images.example.org/disk.iso", 'image_signing_dn = "/CN=somebody"')
    assert not about("image_signing_dn", check(lines))
    monkeypatch.setitem(sys.modules, "cryptography", None)
    (problem,) = about("targets.grid.image_signing_dn", check(lines))
    assert "cryptography" in problem["message"]


def test_an_image_that_could_be_replaced_in_transit(check):
    address = "http://images.example.org/disk.iso"
    (problem,) = about("root_image", check(vm(address)))
    assert problem["code"] == "image.insecure"
    wording.check(problem["message"])
    assert image_codes(check(vm(address, f'image_sha256 = "{"0" * 64}"'))) == []
    assert image_codes(check(vm("https://images.example.org/disk.iso"))) == []


def test_a_missing_file_for_all_virtual_machines(check):
    problems = check('[metadata]\nvendor_data_file = "/nowhere/site.yaml"\n')
    assert where(problems) == [(2, "metadata.vendor_data_file", "file.unreadable")]


def test_edits_that_need_a_restart_of_the_running_factory(check, vacnet, tmp_path, short_path):
    lines = '[runtimes.docker]\npull_policy = "always"\nsocket = "unix:///run/podman.sock"\n'
    assert check(lines) == [], "nothing runs"
    rows = json.loads(vacnet("config", "show", "--config", tmp_path / "etc", "--json").stdout)["values"]
    running = {row["key"]: row["value"] for row in rows if row["key"] in NEEDS_RESTART}
    running["runtimes.docker.socket"] = '"unix:///var/run/docker.sock"'
    health = {"/v1/health": past.health(held=running)}
    with answering(short_path / "control.sock", health) as socket:
        done = vacnet("config", "check", "--config", tmp_path / "etc", socket=socket)
        as_json = vacnet("config", "check", "--config", tmp_path / "etc", "--json", socket=socket)
        health["/v1/health"] = past.health(held={**running, "state_directory": '"/of/another"'})
        assert vacnet("config", "check", "--config", tmp_path / "etc", socket=socket).stderr == ""
    assert done.returncode == 0
    assert json.loads(as_json.stdout)["restart"] == ["runtimes.docker.socket"]
    wording.check(done.stderr)


# --- secrets that every user can read ---------------------------------------------------------------

PRIVATE_KEY = "-----BEGIN PRIVATE KEY-----\nMIIE\n-----END PRIVATE KEY-----\n"
TARGET = '[runtimes.process]\nprocess_user = "nobody"\n[targets.a]\nmachine_model = "process"\n'


@pytest.fixture
def site(vacnet, open_path):
    """Return a directory with the settings of a factory."""
    vacnet("config", "init", "--config", open_path, "--space", "test.example")
    (open_path / "files/job").write_text("#!/bin/sh\n")
    return open_path


SECRETS = (
    ("space.key", ""),
    ("files/x509key.pem", ""),
    ("files/token", 'token_file = "{site}/files/token"'),
    ("files/proxy", 'user_data_file_x509_proxy = "{site}/files/proxy"'),
    ("files/word", 'user_data_file_password = "{site}/files/word"'),
    ("conf.d/a.toml", 'user_data_option_password = "x"'),
    ("registry.json", '[runtimes.docker]\nauth_file = "{site}/registry.json"'),
    ("pipe.pem", '[pipes.p]\nvacuum_pipe_url = "https://x.example"\nuser_data_proxy_key = "{site}/pipe.pem"'),
)


def open_secrets(vacnet, site):
    problems = json.loads(vacnet("config", "check", "--config", site, "--json").stdout)["problems"]
    return [one["remedy"] for one in problems if one["code"].startswith("secret.")]


@pytest.mark.medium
@pytest.mark.parametrize(("name", "line"), SECRETS)
def test_a_secret_is_reported_while_every_user_can_read_it(vacnet, site, name, line):
    user_data = f'user_data = "{site}/files/job"\n'
    (site / "conf.d/a.toml").write_text(TARGET + user_data + line.format(site=site))
    secret = site / name
    if not secret.exists():
        secret.write_text(PRIVATE_KEY)
    secret.chmod(0o644)
    assert {f"`chmod 600 {secret}`" in remedy for remedy in open_secrets(vacnet, site)} == {True}
    secret.chmod(0o640)
    assert open_secrets(vacnet, site) == []


def test_a_secret_in_a_closed_directory_is_not_open(vacnet, site):
    (site / "space.key").chmod(0o644)
    site.chmod(0o750)
    assert open_secrets(vacnet, site) == []


@pytest.mark.parametrize(
    ("opened", "mode"), [("etc/vacnet.toml", 0o646), ("etc", 0o757), ("etc/conf.d", 0o1777)]
)
def test_settings_that_others_can_change_are_warned_of_once(check, tmp_path, opened, mode):
    assert check("# nothing\n") == []
    (tmp_path / opened).chmod(mode)
    (found,) = [one for one in check("# nothing\n") if one["code"] == "settings.open"]
    wording.check([found["text"], found["remedy"]])


def test_the_check_leaves_nothing_in_an_empty_state_directory(check, tmp_path):
    (tmp_path / "state").mkdir()
    check(f'state_directory = "{tmp_path}/state"\n')
    assert list((tmp_path / "state").iterdir()) == []


def test_a_settings_file_that_is_a_link_to_dev_null_is_not_warned_of(check, tmp_path):
    (tmp_path / "etc/conf.d/off.toml").symlink_to("/dev/null")
    assert "settings.open" not in {one["code"] for one in check("# nothing\n")}


@pytest.mark.medium
@pytest.mark.parametrize("option", ["work_command", "token_command"])
@pytest.mark.parametrize("opened", ["bin/ask", "bin"])
def test_a_program_that_every_user_can_change_is_reported_and_not_run(
    check, script, tmp_path, option, opened
):
    program = tmp_path / "bin/ask"
    program.parent.mkdir()
    program.write_text(f"#!/bin/sh\ntouch {tmp_path}/ran\necho 3\n")
    program.chmod(0o755)
    lines = f'{TARGET}user_data = "{script}"\n{option} = "{program} hunter2"\n'
    (tmp_path / opened).chmod(0o757)
    found = [one for one in check(lines) if one["key"] == f"targets.a.{option}"]
    assert ([one["code"] for one in found], (tmp_path / "ran").exists()) == (["program.open"], False)
    wording.check([found[0]["text"], found[0]["remedy"]])
    (tmp_path / opened).chmod(0o755)
    assert [one for one in check(lines) if one["key"] == f"targets.a.{option}"] == []
    assert (tmp_path / "ran").exists()


@pytest.mark.parametrize(
    ("program", "code"), [("/no/such", "queue.cannot-run"), ("/bin/echo", "queue.no-number")]
)
def test_a_work_command_that_gives_no_answer_is_reported_without_its_arguments(check, script, program, code):
    problems = check(f'{TARGET}user_data = "{script}"\nwork_command = "{program} hunter2"\n')
    assert (6, "targets.a.work_command", code) in where(problems)
    assert "hunter2" not in json.dumps(problems)


@pytest.mark.medium
@pytest.mark.parametrize("option", ["prolog_command", "epilog_command", "health_command"])
def test_the_sites_commands_are_looked_at_but_never_run(check, script, tmp_path, option):
    program, key = tmp_path / "program", f"targets.a.{option}"
    lines = f'{TARGET}user_data = "{script}"\n{option} = "{program} hunter2"\n'
    assert (6, key, "command.cannot-run") in where(check(lines))
    program.write_text(f"#!/bin/sh\ntouch {tmp_path}/ran\n")
    program.chmod(0o757)
    assert key in {one["key"] for one in check(lines)}
    program.chmod(0o755)
    assert key not in {one["key"] for one in check(lines)}
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize(
    ("content", "arguments", "code"),
    [
        (b"#!/no-such-shell\n", "", "command.cannot-run"),
        (b"echo token\n", "", "command.cannot-run"),
        (b"#!/bin/sh\r\n", "", "program.from-windows"),
        (b"#!/bin/sh\n", " && /bin/false", "command.no-shell"),
    ],
    ids=["interpreter", "no first line", "crlf", "operator"],
)
def test_a_mistake_in_a_sites_command_is_reported_at_its_setting(check, tmp_path, content, arguments, code):
    program = tmp_path / "program"
    program.write_bytes(content)
    program.chmod(0o755)
    problems = check(f'[factory]\nhealth_command = "{program}{arguments}"\n')
    (found,) = (one for one in problems if one["key"] == "factory.health_command")
    assert found["code"] == code
    wording.check([found["text"], found["remedy"]])


def test_a_line_that_is_given_to_a_shell_may_have_operators(check):
    problems = check("[factory]\nhealth_command = \"/bin/sh -c 'true && true'\"\n")
    assert "factory.health_command" not in {one["key"] for one in problems}


@pytest.mark.parametrize(
    "line",
    [
        'image_properties = { visibility = "public" }',
        'server_metadata = { machinetype = "x" }',
        "image_properties = { os_version = 22.10 }",
        'server_metadata = { landb.owner = "x" }',
    ],
)
def test_a_property_that_would_not_reach_the_cloud_as_written_is_refused(check, line):
    (found,) = check(f"[runtimes.openstack]\n{line}\n", Exit.BAD_SETTINGS)
    assert found["key"] == f"runtimes.openstack.{line.split()[0]}"
    wording.check(found["text"])


def test_a_missing_health_command_of_the_host_is_reported(check):
    found = where(check('[factory]\nhealth_command = "/no/such"\n'))
    assert (2, "factory.health_command", "command.cannot-run") in found


def test_the_user_of_a_target_is_checked_in_place_of_that_of_the_host(check, script):
    lines = (
        TARGET.replace("nobody", "unused-user") + f'user_data = "{script}"\nprocess_user = "no-such-user"\n'
    )
    found = [one for one in where(check(lines)) if one[2].startswith("process-user.")]
    assert found == [(6, "targets.a.process_user", "process-user.unknown")]


@pytest.mark.medium
@pytest.mark.parametrize(("count", "ignored"), [(256, []), (257, ["targets.t256"])])
def test_targets_beyond_the_limit_of_gossip_get_a_warning_and_no_error(check, count, ignored):
    targets = "".join(f"[targets.t{number}]\n" for number in range(count))
    problems = check(f'{PROCESS}[defaults]\ncommand = "/bin/true"\n{targets}')
    assert [one["key"] for one in problems if one["code"] == "targets.too-many"] == ignored
