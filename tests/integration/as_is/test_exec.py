"""`vacnet exec` runs a command as a worker would run, on every engine, and leaves nothing behind."""

import os
import re
import shlex
import signal
import subprocess
import termios
import threading
from pathlib import Path

import pytest

from tests.engines import podman
from tests.integration.as_is.engines import ALL, APPTAINER, BWRAP, DOCKER, PLAIN, PODMAN, only_on, slow
from tests.integration.as_is.exec_host import PIPES, SECONDS, Host
from tests.integration.as_is.test_commands import image_with_dockerfile
from tests.integration.docker.tiny_registry import NAME, Registry
from tests.integration.factory.test_drain import vacnet
from tests.integration.pages.blocks import ROOT, blocks_of
from tests.integration.process.process_site import token, with_argument
from tests.leftovers import processes_that_mention
from tools.waiting import until
from vacnet.exits import Exit


@pytest.fixture(params=[PLAIN, slow(BWRAP), slow(APPTAINER), DOCKER, PODMAN])
def site(site):
    """Each test takes seconds, so CI runs most of them only as plain processes and in Docker."""
    return site


@pytest.fixture
def host(site):
    made = Host(site)
    with made.space:
        yield made
        assert made.leftovers() == []


LOOK = """
id -u; id -g; pwd; umask; ulimit -c; ulimit -f; env | sort
grep -E '^(Cap|NoNewPrivs|Seccomp)' /proc/self/status
for file in /proc/self/oom_score_adj $JOBFEATURES/max_rss_bytes $BEARER_TOKEN_FILE; do cat $file; echo; done
cut -d' ' -f5,6 /proc/self/mountinfo | grep -F -e $VACNET_MACHINE -e /mnt -e features -e credentials | sort
ls /root /home /mnt /tmp 2>&1; touch /mnt/new /new 2>&1
echo the end
"""


def _without_own_names(text):
    """Replace what differs between any two workers."""
    text = re.sub(r"(machines/|exec/)?(\d+_shop_\d+|exec-[0-9a-f]{8}|factory1-\d+)", "NAME", text)
    return re.sub(r"(VACNET_UUID|VACNET_MARK)=.*", r"\1", text).splitlines()


def _output_of_a_worker(host):
    def outputs():
        texts = (file.read_text() for file in host.factory.state.glob("machines/*/joboutputs/said"))
        return [text for text in texts if text.endswith("the end\n")]

    host.space.start()
    until(outputs, SECONDS, "a worker has looked around")
    return outputs()[0]


@only_on(*ALL)
def test_the_command_sees_what_a_worker_of_a_factory_sees(host, site):
    (site.root / "data").mkdir()
    (site.root / "data" / "given").touch()
    (site.root / "shop.env").write_text("SECRET='a $b'\nWHERE=/etc\n")
    (site.root / "token").write_text("bearer")
    is_podman = host.has_engine and "podman" in site.settings.socket
    can_mount = getattr(site, "sandbox", "") != "none"
    look = LOOK if can_mount else LOOK.replace(" /tmp ", " ")
    host.set_target(
        command=["sh", "-c", f"({look}) >$JOBOUTPUTS/said; sleep 999".replace("$", "$$")],
        environment=["SIZE=${VACNET_MEMORY_MB}"],
        environment_file=str(site.root / "shop.env"),
        working_directory="${WHERE}",
        mounts=[f"{site.root}/data:/mnt:ro"] if can_mount else [],
        token_file=str(site.root / "token"),
        disk_gb_per_processor=0 if is_podman else 1,  # it would also set limits that test hosts refuse
        min_machines_running=1,
    )
    done = host.sh(look)
    seen = _without_own_names(done.stdout.decode())
    assert {"SECRET=a $b", "SIZE=256", "/etc", "bearer"} <= set(seen), done.stderr
    assert seen == _without_own_names(_output_of_a_worker(host))


def test_it_sees_the_script_of_a_target_that_has_no_command(host, site):
    (site.root / "work").write_text("#!/bin/sh\necho ##user_data_machinetype##\n")
    host.set_target(command=None, user_data=str(site.root / "work"))
    assert host.sh("/user_data 2>/dev/null || $JOBOUTPUTS/../user_data").stdout == b"shop\n"


def test_pipes_carry_any_bytes_and_keep_errors_apart(host):
    given = bytes(range(256)) * 8192 + b"\x10\x11\xff\xfe\x04 the end"
    done = host.sh("cat; echo wrong >/dev/stderr; exit 7", given=given)
    assert (done.returncode, done.stdout == given) == (7, True)
    assert done.stderr.endswith(b"wrong\n")


@only_on(PLAIN)
def test_a_closed_stdin_is_empty(host):
    words = ["sh", "-c", '"$@" <&-', "sh", *host.words("--", "wc", "-c")]
    assert subprocess.run(words, capture_output=True, check=True, timeout=SECONDS).stdout == b"0\n"


def test_arguments_arrive_unchanged(host):
    words = ["--help", "${UNSET}", "$$", "a  b", "", "--", "--config", "`id`"]
    assert host.run("--", "printf", r"%s\n", *words).stdout.decode().splitlines() == words


def test_a_shell_has_a_terminal_with_its_size_and_job_control(host):
    seconds = token()
    with host.terminal() as shell:
        mode = termios.tcgetattr(shell.descriptor)
        shell.type("echo $TERM $((6*7))\n")
        shell.wait_for("vt220 42")
        shell.type("stty size </dev/tty\n")
        shell.wait_for("30 100")
        shell.resize(120, 40)
        shell.type('until [ "$(stty size)" = "40 120" ]; do sleep 0.05; done; echo $((7*7))th\n')
        shell.wait_for("49th")
        shell.type(f"sleep {seconds}\n")
        until(lambda: with_argument(seconds), SECONDS, "the job runs")
        shell.type("\x03")
        until(lambda: not with_argument(seconds), SECONDS, "the job has ended")
        shell.type("exit 5\n")
        assert shell.code() == 5
        assert termios.tcgetattr(shell.descriptor) == mode


def test_ctrl_c_in_a_terminal_is_left_to_the_command(host):
    script = "trap 'echo caught; read word; exit $word' INT; echo ready; while :; do sleep 0.1; done"
    with host.terminal("--", "sh", "-c", script) as command:
        command.wait_for("ready")
        command.type("\x03")
        command.wait_for("caught")
        command.type("9\n")
        assert command.code() == 9


def test_ctrl_c_ends_a_program_that_has_no_handler(host):
    seconds = token()
    with host.terminal("--", "sh", "-c", f"echo ready; exec sleep {seconds}") as command:
        command.wait_for("ready")
        command.type("\x03")
        assert command.code() == 130


def test_the_command_never_gets_the_terminal_of_the_caller(host):
    with host.terminal("--", "sh", "-c", "stat -L -c '%d:%i' /dev/stdin; echo done; read word") as command:
        command.wait_for("done")
        own = Path(f"/proc/{command.process.pid}/fd/0").stat()
        assert f"{own.st_dev}:{own.st_ino}" not in command.seen.split()
        command.type("\n")
        assert command.code() == 0


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_reaches_the_command(host, number):
    with host.running(f"trap 'exit 9' {number}; echo ready; while :; do sleep 0.1; done") as command:
        command.send_signal(number)
        assert command.wait(SECONDS) == 9


def test_a_command_that_ignores_a_signal_is_killed_after_the_grace_period(host):
    host.set_target(grace_seconds=1)
    seconds = token()
    with host.running(f"trap '' TERM; echo ready; sleep {seconds}") as command:
        (machine,) = host.machines()
        command.terminate()
        assert command.wait(SECONDS) == 137
    host.until_clean(machine, seconds)


def test_what_the_command_has_started_ends_with_it(host):
    seconds = token()
    with host.running(f"setsid sleep {seconds} & echo ready; read word") as command:
        (machine,) = host.machines()
        command.communicate(b"\n", SECONDS)
    assert (command.returncode, host.leftovers(argument=seconds)) == (0, [])
    host.until_clean(machine, seconds)


def test_nothing_is_left_after_sigkill(host):
    seconds = token()
    with host.running(f"setsid sleep {seconds} & echo ready; wait") as command:
        (machine,) = host.machines()
        command.kill()
    host.until_clean(machine, seconds)


@only_on(BWRAP, DOCKER)
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
@pytest.mark.parametrize("step", ["*.lock", "*/spec.json", "*/engine*"])
def test_nothing_is_left_after_a_signal_during_the_start(host, step, number):
    seconds = token()
    with subprocess.Popen(host.words("sleep", seconds), **PIPES) as command:
        until(lambda: list(host.factory.state.glob(f"exec/{step}")), SECONDS, step, poll_seconds=0.001)
        (machine,) = host.machines()
        command.send_signal(number)
        assert command.communicate(timeout=SECONDS) == (b"", b"")
    host.until_clean(machine, seconds)


def test_nothing_is_left_when_the_terminal_is_lost(host):
    seconds = token()
    with host.terminal() as shell:
        shell.type(f"sleep {seconds}\n")
        until(lambda: with_argument(seconds), SECONDS, "the job runs")
        (machine,) = host.machines()
        shell.hang_up()
        host.until_clean(machine, seconds)


def test_nothing_is_left_when_a_connection_without_a_terminal_is_lost(host):
    seconds = token()
    with host.running(f"echo ready; exec sleep {seconds}") as command:
        (machine,) = host.machines()
        command.stdout.close()
        command.stderr.close()
        host.until_clean(machine, seconds)


def _crash(argument):
    """Kill the command with this argument, and its fork, which would clean up."""
    ours = [pid for pid in processes_that_mention(argument) if pid in with_argument("--config")]
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in ours:
            os.kill(pid, number)
    until(lambda: not set(ours) & set(with_argument("--config")), SECONDS, "both are gone")


def test_the_next_command_removes_what_a_crash_has_left_and_spares_the_living(host):
    crashed, living = token(), token()
    with host.running(f"echo {living}; read word; exit 4") as other:
        (spared,) = host.machines()
        with host.running(f"echo ready; exec sleep {crashed}"):
            (machine,) = set(host.machines()) - {spared}
            _crash(crashed)
        assert machine in host.machines()
        assert host.run("true").returncode == 0
        assert (host.machines(), with_argument(crashed)) == ([spared], [])
        other.communicate(b"\n", SECONDS)
        assert other.returncode == 4
    host.until_clean(machine, crashed)


def test_output_that_cannot_be_written_ends_the_command_with_an_error(host):
    with host.running("yes") as command:
        command.stdout.close()
        assert command.wait(SECONDS) == 141
    with Path("/dev/full").open("wb") as full:
        words = host.words("echo", "dump")
        assert subprocess.run(words, input=b"", stdout=full, check=False, timeout=SECONDS).returncode == 1


def test_a_factory_neither_adopts_nor_counts_nor_ends_the_command(host):
    host.set_target(min_machines_running=1, max_machines_running=1, grace_seconds=0)
    with host.running("echo ready; read word; exit 4") as command:
        host.space.start()
        until(lambda: "machine.started" in host.factory.log.read_text(), SECONDS, "a worker has started")
        host.factory.kill()
        host.space.start()
        assert [one.name[:8] for one in host.factory.client().machines(9).machines] == ["factory1"]
        assert "exec-" not in host.factory.log.read_text()
        command.communicate(b"\n", SECONDS)
        assert command.returncode == 4


def _drain(host, seconds):
    return vacnet(host.factory, "drain", "--reason=reboot", "--now", "--wait", f"--timeout={seconds}")


def test_a_drain_waits_for_the_command_and_names_it_also_after_a_restart_of_the_factory(host):
    host.set_target(target_share=0)
    host.space.start()
    secret = token()
    with host.running(f"echo {secret}; read word; exit 4") as command:
        assert _drain(host, 0).returncode == Exit.TOO_SLOW
        host.factory.kill()
        host.space.start()
        waited = _drain(host, 0)
        assert waited.returncode == Exit.TOO_SLOW
        assert str(command.pid) in waited.stderr
        assert secret not in waited.stderr
        command.communicate(b"\n", SECONDS)
        assert command.returncode == 4
    assert _drain(host, 0).returncode == Exit.OK


@pytest.mark.parametrize("with_its_fork", [False, True])
def test_a_killed_command_does_not_hold_up_a_drain(host, with_its_fork):
    host.set_target(target_share=0)
    host.space.start()
    seconds = token()
    with host.running(f"echo ready; exec sleep {seconds}"):
        (machine,) = host.machines()
        if with_its_fork:
            _crash(seconds)
    assert _drain(host, 30).returncode == Exit.OK
    assert host.run("true").returncode == 0
    host.until_clean(machine, seconds)


def test_a_missing_program_is_named(host, site):
    done = host.run("no-such-program")
    assert (done.stdout, b"no-such-program" in done.stderr) == (b"", True)
    assert done.returncode == (255 if getattr(site, "sandbox", "") == "apptainer" else 127)


@only_on(PLAIN, BWRAP, DOCKER, PODMAN)
def test_a_directory_is_a_program_that_cannot_be_run(host):
    done = host.run("/etc")
    assert (done.returncode, b"/etc" in done.stderr) == (126, True)


@only_on(PLAIN, BWRAP)
def test_it_works_although_the_program_of_the_workers_is_missing(host):
    host.set_target(command="/no/such/worker")
    assert host.run("true").returncode == 0


@only_on(APPTAINER, DOCKER, PODMAN)
def test_a_missing_image_is_named(host, site):
    if host.has_engine:
        docker = f'socket = "{site.settings.socket}"\npull_policy = "never"'
        host.space.settings("engine", f"[runtimes.docker]\n{docker}\n")
    host.set_target(root_image="docker://localhost/absent:1" if host.has_engine else "/absent.sif")
    done = host.run("true")
    assert (done.returncode, b"absent" in done.stderr) == (125, True)


@only_on(APPTAINER, DOCKER, PODMAN)
def test_an_image_keeps_what_its_dockerfile_says(host, site):
    host.set_target(root_image=image_with_dockerfile(site), command=None)
    script = "echo ${ENTERED:-no} $KEPT $PWD $(id -u)"
    assert host.sh(script).stdout == b"yes image /etc 65534\n"
    assert host.run("--no-entrypoint", "--", "sh", "-c", script).stdout == b"no image /etc 65534\n"
    assert host.run("--no-entrypoint", "pwd").stdout == b"/etc\n"


@only_on(BWRAP, DOCKER)
def test_the_command_has_the_memory_of_a_worker(host):
    host.set_target(memory_per_processor="64 MiB")
    assert host.run("--", "dd", "if=/dev/zero", "of=/dev/null", "bs=200M", "count=1").returncode == 137


@only_on(APPTAINER)
def test_a_pull_keeps_out_of_the_images_of_the_factory(host):
    with Registry(0, "", 0.0) as registry:
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        host.set_target(root_image=f"docker://127.0.0.1:{registry.server_port}/{NAME}:latest")
        done = host.sh("echo pulled")
        registry.shutdown()
    assert (done.stdout, list(host.factory.state.glob("apptainer/*"))) == (b"pulled\n", [])


@only_on(BWRAP)
@pytest.mark.engine("private-docker")
def test_the_command_gets_the_private_network_of_a_worker(host):
    host.set_target(network="private")
    done = host.sh("readlink /proc/self/ns/net; cut -d: -f1 /proc/net/dev")
    own = str(Path("/proc/self/ns/net").readlink())
    assert (own in done.stdout.decode(), b"tap0" in done.stdout) == (False, True)


@pytest.fixture
def without_init(monkeypatch):
    monkeypatch.setattr(podman, "_SETTINGS", podman._SETTINGS + 'init_path = "/absent/catatonit"\n')


@only_on(PODMAN)
def test_an_engine_without_an_init_program_runs_the_command_with_a_warning(without_init, host):
    done = host.sh("echo $$")
    assert (done.stdout, b"catatonit" in done.stderr) == (b"1\n", True)
    assert host.run("no-such-program").returncode == 127


@only_on(BWRAP)
def test_the_commands_of_the_manual_work(host):
    (block,) = blocks_of(ROOT / "docs/operating/exec.md")
    vacnet = f'vacnet() {{ shift 2; {shlex.join(host.words())} "$@"; }}\n'
    done = subprocess.run(["sh", "-ec", vacnet + block.text], input=b"", capture_output=True, check=True)
    assert (b"VACNET_PROCESSORS=1" in done.stdout, b"uid=" in done.stdout) == (True, True)
