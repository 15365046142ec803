"""A stand-in for a PanDA server, and for the information system that describes its queue.

Sources: `JobDispatcher.py`, `Protocol.py` and `server/panda.py` of PanDAWMS/panda-server, as of March 2026.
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
        match request.path.rpartition("/")[2]:
            case "getJob":
                answer = self._get_job(request.login)
            case "updateJob":
                if fields["state"] in {"finished", "failed"}:
                    self.reports.append((int(fields["jobId"]), fields["state"]))
                answer = {"StatusCode": _SUCCESS, "command": "NULL"}
            case _:
                answer = {"StatusCode": _SUCCESS}
        wants_json = "json" in request.headers.get("Accept", "")
        return 200, (json.dumps(answer) if wants_json else urlencode(answer)).encode()

    def _get_job(self, login: str) -> dict:
        self.logins.append(login)
        if self.refuses or not login:
            return {"StatusCode": _NO_ROLE}
        if (job := self.take()) is None:
            return {"StatusCode": _NO_JOBS}
        number, script = job
        log = f"{number}.log.tgz"
        return dict.fromkeys(_UNUSED, "NULL") | {
            "StatusCode": _SUCCESS,
            "PandaID": str(number),
            "taskID": "1",
            "jobDefinitionID": "1",
            "jobName": f"job-{number}",
            "prodSourceLabel": "managed",
            "prodUserID": "user",
            "processingType": "test",
            "transformation": self.transformation,
            "jobPars": shlex.quote(script),
            "coreCount": "1",
            "attemptNr": "1",
            "outFiles": log,
            "logFile": log,
            "logGUID": str(uuid.uuid4()),
            "scopeLog": "test",
            "realDatasets": "test",
            "destinationDblock": "test",
            "ddmEndPointOut": "DISK",
        }


def _fields(body: bytes) -> dict:
    """Read a request: compressed JSON from today's pilot, or a form from curl."""
    if body.startswith(b"\x1f\x8b"):
        return json.loads(gzip.decompress(body))
    return dict(parse_qsl(body.decode()))
