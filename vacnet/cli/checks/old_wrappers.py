"""Finds unchanged copies of the pilots' wrappers that earlier releases installed, and that lose jobs."""

from __future__ import annotations

import shlex
from hashlib import sha256
from pathlib import Path

from vacnet.problems import Problem

_HARM = {
    "panda": "makes the pilot drop every job, and reports success",
    "dirac": "counts failed and rescheduled jobs as successes, so a broken host keeps taking more",
}
_PILOT_BY_DIGEST = {
    "430b3e2e9ad2487f311af48065fa7015373e84458989f518e9edd6556af9c638": "panda",
    "5403ad49949ec04b44342580b529424ea1f605714e34bce7807a3d40b8d77ef6": "panda",
    "3b8eff73ae50f138cd83f4c362c9e16030290af0e5d163f299c8b54a08ac4566": "dirac",
    "3d1ca7791eea490185e9d8736e05033eab71592f7350079df01dc39ddd7d69a2": "dirac",
}
"""Both wrappers had two versions up to 0.39, which differ only in their comments."""


def check_old_wrapper(path: Path, body: bytes) -> Problem | None:
    """Return a warning if `body`, which was read from `path`, is one of those wrappers."""
    pilot = _PILOT_BY_DIGEST.get(sha256(body).hexdigest())
    if pilot is None:
        return None
    return Problem(
        "user-data.old-wrapper",
        f"{path} is an old wrapper that {_HARM[pilot]}",
        f"run `vacnet files examples/pilot/{pilot} >{shlex.quote(str(path))}`, and compare this target with "
        f"`vacnet files examples/pilot/{pilot}.toml`",
    )
