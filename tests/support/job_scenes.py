"""Made-up answers about workers that report their jobs."""

from __future__ import annotations

from tests.support.answer_builders import NOW, make_machine, make_target
from vacnet.api.answers import Machines
from vacnet.api.workers import JobRates

MIB = 1 << 20


def _target(name, workers, waiting, running=None, **rates):
    return make_target(
        name,
        "open" if waiting else "empty",
        share=1 / 12,
        stays=True,
        machines_running=workers,
        processors=workers,
        waiting=waiting,
        waiting_seconds=3000.0 if waiting else None,
        jobs=JobRates(**rates) if rates else None,
        jobs_running=running,
    )


TARGETS = (
    _target("billing", 4, 0, 1, done_per_minute=12, failed_per_minute=0, failed_per_hour=0),
    _target("exports", 2, 7, 2, done_per_minute=0, oldest_seconds=4000.0),
    _target("imports", 0, 0),
    _target(
        "mail", 6, 310, 6, done_per_minute=1180, failed_per_minute=4, failed_per_hour=37, oldest_seconds=16.0
    ),
    _target("no-reports", 3, 5),
    _target("partly", 8, 0, 3, done_per_minute=95, failed_per_minute=0, failed_per_hour=0, is_partial=True),
    *(_target(f"shop-{number}", 2, 0, 0, done_per_minute=number) for number in range(5)),
    _target(
        "thumbnails", 9, 12, 9, done_per_minute=40, failed_per_minute=9, failed_per_hour=9, oldest_seconds=9.0
    ),
)


def _worker(number, target, used_mib, state="", jobs=(None, None, None), **changes):
    return make_machine(
        number,
        target,
        "running",
        stays=True,
        kind="PR",
        memory_bytes=2048 * MIB,
        memory_used_bytes=used_mib and used_mib * MIB,
        worker_state=state,
        **dict(zip(("jobs_running", "jobs_done", "jobs_failed"), jobs, strict=True)),
        **changes,
    )


WORKERS = Machines(
    factory="vac01.example.org",
    time=NOW,
    machines=(
        _worker(0, "mail", 712, "busy", (1, 5120, 37), health="healthy"),
        _worker(
            1, "mail", 43, "unhealthy", (0, 8, 0), health="unhealthy", health_output="exit code 1: refused"
        ),
        _worker(2, "exports", 1950, "busy", (4, 17, None), leave_reason="not needed"),
        _worker(3, "exports", 180, "stuck", (0, 0, None)),
        _worker(4, "exports", 95, "silent", (None, 3, None)),
        _worker(5, "no-reports", None),
    ),
)
