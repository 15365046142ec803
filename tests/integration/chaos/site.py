"""Four hosts that can lose their power, their disk space and their time, and a Redis on their switch."""

from __future__ import annotations

import json
import shutil
import subprocess
import tempfile
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from tests.engines.workers import WORKERS
from tests.integration.chaos.plan import HOSTS
from tests.integration.hosts.site import HOME, SECONDS, SUBNET, Host, Site
from tools.waiting import until

HERE = Path(__file__).parent
REDIS_ADDRESS = f"{SUBNET}.100"
BROKER_URL = f"redis://{REDIS_ADDRESS}"
CLOCK = {"LD_PRELOAD": "/usr/local/lib/clock.so", "CLOCK_OFFSET_FILE": "/usr/local/etc/clock-offset"}
STATE = "/var/lib/vacnet"
DISK_SIZE = "4g"
PROCESSORS = 3
UPTIME_SECONDS = 20
DELIVERERS = (1, 2)
CPU_WEIGHT = 8
"""The site is one cgroup, which beside other busy processes would get no more CPU time than one of them."""
AFTER_BOOT = """
mkdir -p {state} /run/whole-proc
mount --bind {disk} {state}
mount -t proc proc /run/whole-proc    # a sandbox gets its own /proc only if there is one with nothing covered
echo {boot_id} >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
"""


class ChaosHost(Host):
    """Each boot has its own id and uptime. The state directory is a disk that outlasts a power cut."""

    SPACES = (*Host.SPACES, "--time")

    def __init__(self, site: ChaosSite, number: int) -> None:
        super().__init__(site, number)
        self.number, self.disk = number, self.directory / "disk"
        self.log = site.logs / f"{self.directory.name}.log"
        self.is_up = False
        self.factory = 0
        """The process id of the factory as the host sees it, or 0 if none was started."""

    def make_disk(self) -> None:
        super().make_disk()
        self.disk.mkdir()
        self._site.on_disks(f"mount -t tmpfs -o size={DISK_SIZE},mode=711 disk {self.disk}")
        local = self.directory / "usr/local"
        for folder in ("etc", "lib"):
            (local / folder).mkdir()
        (local / "etc/host-number").write_text(str(self.number))
        shutil.copy(self._site.directory / "clock.so", local / "lib")
        exports = "".join(f"export {name}={value}\n" for name, value in CLOCK.items())
        (self.directory / Path(HOME, ".bashrc").relative_to("/var")).write_text(exports)  # for logins by ssh
        self.set_ssh_option("ConnectTimeout 10")

    def boot(self) -> None:
        offset = UPTIME_SECONDS - int(time.monotonic())
        super().boot(f"--boottime={offset}", f"--monotonic={offset}")
        self.shell(AFTER_BOOT.format(state=STATE, disk=self.disk, boot_id=uuid.uuid4()))
        self.is_up = True
        if self.number in DELIVERERS:
            self._start("delivery run")

    def power_off(self) -> None:
        self.is_up, self.factory = False, 0
        super().power_off()
        self._pid = 0
        for top in self._site.cgroups.folders:  # the kernel stays, and would keep the machines' cgroups
            for folder in sorted(top.glob(f"vacnet/{self.name}-*/**/"), reverse=True):
                with suppress(OSError):
                    folder.rmdir()

    def add_factory(self, name: str) -> None:
        super().add_factory(name)
        self.shell(f"sed -i 's/^processors = .*/processors = {PROCESSORS}/' /etc/vacnet/vacnet.toml")
        self.write(
            "/etc/vacnet/peers.toml", f"peers = {json.dumps([one.name for one in self._site.hosts])}\n"
        )

    def vacnet(self, *words: str) -> tuple[str, ...]:
        """Return the command that runs vacnet here, by this host's clock."""
        return self.command("env", *(f"{name}={value}" for name, value in CLOCK.items()), "vacnet", *words)

    def start_factory(self) -> None:
        """Do not wait for it, because a fault may keep it from answering."""
        self.factory = self._start("run")

    def _start(self, words: str) -> int:
        variables = " ".join(f"{name}={value}" for name, value in CLOCK.items())
        command = self.command("sh", "-c", f"{variables} setsid vacnet {words} >&2 & echo $!")
        with self.log.open("ab") as log:
            return int(subprocess.check_output(command, stdin=subprocess.DEVNULL, stderr=log))

    def has_factory(self) -> bool:
        return self.path(f"/proc/{self.factory}").exists()

    def signal_factory(self, name: str) -> None:
        self.run("kill", f"-{name}", str(self.factory))

    def fill_state_disk(self) -> None:
        """Shrink the disk first, so that filling it takes little memory."""
        used = f"$(df --output=used -k {self.disk} | tail -n 1)"
        self._site.on_disks(f"mount -o remount,size=$(({used} + 1024))k {self.disk}")
        self._site.on_disks(f"! cat /dev/zero >{self.disk}/filler 2>/dev/null")

    def free_state_disk(self) -> None:
        self._site.on_disks(f"rm -f {self.disk}/filler; mount -o remount,size={DISK_SIZE} {self.disk}")

    def wipe_state_disk(self) -> None:
        self._site.on_disks(f"find {self.disk} -mindepth 1 ! -name filler -delete")


class ChaosSite(Site):
    def __init__(self, directory: Path, logs: Path) -> None:
        super().__init__(directory, 0)
        self.logs, self.jobs = logs, directory / "srv/jobs"
        self.hosts = [ChaosHost(self, number) for number in HOSTS]
        self.redis: psutil.Process | None = None
        self._in_disks: tuple[str, ...] = ()

    def boot(self) -> None:
        directory = self.directory
        source = HERE.parent / "testbed/clock.c"
        subprocess.run(("cc", "-shared", "-fPIC", "-O1", "-o", directory / "clock.so", source), check=True)
        holder = self.start(
            ("unshare", "--mount", "sh", "-ec", f"touch {directory}/disks; exec sleep inf"), {}
        )
        until((directory / "disks").exists, SECONDS, "the disks have a name space")
        self._in_disks = ("nsenter", "--target", str(holder), "--mount")
        super().boot()
        for top in self.cgroups.folders:
            for name, usual in (("cpu.shares", 1024), ("cpu.weight", 100)):
                if (top / name).exists():
                    (top / name).write_text(str(CPU_WEIGHT * usual))
        self.on_switch("ip link set lo up")
        self.on_switch("ip link set br0 address 02:00:00:00:01:00")  # or it changes with the hosts' cables
        self.on_switch(f"ip address add {REDIS_ADDRESS}/24 dev br0")
        self._install_application()

    def start(self, command: tuple[str, ...], variables: dict[str, object]) -> int:
        """Start it where the disks are mounted. They vanish with the last process of the site."""
        return super().start((*self._in_disks, *command), variables)

    def on_disks(self, script: str) -> None:
        subprocess.run((*self._in_disks, "sh", "-ec", script), check=True)

    def start_redis(self) -> None:
        """It keeps its jobs over a restart, and notices within a minute that a client has vanished."""
        options = f"--bind {REDIS_ADDRESS} --protected-mode no --appendonly yes --tcp-keepalive 30".split()
        files = ("--save", "", "--dir", str(self.directory), "--logfile", str(self.logs / "redis.log"))
        self.redis = psutil.Process(self.start_on_switch("redis-server", *options, *files))

    def stop_redis(self) -> None:
        self.redis.terminate()
        self.redis.resume()
        self.redis.wait(SECONDS)
        self.redis = None

    def start_jobs(self, seed: int) -> None:
        program = self.directory / "srv/app/submit.py"
        self.start_on_switch(f"{WORKERS}/bin/python", str(program), str(seed), BROKER_URL, str(self.jobs))

    def stop_jobs(self) -> None:
        (self.jobs / "closed").touch()

    def save_machines(self) -> None:
        """Add the machines' directories, with the workers' output, to the logs."""
        archive = f"tar --ignore-failed-read --warning=none -czf {self.logs}/machines.tar.gz"
        self.on_disks(
            f"cd {self.directory}; {archive} wn*/disk/machines || [ $? = 1 ]"
        )  # 1: a file has grown

    def _install_application(self) -> None:
        shutil.copytree(HERE / "app", self.directory / "srv/app")
        for folder in ("waiting", "taken"):
            (self.jobs / folder).mkdir(parents=True)
        (self.jobs / "records").touch()
        subprocess.run(("chmod", "-R", "a+rwX", self.directory / "srv"), check=True)


@contextmanager
def chaos_site(logs: Path) -> Iterator[ChaosSite]:
    """Yield booted hosts. Their processes die with this one, and `sweep.sh` then removes the rest."""
    site = ChaosSite(Path(tempfile.mkdtemp(prefix="vn-")), logs)
    sweep = (HERE / "sweep.sh", site.directory, *site.cgroups.folders)
    with subprocess.Popen(sweep, stdin=subprocess.PIPE, start_new_session=True), site:
        site.directory.chmod(0o755)
        site.boot()
        yield site
