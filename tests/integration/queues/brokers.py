"""Real brokers, which end with their site. Start them only in a network of the test's own."""

from __future__ import annotations

import os
import socket
import subprocess
import tempfile
from pathlib import Path

from tests.engines.queues import RABBITMQ
from tests.integration.examples.site import Site
from tests.integration.queues.applications import kill
from tools.space.space import free_ports

PASSWORD = "made-up-s3cret"  # noqa: S105


def make_certificate(directory: Path) -> tuple[Path, Path]:
    """Return a certificate for 127.0.0.1 that is its own authority, and its key."""
    certificate, key = directory / "cert.pem", directory / "key.pem"
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=broker"
    more = ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate]
    subprocess.run([*request.split(), *more], check=True, capture_output=True)
    return certificate, key


class Broker:
    """Listens on `port`, and with TLS on `tls_port`. It keeps its jobs from `stop` to `start`."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self.directory = Path(tempfile.mkdtemp(prefix="broker-", dir=site.directory))
        self.certificate, self.key = make_certificate(self.directory)
        self.port, self.tls_port, *self._more_ports = free_ports(5)
        self._words: list[str] = []
        self._variables = {"PATH": os.environ["PATH"], "HOME": str(self.directory), "LANG": "C.UTF-8"}

    def start(self) -> None:
        log = self.directory / "log"
        with log.open("ab") as file:
            streams = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
            self.process = subprocess.Popen(self._words, cwd=self.directory, env=self._variables, **streams)
        self._site.cleanup.callback(kill, self.process)

        def listens(port: int) -> bool:
            assert self.process.poll() is None, log.read_text()
            with socket.socket() as client:
                return client.connect_ex(("127.0.0.1", port)) == 0

        self._site.wait(lambda: listens(self.port) and listens(self.tls_port), "the broker listens")

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()


class Redis(Broker):
    def __init__(self, site: Site, *options: str, program: str | Path = "redis-server", host="127.0.0.1"):
        super().__init__(site)
        self.url = f"redis://:{PASSWORD}@{host}:{self.port}"
        self._words = [
            str(program),
            *("--bind", *{"127.0.0.1", host}),
            *f"--port {self.port} --requirepass {PASSWORD} --unixsocket socket".split(),
            *f"--tls-port {self.tls_port} --tls-auth-clients no --tls-key-file {self.key}".split(),
            *f"--tls-cert-file {self.certificate} --tls-ca-cert-file {self.certificate}".split(),
            *options,
        ]
        self.start()

    def run(self, *words: str) -> str:
        """Run a command with the broker's own client."""
        client = ["redis-cli", "-p", str(self.port), "--no-auth-warning", "-a", PASSWORD]
        return subprocess.check_output([*client, *words], encoding="utf-8").strip()

    def change_password(self, password: str) -> None:
        self.stop()
        self._words += ["--requirepass", password]
        self.start()


class RabbitMq(Broker):
    def __init__(
        self, site: Site, *, has_management=False, host="127.0.0.1", **more_settings: object
    ) -> None:
        super().__init__(site)
        web, names, nodes = self._more_ports
        self.url = f"amqp://shop:{PASSWORD}@{host}:{self.port}"
        self.management_url = f"http://127.0.0.1:{web}"
        settings = {
            **{f"listeners.tcp.{n}": f"{one}:{self.port}" for n, one in enumerate({"127.0.0.1", host})},
            "listeners.ssl.1": f"127.0.0.1:{self.tls_port}",
            "ssl_options.certfile": self.certificate,
            "ssl_options.keyfile": self.key,
            "default_user": "shop",
            "default_pass": PASSWORD,
            **more_settings,
        } | ({"management.tcp.ip": "127.0.0.1", "management.tcp.port": web} if has_management else {})
        (self.directory / "rabbitmq.conf").write_text("".join(f"{k} = {v}\n" for k, v in settings.items()))
        (self.directory / "plugins").write_text("[rabbitmq_management]." if has_management else "[].")
        # RabbitMQ would start one that outlives it.
        site.serve("epmd", "-port", str(names), "-address", "127.0.0.1", port=names)
        self._words = [str(RABBITMQ)]
        self._variables |= {
            "ERL_EPMD_PORT": str(names),
            "RABBITMQ_DIST_PORT": str(nodes),
            "RABBITMQ_NODENAME": "rabbit@localhost",
            "RABBITMQ_CONFIG_FILE": f"{self.directory}/rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{self.directory}/plugins",
            "RABBITMQ_MNESIA_BASE": f"{self.directory}/data",
            "RABBITMQ_LOG_BASE": str(self.directory),
            "RABBITMQ_LOGS": "-",
        }
        self.start()
