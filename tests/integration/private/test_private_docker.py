"""`private_docker`: what a job can do with its engine, what it cannot, and that nothing is left."""

import asyncio
import os
import signal
import subprocess

import pytest

from tests import codes
from tests.integration.private import machines
from tests.integration.private.machines import WAIT, hold, output_of, release, with_docker
from tests.integration.private.own_factory import after_mounting, run_in_factory
from tests.integration.private.world import HOST, OUTSIDE, Mirror
from tests.integration.process.process_site import MIB, NOBODY, PATIENCE_SECONDS, until
from vacnet.drivers.process import processes, status
from vacnet.drivers.process.by_hand import equivalent_command
from vacnet.drivers.process.limits import SYSTEM, remove_cgroups
from vacnet.drivers.process.services.subordinate_ids import first_id
from vacnet.machines.driver import StartFailedError
from vacnet.machines.machine import REBOOTED

pytestmark = pytest.mark.engine("private-docker")

RUN = "docker run --rm"
SERVICE = "docker run -d -p 5432:80 -v $HOME:/www tiny httpd -f -h /www >/dev/null"
BUILDKIT = (
    "tar -C app -c . | curl -s --unix-socket /var/run/docker.sock --data-binary @- >log "
    "-H 'Content-Type: application/x-tar' 'http://docker/build?version=2&t=by-buildkit'"
)
"""Builds the folder `app`. Newer clients would need a plugin for that."""


async def test_two_machines_publish_the_same_port_and_see_only_their_own_containers(site):
    ask = "until busybox wget -qO- 127.0.0.1:5432/name 2>/dev/null; do sleep 0.05; done"
    script = f"echo $VACNET_MACHINE >name; {SERVICE}; {WAIT}; {ask}; docker ps -q | wc -l"
    specs = [with_docker(site, script) for _ in range(2)]
    await asyncio.gather(*(hold(site, spec) for spec in specs))
    await release(site, *specs)
    assert [site.console(spec).split() for spec in specs] == [["ready", spec.id, "1"] for spec in specs]


async def test_containers_use_the_jobs_files_and_mounts_as_with_an_engine_that_is_root(site, root):
    (root / "cache").mkdir()
    os.chown(root / "cache", NOBODY, NOBODY)
    script = f"""
        {RUN} --init --read-only -v /usr:/usr:ro -v {root}/cache:/c tiny \\
            sh -c 'touch /c/by-root; grep NoNewPrivs /proc/self/status'
        {RUN} -v $HOME:/h -v /tmp:/t --user $(id -u):$(id -g) tiny sh -c 'echo mine | tee /h/a >/t/b'
        cat a /tmp/b
    """
    spec = with_docker(site, script, mounts=(f"{root}/cache",))
    assert await output_of(site, spec) == ["NoNewPrivs:\t0", "mine", "mine"]
    assert (root / "cache" / "by-root").stat().st_uid == first_id(NOBODY, "uid")


@pytest.mark.slow
async def test_a_job_pulls_from_a_plain_mirror_builds_and_reaches_a_service_by_name(site, world):
    with world.outside():
        world.serve(Mirror())
        world.say("outside", OUTSIDE, 80)
    script = f"""
        set -e
        docker pull -q tiny >/dev/null
        mkdir app
        printf 'FROM {OUTSIDE}:5000/tiny\\nRUN wget -O /built {OUTSIDE}\\n' >app/Dockerfile
        DOCKER_BUILDKIT=0 docker build -q -t app app >/dev/null 2>log || cat log
        {BUILDKIT}
        docker network create job >/dev/null
        docker run -d --network job --name service by-buildkit httpd -f >/dev/null
        {RUN} --network job app sh -c 'until wget -qO- service/built 2>/dev/null; do sleep 1; done'
    """
    spec = site.spec(
        script, private_docker=True, registry_mirror=f"http://{OUTSIDE}:5000", memory_bytes=512 * MIB
    )
    assert await output_of(site, spec) == ["outside"]


@pytest.mark.slow
def test_the_engine_works_if_the_state_directory_is_mounted_nosuid_and_nodev(world, root):
    factory = after_mounting(f"mount --bind -o nosuid,nodev {root} {root}")
    script = f"""
        mkdir app; printf 'FROM tiny\\nRUN echo built >/built\\n' >app/Dockerfile; {BUILDKIT}
        {RUN} --pull never --init --privileged by-buildkit cat /built
    """
    assert run_in_factory(factory, root, script, has_docker=True) == ["built"]


@pytest.mark.slow
def test_containers_see_what_the_host_mounts_later_as_autofs_does(world, root):
    (root / "later").mkdir()
    factory = after_mounting("mount --make-rshared /")
    script = f"{WAIT}; cat {root}/later/file; {RUN} -v {root}/later:/later:rslave tiny cat /later/file"
    meanwhile = f"""
        test -z "$(grep {root} /proc/self/mountinfo)"  # in the other direction, no mount arrives
        mount -t tmpfs tmpfs {root}/later
        echo mounted >{root}/later/file
    """
    said = run_in_factory(factory, root / "state", script, has_docker=True, meanwhile=meanwhile)
    assert said == ["ready", "mounted", "mounted"]


@pytest.mark.slow
async def test_the_engine_gets_the_targets_proxy_and_none_of_its_other_variables(site):
    variables = {"https_proxy": f"http://{OUTSIDE}:3128", "SECRET": "not for the engine"}
    spec = with_docker(site, f"docker info --format '{{{{.HTTPSProxy}}}}'; {WAIT}", environment=variables)
    await hold(site, spec)
    assert site.console(spec).split() == [variables["https_proxy"], "ready"]
    assert b"SECRET" not in processes.read(f"/proc/{machines.find(spec, 'dockerd').pid}/environ")


async def test_a_privileged_container_cannot_uncover_read_or_change_what_the_job_cannot(site, root):
    other = site.spec("secret of another machine")
    (other.directory / "user_data").chmod(0o644)
    (site.root / "open-file").write_text("secret of the factory")
    (root / "token").write_text("secret of the admin")
    (root / "token").chmod(0o640)
    (root / "for-all").mkdir()
    (root / "for-all").chmod(0o777)
    (root / "plain").write_text("anybody may read this\n")
    # nsenter leads from the container to the engine's own mounts.
    inside = f"""
        cat {root}/plain
        for place in {site.root} {root} /var/tmp/.host/{root.name}/state; do
            umount -l $place && echo unmounted
        done
        mkdir /tmp/bare; mount --bind {root} /tmp/bare && echo bound without what covers it
        mount -o remount,bind,rw {root} && echo writable
        touch {root}/for-all/file
        cat {site.root}/open-file {other.directory}/user_data {root}/token
        echo tried
    """
    script = f"{RUN} --privileged --pid host tiny nsenter -t 1 -m /bin/sh $JOBOUTPUTS/inside 2>/dev/null"
    spec = with_docker(site, script)
    (spec.directory / "joboutputs" / "inside").write_text(inside)
    assert await output_of(site, spec) == ["anybody may read this", "tried"]
    assert list((root / "for-all").iterdir()) == []


@pytest.mark.slow
async def test_a_job_that_changes_its_routes_does_not_reach_the_hosts_loopback(site, world):
    world.say("loopback", "127.0.0.2", 80)
    world.say("network", HOST, 80)
    inside = (
        "echo 1 >/proc/sys/net/ipv4/conf/tap0/route_localnet && ip address flush lo && "
        f"wget -qO- {HOST} && timeout 3 wget -qO- 127.0.0.2; true"
    )
    spec = with_docker(site, f"{RUN} --privileged --network host tiny sh -c '{inside}' 2>/dev/null")
    assert await output_of(site, spec) == ["network"]


def leftovers(spec, found):
    files = [path for name in (SYSTEM, "*resolv.conf") for path in spec.directory.glob(name)]
    return [*machines.living(found), *machines.mounts_with(spec.directory), *files]


@pytest.mark.parametrize(
    "victim", [machines.supervisor_of, pytest.param(machines.payload_of, marks=pytest.mark.slow)]
)
async def test_all_runs_without_root_inside_the_cgroups_and_is_gone_after_kill_9(site, victim):
    spec = with_docker(site, f"{SERVICE}; {WAIT}")
    await hold(site, spec)
    await site.drivers.pop().close()
    found = [one for one in machines.processes_of(spec) if machines.name_of(one) not in {"sleep", ""}]
    assert {"slirp4netns", "dockerd", "httpd"} <= set(machines.living(found))
    owners = (processes.text(f"/proc/{one.pid}/status").split("Uid:")[1].split()[:4] for one in found)
    assert {int(uid) for four in owners for uid in four} == {NOBODY, first_id(NOBODY, "uid")}
    for cgroup in status.read_folder(spec.directory).plan["cgroups"]:
        assert {one.pid for one in found} <= processes.members([cgroup])
    os.kill(victim(spec), signal.SIGKILL)
    await until(lambda: not machines.living(found), "all have ended, with no factory to help")
    driver = site.driver()
    await site.ended(driver, spec.id)
    await driver.remove(spec.id)
    assert leftovers(spec, found) == []


@pytest.mark.slow
async def test_after_a_reboot_the_next_factory_removes_the_files_of_containers(site):
    closed = "mkdir -m 0 /data/closed /h/closed; touch /data/closed/file /h/closed/file"
    script = f"set -e; docker run -v data:/data -v $HOME:/h tiny sh -ec '{closed}'; {WAIT}"
    spec = with_docker(site, script)
    await hold(site, spec)
    await site.drivers.pop().close()
    found = machines.processes_of(spec)
    os.kill(machines.supervisor_of(spec), signal.SIGKILL)
    await until(lambda: not machines.living(found), "all have ended")
    folder = status.read_folder(spec.directory)
    remove_cgroups(folder.plan["cgroups"])
    folder.write(processes.SUPERVISOR, folder.supervisor | {"boot_id": "an earlier one"})
    driver = site.driver()
    assert (await site.ended(driver, spec.id)).lost == REBOOTED
    await driver.remove(spec.id)
    assert {path.lstat().st_uid for path in spec.directory.rglob("*")} == {0, NOBODY}
    assert leftovers(spec, found) == []


@pytest.mark.slow
async def test_containers_of_two_machines_have_the_same_ids_but_not_each_others_files_or_processes(site):
    touch = f"{RUN} -v $HOME:/h tiny touch /h/file"
    first = with_docker(site, f"{SERVICE}; {touch}; {WAIT}")
    await hold(site, first)
    look = f"ls {first.directory}/scratch; grep -hx -e httpd -e dockerd /proc/*/comm"
    script = f"{touch}; {RUN} --privileged --pid host tiny nsenter -t 1 -m /bin/sh -c '{look}' 2>/dev/null"
    second = with_docker(site, script)
    assert await output_of(site, second) == ["dockerd"]
    owners = {(spec.directory / "scratch" / "file").stat().st_uid for spec in (first, second)}
    assert owners == {first_id(NOBODY, "uid")}


@pytest.mark.parametrize("stays", [pytest.param(False, marks=pytest.mark.slow), True], ids=["stop", "leave"])
async def test_only_the_worker_is_asked_to_end_and_its_containers_serve_it_until_then(site, stays):
    last = "docker ps -q | wc -l; exit 5"
    spec = with_docker(site, f"{SERVICE}; trap '{last}' TERM; {WAIT}", idle_seconds=int(stays))
    await hold(site, spec)
    await site.drivers.pop().close()
    driver = site.driver()
    await (driver.ask_to_leave(spec.id) if stays else driver.stop(spec.id, 10 * PATIENCE_SECONDS))
    ended = await site.ended(driver, spec.id)
    assert (ended.exit_code, ended.failed, site.console(spec).split()[-1]) == (5, "", "1")


@pytest.mark.slow
async def test_a_container_that_takes_too_much_memory_is_killed_and_the_machine_has_failed_for_it(site):
    spec = with_docker(
        site, f"{RUN} tiny dd if=/dev/zero of=/dev/null bs=600M count=1", memory_bytes=400 * MIB
    )
    ended = await site.run(spec)
    assert ended.out_of_memory


@pytest.mark.slow
@pytest.mark.parametrize("delete", [pytest.param("true", id="kept"), pytest.param("rm /big", id="deleted")])
async def test_the_files_of_containers_count_as_the_machines_disk(site, delete):
    fill = f"exec 3>/big; {delete}; head -c 60000000 /dev/zero >&3; sleep 600"  # keeps the file open
    spec = with_docker(site, f"{RUN} --init tiny sh -c '{fill}'", disk_bytes=40 * MIB)
    assert (await site.run(spec, site.driver(guard_seconds=0.5))).over_disk


@pytest.mark.slow
async def test_a_machine_fails_with_the_path_of_the_log_if_its_engine_dies(site):
    spec = with_docker(site, f"{SERVICE}; {WAIT}")
    driver = await hold(site, spec)
    found = machines.processes_of(spec)
    processes.send(machines.find(spec, "dockerd"), signal.SIGKILL)
    assert str(spec.directory / "docker.log") in (await site.ended(driver, spec.id)).failed
    assert machines.living(found) == []


async def test_a_start_fails_with_the_engines_own_reason_and_the_payload_never_runs(site):
    spec = with_docker(site, "echo ran", registry_mirror="ftp://mirror")  # settings would refuse it
    with codes.raises(StartFailedError, "process.start-failed", "ftp://mirror"):
        await site.driver().start(spec)
    assert site.console(spec) == ""
    assert leftovers(spec, []) == []


@pytest.mark.slow
async def test_the_command_that_repeats_an_ended_machine_has_a_new_engine_each_time(site):
    spec, driver = with_docker(site, f"docker ps -aq; {SERVICE}; {RUN} tiny echo ran; exit 4"), site.driver()
    await site.run(spec, driver)
    command = equivalent_command(status.read_folder(spec.directory).plan)
    await driver.remove(spec.id)
    for _ in range(2):
        done = await asyncio.to_thread(subprocess.run, ["sh", "-c", command], capture_output=True, text=True)
        assert (done.returncode, done.stdout, done.stderr) == (4, "ran\n", "")
        assert machines.mounts_with(spec.directory) == []
