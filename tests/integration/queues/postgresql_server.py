"""A real PostgreSQL server, with a database `shop` that belongs to the user `shop`."""

import shutil
import signal
import subprocess

from tests.engines.queues import postgresql_programs
from tests.integration.queues.brokers import PASSWORD, make_certificate
from tools.space.space import free_ports

_OWNER = "nobody"


class Postgresql:
    def __init__(self, site, *, standby_of=None):
        self.site, self.programs = site, postgresql_programs()
        (self.port,) = free_ports(1)
        self.directory = site.directory / f"postgresql-{self.port}"
        self.directory.mkdir()
        shutil.chown(self.directory, _OWNER)
        self.data = self.directory / "data"
        self.admin = ("-h", self.directory, "-p", str(self.port), "-U", "admin")
        self.place = f"127.0.0.1:{self.port}"
        self.url = f"postgresql://shop:{PASSWORD}@{self.place}/shop"
        if standby_of:
            self.run("pg_basebackup", *standby_of.admin, "-R", "-N", "-c", "fast", "-D", self.data)
            self.start()
            return
        rules = ("--auth-host=scram-sha-256", "--auth-local=trust")
        self.run("initdb", "--no-sync", "-E", "UTF8", "--no-locale", "-U", "admin", *rules, self.data)
        self.start()
        self.sql(f"CREATE USER shop PASSWORD '{PASSWORD}'", "postgres")
        self.sql("CREATE DATABASE shop OWNER shop", "postgres")

    def run(self, program, *words):
        done = subprocess.run(
            [self.programs / program, *words],
            user=_OWNER,
            cwd=self.directory,
            capture_output=True,
            text=True,
            check=False,
        )
        assert not done.returncode, done.stderr
        return done.stdout.strip()

    def start(self, *options):
        place = ("-D", self.data, "-k", self.directory, "-h", "127.0.0.1", "-p", str(self.port))
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(
                [self.programs / "postgres", *place, "-F", *options], user=_OWNER, cwd=self.data, stderr=log
            )
        self.site.cleanup.callback(self.stop)
        is_ready = [self.programs / "pg_isready", "-q", *self.admin, "-d", "postgres"]
        self.site.wait(lambda: subprocess.call(is_ready) == 0, "PostgreSQL is ready")

    def stop(self):
        """Disconnect the clients and stop, as `systemctl stop` does."""
        self.process.send_signal(signal.SIGINT)
        self.process.wait()

    def offer_tls(self):
        """Restart with TLS; return the certificate, which also signs those of clients, and its key."""
        certificate, key = make_certificate(self.directory)
        shutil.chown(key, _OWNER)
        self.stop()
        self.start(
            "--ssl=on",
            f"--ssl_cert_file={certificate}",
            f"--ssl_key_file={key}",
            f"--ssl_ca_file={certificate}",
        )
        return certificate, key

    def admit(self, rule):
        """Make this the only rule for logins over TCP. It holds from the next start."""
        (self.data / "pg_hba.conf").write_text(f"local all all trust\n{rule}\n")

    def sessions(self):
        """Return the process ids of vacnet's connections."""
        return self.sql("SELECT pid FROM pg_stat_activity WHERE application_name = 'vacnet'").split()

    def sql(self, statements, database="shop"):
        """Run statements as the administrator, and return what they print."""
        return self.run("psql", "-XqAt", *self.admin, "-c", statements, database)
