"""Restarts of a target, and how far the space is with replacing outdated machines."""

from __future__ import annotations

import msgspec

from vacnet.api.answers import Response
from vacnet.problems import Problem

NOT_LEAVING = "machines.not-leaving"
"""The code of the one problem of a rollout that says nothing about the new version."""


class RestartOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`POST /v1/targets/{target}/restart`. The body may be empty."""

    who: str = ""


class RestartState(Response, frozen=True, kw_only=True):
    """The response to `POST /v1/targets/{target}/restart`, which needs no body."""

    target: str
    number: int
    """How many times the target has been restarted in the space."""
    is_replaced: bool
    """Whether it has long-running workers or spare machines. vacnet does not replace other machines."""
    hold: str
    """Its hold in the space or on this host, during which no new machine starts. Empty if it is not held."""
    too_old: tuple[str, ...]
    """Factories that have the target, but whose release does not support restarts."""
    absent: tuple[str, ...]
    """Silent or stopped factories that have the target. They catch up when they are back."""


class HostRollout(msgspec.Struct, frozen=True, kw_only=True):
    """What one factory tells another about a target, for `GET /v1/space/rollout`."""

    target: str
    restarts: int
    is_settled: bool
    """Whether its revision includes all edits and restarts that it knows of, and it knows if it is behind."""
    checked_ago: float | None
    """Seconds since it last began to read the target's files; None: it has not."""
    revised_ago: float | None
    """Seconds since the revision changed; None: not since the factory started."""
    outdated: int
    on_trial: int
    is_vacated: bool
    """Whether the successor of a machine that has left is still to start."""
    has_run: bool
    problem: Problem | None
    is_latest: bool = False
    """Whether the factory's last push, or an edit since, has changed the target."""
    may_try: bool = False
    """Whether it has the newest version of long-running workers, and is neither held nor drained."""
    machine: str = ""
    """The id of a new machine that shows the problem."""
    awaits_jobs: bool = False
    """Whether the new version has yet to run enough jobs for a comparison with the old one."""
    is_too_large: bool = False
    """Whether the target's machines do not fit the host."""


class TargetRollout(msgspec.Struct, frozen=True, kw_only=True):
    """The replacement of one target's machines across the space."""

    name: str
    outdated: int
    """Long-running workers and spare machines that still have to be replaced."""
    on_trial: int
    """New machines that have not yet shown that they work."""
    has_run: bool
    """Whether a machine has worked since the target changed what it runs."""
    problem: Problem | None = None
    """Why the rollout has stopped."""
    problem_on: str = ""
    """The factory that reports `problem`."""
    problem_machine: str = ""
    """The id of a new machine on that factory whose output may explain `problem`."""
    waits_for: str = ""
    """What the rollout waits for, as in the target's `rollout`."""
    left_on: tuple[str, ...] = ()
    """Factories that have its workers or spare machines, but are absent or too old to replace them."""
    lacks_task_events: bool = False
    """Whether its command runs Celery without `-E`, so that failed tasks may have gone unnoticed."""
    awaits_trial: bool = False
    """With `try=1`: whether a worker has yet to show that the new version runs."""
    has_changed: bool = False
    """Whether what the target runs has changed since the wait began, or just before."""
    is_latest: bool = False
    """Whether the last push, or an edit since, has changed the target."""


class SpaceRollout(Response, frozen=True, kw_only=True):
    """`GET /v1/space/rollout` and `/v1/targets/{target}/rollout`, `waited` seconds after a change.

    With `try=1`, the space also starts one worker of each changed target of long-running workers, even if
    no job is waiting. Repeat the request at least once a minute until the rollout is over.
    """

    is_over: bool
    """Whether all live factories have noticed the change, and have nothing left to replace."""
    targets: tuple[TargetRollout, ...]
    """The target in the request. Without one, all targets that have just changed or have a rollout."""
    unconfirmed: tuple[str, ...]
    """Factories that have not noticed the change yet, are still pulling an image, or did not respond."""
    too_old: tuple[str, ...]
    """Live factories whose release does not replace machines."""
    absent: tuple[str, ...]
    """Silent or stopped factories."""
