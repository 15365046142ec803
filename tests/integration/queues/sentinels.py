"""A real Redis master and its replica under Sentinels. Start them only in a network of the test's own."""

from __future__ import annotations

import json
import signal
import subprocess
from pathlib import Path

from tests.integration.examples.site import Site
from tests.integration.queues.applications import kill
from tests.integration.queues.brokers import PASSWORD, Broker, Redis

MASTER_NAME = "main"
SENTINEL_PASSWORD = f"{PASSWORD}-of-sentinels"
KEYS = {"master_name": MASTER_NAME, "sentinel_password": SENTINEL_PASSWORD}
"""Of `queue`."""


class Sentinel(Broker):
    """It has a password of its own, and the certificate of the master. `lines` are further settings."""

    def __init__(
        self, site: Site, master: Redis, *lines: str, quorum=1, program: str | Path = "redis-server"
    ):
        super().__init__(site)
        settings = f"""
            bind 127.0.0.1
            port {self.port}
            requirepass {SENTINEL_PASSWORD}
            tls-port {self.tls_port}
            tls-auth-clients no
            tls-key-file {master.key}
            tls-cert-file {master.certificate}
            tls-ca-cert-file {master.certificate}
            sentinel monitor {MASTER_NAME} 127.0.0.1 {master.port} {quorum}
            sentinel auth-pass {MASTER_NAME} {PASSWORD}
            sentinel down-after-milliseconds {MASTER_NAME} 3000
            sentinel failover-timeout {MASTER_NAME} 10000
        """
        (self.directory / "sentinel.conf").write_text("\n".join((settings, *lines)))
        self._words = [str(program), "sentinel.conf", "--sentinel"]
        self.start()

    def run(self, *words: str) -> str:
        client = ["redis-cli", "-p", str(self.port), "--no-auth-warning", "-a", SENTINEL_PASSWORD]
        return subprocess.check_output([*client, *words], encoding="utf-8").strip()

    def point_to(self, port: int, host: str = "127.0.0.1") -> None:
        """Let it name another master, without a word to the old one."""
        self.run("sentinel", "remove", MASTER_NAME)
        assert self.run("sentinel", "monitor", MASTER_NAME, host, str(port), "1") == "OK"
        self.run("sentinel", "set", MASTER_NAME, "auth-pass", PASSWORD)

    def knows(self, *, replicas: int, sentinels: int) -> bool:
        words = self.run("sentinel", "master", MASTER_NAME).splitlines()
        state = dict(zip(words[::2], words[1::2], strict=True))
        return (int(state["num-slaves"]), int(state["num-other-sentinels"])) == (replicas, sentinels)


def url_of(*sentinels: Sentinel, end: str = "") -> str:
    """Return the address as Celery's users write it."""
    return ";".join(f"sentinel://:{PASSWORD}@127.0.0.1:{one.port}{end}" for one in sentinels)


def celery_settings(options=(), **settings: object) -> str:
    """Return `APP_SETTINGS` for these Sentinels, with further transport options and settings."""
    usual = {"master_name": MASTER_NAME, "sentinel_kwargs": {"password": SENTINEL_PASSWORD}}
    return json.dumps({"broker_transport_options": usual | dict(options), **settings})


def role(redis: Redis) -> list[str]:
    """Return the words of `ROLE`; none if the Sentinels close all connections just then, to change it."""
    try:
        return redis.run("role").split()
    except subprocess.CalledProcessError:
        return []


class Group:
    """Three Sentinels that are ready for a failover from `master` to `replica`."""

    def __init__(self, site: Site, program: str | Path = "redis-server") -> None:
        self._site = site
        options = ("--masterauth", PASSWORD, "--repl-diskless-sync-delay", "0")
        self.master, self.replica = (Redis(site, *options, program=program) for _ in range(2))
        self.replica.run("replicaof", "127.0.0.1", str(self.master.port))
        site.wait(lambda: "connected" in role(self.replica), "the replica is in sync")
        self.sentinels = [Sentinel(site, self.master, quorum=2, program=program) for _ in range(3)]
        site.wait(
            lambda: all(one.knows(replicas=1, sentinels=2) for one in self.sentinels),
            "the Sentinels know each other and the replica",
        )

    def is_promoted(self) -> bool:
        return "master" in role(self.replica)

    def kill_master(self) -> None:
        kill(self.master.process)

    def freeze_master(self) -> None:
        self.master.process.send_signal(signal.SIGSTOP)

    def cut_off_master(self) -> None:
        """Drop the packets to the master and to the first Sentinel, as if both were on one host."""
        for server in (self.master, self.sentinels[0]):
            rule = ["INPUT", "-p", "tcp", "--dport", str(server.port), "-j", "DROP"]
            subprocess.run(["iptables", "-A", *rule], check=True)
            self._site.cleanup.callback(subprocess.run, ["iptables", "-D", *rule], check=True)
