"""What passes between the factory and a server whose container runs a program as it is.

Each is a file in the machine's directory, so a restart of the factory loses nothing. All functions block.

| request | meaning |
| --- | --- |
| `GET /launch` | the container's command and variables |
| `DELETE /launch` | the server has them |
| `GET /request` | `leave`, `stop` or nothing |
| `DELETE /booting` | the container has run for `fizzle_seconds` |

The secret of a server's URL is in its user_data, where the cloud's admins can read it. So the launch belongs
to the first client that asks, which names a random claim of its own. With that it can ask again if the answer
is lost. If somebody else was first, the server gets nothing, and reports that.
"""

from __future__ import annotations

import enum
import re
from contextlib import suppress
from pathlib import Path

from vacnet.disk import write_atomically
from vacnet.machines.directory import remove_secrets
from vacnet.machines.metadata_pages import BYTES, OK, Response, text
from vacnet.machines.metadata_router import Request
from vacnet.machines.spec import NEVER_ASKED
from vacnet.paths import exists

LAUNCH = "launch"
CLAIM_HEADER = "x-vacnet-claim"
_CLAIM = re.compile("[0-9a-f-]{36}")
_DONE = Response(204)


class Asked(enum.StrEnum):
    """What a container can be asked to do, the strongest first."""

    STOP = "stop"
    LEAVE = "leave"


def ask(home: Path, what: Asked) -> None:
    """Leave a request for a machine's server; raises `OSError`. An empty file fits on most full disks."""
    _file_of(home, what).touch()


def withdraw(home: Path, what: Asked) -> None:
    """Take a request back; raises `OSError`."""
    _file_of(home, what).unlink(missing_ok=True)


def _file_of(home: Path, what: Asked) -> Path:
    return home / f"asked-to-{what}"


def offer_launch(home: Path, launch: bytes) -> None:
    """Keep a machine's launch until its server has it; raises `OSError`."""
    write_atomically(home / LAUNCH, launch, 0o600, durable=True)


def is_launch_waiting(home: Path) -> bool:
    """Whether the server has yet to ask for its launch, and so has no container."""
    return exists(home / LAUNCH)


def remove_launch(home: Path) -> None:
    """Remove a launch that its server never took."""
    remove_secrets(home / LAUNCH, *home.glob(f"{LAUNCH}.*"))


def respond_to_server(request: Request, home: Path, *, may_launch: bool) -> Response | None:
    """Answer one of the requests above; None for any other. `may_launch`: the connection is safe enough."""
    match request.method, request.path:
        case "GET" | "DELETE", "/launch":
            return _launch(request, home) if may_launch else Response(403, b"this page needs TLS\n")
        case "GET", "/request":
            return text(next((what.value for what in Asked if exists(_file_of(home, what))), ""))
        case "DELETE", "/booting":
            (home / NEVER_ASKED).unlink(missing_ok=True)
            return _DONE
        case _:
            return None


def _launch(request: Request, home: Path) -> Response:
    claim = request.headers.get(CLAIM_HEADER, "")
    if not _CLAIM.fullmatch(claim):
        return Response(400, f"{CLAIM_HEADER} must be a UUID\n".encode())
    claimed = home / f"{LAUNCH}.{claim}"
    if request.method == "DELETE":
        claimed.unlink(missing_ok=True)
        return _DONE
    with suppress(FileNotFoundError):
        (home / LAUNCH).rename(claimed)
    try:
        return Response(OK, claimed.read_bytes(), BYTES, {"Cache-Control": "no-store"})
    except FileNotFoundError:
        return Response(410, b"this page is given out only once\n")
