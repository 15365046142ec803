"""A stand-in for a PanDA server, and for the information system that describes its queue.

It speaks both interfaces of PanDAWMS/panda-server. The sources are `JobDispatcher.py`, `Protocol.py` and
`server/panda.py` as of March 2026 for the old one, and `api/v1/pilot_api.py` and `api/v1/common.py` as of
December 2026 for the new one.
"""

from __future__ import annotations

import gzip
import json
import shlex
import uuid
from urllib.parse import parse_qsl, urlencode

from tests.integration.pilots.experiment import Experiment, Request

QUEUE = "EXAMPLE_QUEUE"
ORIGIN = "example.pilot"
TRANSFORMATION = b'#!/bin/sh\nexec sh -c "$1"\n'
_SUCCESS = 0
_NO_JOBS = 20
_FAILED = 30
_NO_ROLE = 60
_STORAGE = {
    "name": "DISK",
    "id": 1,
    "state": "ACTIVE",
    "type": "DATADISK",
    "site": "EXAMPLE",
    "is_deterministic": True,
    "arprotocols": {"write_lan": [{"endpoint": "file://", "path": "/storage/", "id": 1}]},
}
_UNUSED = (
    "jobsetID",
    "homepackage",
    "swRelease",
    "cmtConfig",
    "inFiles",
    "GUID",
    "scopeIn",
    "fsize",
    "checksum",
)


class PandaServer(Experiment):
    port = 25443

    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        self.loses_reports = False
        """Whether its database fails to store the final state of a job."""
        self.transformation = f"{self.url}/trf/run"
        self.files["/trf/run"] = TRANSFORMATION
        self.files["/ddmendpoints.json"] = json.dumps({"DISK": _STORAGE}).encode()
        self.describe_queue()

    def describe_queue(self, *, state: str = "ACTIVE", timefloor_minutes: int = 0) -> None:
        activities = ("pr", "pw", "pl", "write_lan")
        queue = {
            "nickname": QUEUE,
            "panda_resource": QUEUE,
            "atlas_site": "EXAMPLE",
            "state": state,
            "status": "online",
            "resource_type": "GRID",
            "timefloor": timefloor_minutes,
            "corecount": 1,
            "maxwdir": 14000,
            "maxinputsize": 14000,
            "maxrss": 2000,
            "copytools": {"mv": {}},
            "acopytools": {activity: ["mv"] for activity in activities},
            "astorages": {activity: ["DISK"] for activity in activities},
            "params": {},
        }
        self.files[f"/queues/{QUEUE}.json"] = json.dumps(queue).encode()

    def answer(self, request: Request) -> tuple[int, bytes]:
        is_token_valid = request.login == "token" and request.headers["Origin"] == ORIGIN
        if "Authorization" in request.headers and not is_token_valid:
            return 403, b"ERROR : Token authentication failed. invalid token"
        fields = _fields(request.body)
        method = request.path.rpartition("/")[2]
        if request.path.startswith("/api/v1/"):
            return 200, json.dumps(self._answer_new(method, fields, request.login)).encode()
        answer = self._answer_old(method, fields, request.login)
        wants_json = "json" in request.headers.get("Accept", "")
        return 200, (json.dumps(answer) if wants_json else urlencode(answer)).encode()

    def _answer_new(self, method: str, fields: dict, login: str) -> dict:
        if method == "acquire_jobs":
            self.logins.append(login)
        if not login:
            return _failure("SSL secure connection is required")
        if method == "acquire_jobs":
            return self._acquire_jobs()
        if self.refuses:
            return _failure("production or pilot role required")
        if method != "update_job":
            return _success(None)
        if not self._store(fields["job_id"], fields["job_status"]):
            return _success({"StatusCode": _FAILED}, "Database error")  # as the real server does
        return _success({"StatusCode": _SUCCESS, "command": "NULL"})

    def _acquire_jobs(self) -> dict:
        """Only the message tells a refusal from an empty queue."""
        if self.refuses:
            return _failure("no production/pilot role in VOMS FQANs or non pilot owner")
        if (job := self.take()) is None:
            return _failure("No jobs in PanDA")
        return _success({"StatusCode": _SUCCESS, "jobs": [self._describe(*job)]})

    def _answer_old(self, method: str, fields: dict, login: str) -> dict:
        if method == "getJob":
            return self._get_job(login)
        if method != "updateJob":
            return {"StatusCode": _SUCCESS}
        if not self._store(int(fields["jobId"]), fields["state"]):
            return {"StatusCode": _FAILED}
        return {"StatusCode": _SUCCESS, "command": "NULL"}

    def _get_job(self, login: str) -> dict:
        self.logins.append(login)
        if self.refuses or not login:
            return {"StatusCode": _NO_ROLE}
        if (job := self.take()) is None:
            return {"StatusCode": _NO_JOBS}
        return {key: str(value) for key, value in self._describe(*job).items()} | {"StatusCode": _SUCCESS}

    def _store(self, number: int, state: str) -> bool:
        if state in {"finished", "failed"}:
            if self.loses_reports:
                return False
            self.reports.append((number, state))
        return True

    def _describe(self, number: int, script: str) -> dict:
        log = f"{number}.log.tgz"
        return dict.fromkeys(_UNUSED, "NULL") | {
            "StatusCode": _SUCCESS,
            "PandaID": number,
            "taskID": 1,
            "jobDefinitionID": 1,
            "jobName": f"job-{number}",
            "prodSourceLabel": "managed",
            "prodUserID": "user",
            "processingType": "test",
            "transformation": self.transformation,
            "jobPars": shlex.quote(script),
            "coreCount": 1,
            "attemptNr": 1,
            "outFiles": log,
            "logFile": log,
            "logGUID": str(uuid.uuid4()),
            "scopeLog": "test",
            "realDatasets": "test",
            "destinationDblock": "test",
            "ddmEndPointOut": "DISK",
        }


def _success(data: dict | None, message: str = "") -> dict:
    return {"success": True, "message": message, "data": data}


def _failure(message: str) -> dict:
    return {"success": False, "message": message, "data": None}


def _fields(body: bytes) -> dict:
    """Read a request: JSON, which may be compressed, or a form from an older pilot's curl."""
    if body.startswith(b"\x1f\x8b"):
        body = gzip.decompress(body)
    return json.loads(body) if body.startswith(b"{") else dict(parse_qsl(body.decode()))
