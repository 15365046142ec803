"""Finds unchanged copies of the pilots' wrappers that earlier releases installed, and that misreport jobs."""

from __future__ import annotations

import shlex
from hashlib import sha256
from pathlib import Path

from vacnet.problems import Problem

_DROPS = ("panda", "makes the pilot drop every job, and reports success")
_MISREADS = ("panda", "reports successful jobs and empty queues as failures with newer pilots, such as 3.15")
_MISCOUNTS = ("dirac", "counts failed and rescheduled jobs as successes, so a broken host keeps taking more")
_PILOT_AND_HARM_BY_DIGEST = {
    # Both wrappers had two versions up to 0.39, which differ only in their comments.
    "430b3e2e9ad2487f311af48065fa7015373e84458989f518e9edd6556af9c638": _DROPS,
    "5403ad49949ec04b44342580b529424ea1f605714e34bce7807a3d40b8d77ef6": _DROPS,
    "3b8eff73ae50f138cd83f4c362c9e16030290af0e5d163f299c8b54a08ac4566": _MISCOUNTS,
    "3d1ca7791eea490185e9d8736e05033eab71592f7350079df01dc39ddd7d69a2": _MISCOUNTS,
    # The version of 0.40 to 0.44, and two of 0.45.
    "7621f8405bca5eca66857941ae2578f94e8f89bf6ed1b2861ef351be70765b5e": _MISREADS,
    "c637dc1ff70f0fe79149580093fa187c9e8592f85bf33af4fc1d422755ecee4c": _MISREADS,
    "9b3655ba148434a3cff6fb4c6f8ef7cea2e4bd08ce5b2c007c5f02d6a16cbfb7": _MISREADS,
}


def check_old_wrapper(path: Path, body: bytes) -> Problem | None:
    """Return a warning if `body`, which was read from `path`, is one of those wrappers."""
    known = _PILOT_AND_HARM_BY_DIGEST.get(sha256(body).hexdigest())
    if known is None:
        return None
    pilot, harm = known
    return Problem(
        "user-data.old-wrapper",
        f"{path} is an old wrapper that {harm}",
        f"run `vacnet files examples/pilot/{pilot} >{shlex.quote(str(path))}`, and compare this target with "
        f"`vacnet files examples/pilot/{pilot}.toml`",
    )
