"""A stand-in for DIRAC's services over HTTPS: configuration, matcher, proxies and the jobs' states.

Sources: the handlers of these services in DIRAC 9.1, and `TornadoService.py`.
"""

from __future__ import annotations

import json
import zlib
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import parse_qsl

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from tests.integration.pilots.experiment import Authority, Experiment, Request
from tests.unit.fetch.certificates import PEM

VERSION = "v9.1.26"
SITE = "VAC.Example.org"
COMPUTING_ELEMENT = "ce.example.org"
_CONFIGURATION_VERSION = "2026-01-01 00:00:00"
_SERVICES = {
    "Accounting": ("DataStore",),
    "Framework": ("ProxyManager",),
    "RequestManagement": ("ReqManager",),
    "WorkloadManagement": ("Matcher", "JobManager", "JobMonitoring", "JobStateUpdate", "PilotManager"),
}
_NO_MATCH = {"OK": False, "Errno": 1510, "Message": "No match found ( 1510 : )"}
_WRONG_VERSION = {"OK": False, "Errno": 1511, "Message": "Pilot version does not match ( 1511 : )"}


class DiracServer(Experiment):
    port = 8443

    def __init__(self, authority: Authority, directory: Path) -> None:
        super().__init__(authority, directory)
        self.has_proxies = True
        """Whether it has proxies of the jobs' owner. Without one, a pilot gives its job back."""
        self.accepts_version = True
        self.pilots: list[str] = []
        """The reference of each pilot that has asked for a job."""
        self._states: dict[int, str] = {}
        authority.issue("user", directory / "user.pem", directory / "user.key")
        self._user = x509.load_pem_x509_certificate((directory / "user.pem").read_bytes())
        self._user_key = load_pem_private_key((directory / "user.key").read_bytes(), None)

    @property
    def configuration_url(self) -> str:
        return f"{self.url}/Configuration/Server"

    def pilot_json(self) -> str:
        return json.dumps(
            {
                "CEs": {COMPUTING_ELEMENT: {"Site": SITE, "GridCEType": "Cloud"}},
                "ConfigurationServers": [self.configuration_url],
                "example": {"Pilot": {"Version": VERSION}},
            }
        )

    def answer(self, request: Request) -> tuple[int, bytes]:
        fields = dict(parse_qsl(request.body.decode()))
        method = fields["method"]
        if method == "requestJob":
            self.logins.append(request.login)
        is_public = request.path.startswith("/Configuration/")
        if not is_public and (self.refuses or not request.login):
            return 401, b"Unauthorized query"
        handler = getattr(self, f"_{method}", lambda *_: _ok({}))
        return 200, json.dumps(handler(*json.loads(fields.get("args", "[]")))).encode()

    def _getCompressedDataIfNewer(self, version):  # noqa: N802 (DIRAC's names, here and below)
        if version == _CONFIGURATION_VERSION:
            return _ok({"newestVersion": version})
        data = b64encode(zlib.compress(_as_cfg(self._configuration()).encode())).decode()
        return _ok({"newestVersion": _CONFIGURATION_VERSION, "data": data})

    def _requestJob(self, resource):  # noqa: N802
        self.pilots.append(resource["PilotReference"])
        if not self.accepts_version:
            return _WRONG_VERSION
        if (job := self.take()) is None:
            return _NO_MATCH
        number, script = job
        self._states[number] = "Matched"
        jdl = f"""[
            JobID = {number}; JobType = "User"; Owner = "user"; OwnerGroup = "example_user"; CPUTime = 100;
            Executable = "/bin/sh"; Arguments = "-c '{script}'"; JobRequirements = [ CPUTime = 100; ];
        ]"""
        return _ok({"JobID": number, "JDL": jdl, "Owner": "user", "Group": "example_user"})

    def _setJobStatusBulk(self, number, changes, _force):  # noqa: N802
        for state in (change["Status"] for change in changes.values() if "Status" in change):
            self._states[int(number)] = state
            if state in {"Done", "Failed"}:
                self.reports.append((int(number), state))
        return _ok(None)

    def _getJobsStatus(self, number):  # noqa: N802
        return _ok({number: {"Status": self._states[int(number)]}})

    def _rescheduleJob(self, number):  # noqa: N802
        self.reports.append((int(number), "Rescheduled"))
        return _ok([number])

    def _getStoredProxyStrength(self, *_owner):  # noqa: N802
        return _ok(2048)

    def _getProxy(self, _name, _group, request, seconds):  # noqa: N802
        if not self.has_proxies:
            return {"OK": False, "Errno": 1101, "Message": "Can't find proxy"}
        now = datetime.now(UTC)
        last = x509.NameAttribute(x509.NameOID.COMMON_NAME, "limited proxy")
        proxy = (
            x509.CertificateBuilder()
            .issuer_name(self._user.subject)
            .subject_name(x509.Name([*self._user.subject, last]))
            .public_key(x509.load_pem_x509_csr(request.encode()).public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - timedelta(minutes=5))
            .not_valid_after(now + timedelta(seconds=seconds))
            .add_extension(_PROXY_INFO, critical=True)
            .sign(self._user_key, hashes.SHA256())
        )
        return _ok((proxy.public_bytes(PEM) + self._user.public_bytes(PEM)).decode())

    def _configuration(self) -> dict:
        queue = {"maxCPUTime": 720, "NumberOfProcessors": 1}
        element = {"CEType": "Cloud", "Queues": {"default": queue}}
        systems = {
            system: {"URLs": {name: f"{self.url}/{system}/{name}" for name in names}}
            for system, names in _SERVICES.items()
        }
        # The job agent pauses for ten seconds after each job, by default.
        systems["WorkloadManagement"]["Agents"] = {"JobAgent": {"SubmissionDelay": 1}}
        return {
            "DIRAC": {
                "Configuration": {"Version": _CONFIGURATION_VERSION, "Servers": self.configuration_url},
                "Security": {"Authorization": {"issuer": f"{self.url}/auth"}},
            },
            "DiracX": {"DisabledVOs": "example"},
            "Registry": {
                "DefaultGroup": "example_user",
                "Users": {
                    "pilot": {"DN": "/DC=org/CN=pilot", "DefaultGroup": "example_pilot"},
                    "user": {"DN": "/DC=org/CN=user"},
                },
                "Groups": {
                    "example_pilot": {"Users": "pilot", "VO": "example", "Properties": "GenericPilot"},
                    "example_user": {"Users": "user", "VO": "example", "Properties": "NormalUser"},
                },
            },
            "Resources": {"Sites": {"VAC": {SITE: {"CEs": {COMPUTING_ELEMENT: element}}}}},
            "Systems": systems,
        }


_PROXY_INFO = x509.UnrecognizedExtension(
    x509.ObjectIdentifier("1.3.6.1.5.5.7.1.14"), bytes.fromhex("300c300a06082b06010505071501")
)
"""Marks a proxy that inherits all rights (RFC 3820)."""


def _ok(value) -> dict:
    return {"OK": True, "Value": value}


def _as_cfg(section: dict) -> str:
    return "".join(
        f"{name}\n{{\n{_as_cfg(value)}}}\n" if isinstance(value, dict) else f"{name} = {value}\n"
        for name, value in section.items()
    )
