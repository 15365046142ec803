"""For every row of the life-cycle table that has fault points, the way to it."""

import asyncio

from msgspec.structs import replace

from tests.unit.machines.kills import TARGET, Story
from tools.waiting import eventually
from vacnet.agent.events import AskToLeave
from vacnet.machines.machine import REMOVED
from vacnet.outcomes import SPARE_NOT_NEEDED

ENGINE_STARTED = "starting-next.engine.start.after"
AWAY = "toy: connection refused"


async def _start(stage):
    stage.end(await stage.start(), "300 exit code 3")


async def _start_only(stage):
    await stage.start()


async def _request_and_wait(stage):
    stage.request()
    await eventually(lambda: stage.harness.events_of("uuid-1") != [])


async def _sources_away(stage):
    stage.harness.sources.away = "https://example.org: HTTP 503"
    await _request_and_wait(stage)
    stage.harness.sources.away = ""


async def _engine_away(stage):
    stage.harness.engine.away_for_starts = AWAY
    await _request_and_wait(stage)
    stage.harness.engine.away_for_starts = ""


async def _engine_refuses(stage):
    stage.harness.engine.refusal = "exec format error"
    await _request_and_wait(stage)
    stage.harness.engine.refusal = ""


def _at_once(do):
    """Do something to a machine that was just wished for."""

    async def script(stage):
        stage.request()
        do(stage)
        await eventually(lambda: stage.harness.events_of("uuid-1") != [])
        for machine_id in stage.harness.engine.running:
            stage.end(machine_id)

    return script


def _while_fetching(do):
    """Do something while user_data is being fetched: it is heard before the engine is asked."""

    async def script(stage):
        gate = stage.harness.sources.close_gate()
        stage.request()
        await eventually(lambda: stage.harness.sources.waiting > 0)
        do(stage)
        gate.set()
        await eventually(lambda: stage.harness.events_of("uuid-1") != [])
        for machine_id in stage.harness.engine.running:
            stage.end(machine_id)

    return script


def _stop(stage):
    stage.manager.stop("uuid-1", "drain")


def _lower(stage):
    stage.manager.lower_deadline(stage.harness.clock.boot + 300.0)


async def _started_and_lowered(stage):
    machine_id = await stage.start()
    before = stage.manager.live()[0].deadline
    _lower(stage)
    await eventually(lambda: stage.manager.live()[0].deadline < before)
    stage.end(machine_id)


async def _asked_to_leave(stage):
    machine_id = await stage.harness.started(stage.manager, "uuid-1", replace(TARGET, idle_seconds=60))
    stage.manager.ask_to_leave(AskToLeave("uuid-1", stage.harness.clock.boot, "", "it is not needed"))
    await eventually(lambda: machine_id in stage.harness.engine.asked)
    stage.end(machine_id)


async def _proved(stage):
    machine_id = await stage.start()
    stage.harness.prove(machine_id)
    await eventually(lambda: "MachineProved" in stage.harness.events_of("uuid-1"))
    stage.end(machine_id)


async def _stopped(stage):
    await stage.stopped(await stage.start())


async def _vanished(stage):
    machine_id = await stage.start()
    stage.truth[machine_id] = f"100 {REMOVED}"
    stage.harness.engine.vanish(machine_id)


async def _stopped_and_vanished(stage):
    stage.harness.engine.keeps_ended = False
    await stage.stopped(await stage.start())


async def _stop_unheard(stage):
    machine_id = await stage.start()
    stage.harness.engine.away = AWAY
    stage.truth[machine_id] = "100 drain"
    _stop(stage)
    await eventually(lambda: any(view.state == "stopping" for view in stage.manager.live()))
    return machine_id


def _failed_to_stop(stage, machine_id):
    """Tell whether a try to stop this machine has failed: another machine's failure says nothing of it."""
    failed = (note.fields for note in stage.harness.notes if note.name == "machine.step-failed")
    return any(fields["id"] == machine_id and fields["step"].endswith("engine.stop") for fields in failed)


async def _stop_heard_late(stage):
    machine_id = await _stop_unheard(stage)
    await eventually(lambda: _failed_to_stop(stage, machine_id))
    stage.harness.engine.away = ""
    await eventually(lambda: machine_id not in stage.harness.engine.running)


async def _proved_while_stopping(stage):
    machine_id = await _stop_unheard(stage)
    stage.harness.prove(machine_id)
    await eventually(lambda: "MachineProved" in stage.harness.events_of("uuid-1"))
    stage.harness.engine.away = ""


async def _reprieved(stage):
    machine_id, engine = await stage.start(), stage.harness.engine
    engine.grace_over = asyncio.Event()
    stage.manager.stop("uuid-1", SPARE_NOT_NEEDED)
    await eventually(lambda: machine_id in engine.stops)
    stage.harness.prove(machine_id)
    try:
        await eventually(lambda: machine_id in engine.cancelled_stops)
    finally:
        engine.grace_over.set()
    stage.end(machine_id)


async def _end_while_down(stage):
    for machine_id in stage.harness.engine.running:
        stage.end(machine_id, "300 exit code 3")


async def _lose_record(stage):
    await stage.lose_record()


async def _lose_record_and_end(stage):
    await stage.lose_record()
    await _end_while_down(stage)


async def _go_away(stage):
    stage.harness.engine.away = AWAY


async def _end_all(stage):
    for machine_id in stage.harness.engine.running:
        stage.end(machine_id)


async def _stop_unseen(stage):
    """End a machine of which only the record is seen: what the engine then shows is left over."""
    _stop(stage)
    await eventually(lambda: stage.harness.events_of("uuid-1") == ["MachineEnded"])
    stage.harness.engine.away = ""


async def _wait(_stage):
    """Let the second manager alone."""


STORIES = {
    "absent-wanted": Story(first=_start),
    "absent-found": Story(first=_start_only, down=_lose_record, then=_end_all),
    "absent-over": Story(first=_start_only, down=_lose_record_and_end, then=_wait),
    "created-next": Story(first=_start),
    "created-not-now": Story(first=_sources_away),
    "created-stop": Story(first=_at_once(_stop)),
    "created-lowered": Story(first=_at_once(_lower)),
    "created-found": Story(first=_start_only, killed_at=ENGINE_STARTED, then=_end_all),
    "created-over": Story(first=_start_only, killed_at=ENGINE_STARTED, down=_end_while_down, then=_wait),
    "created-gone": Story(first=_start_only, killed_at="starting-next.engine.start.before", then=_wait),
    "starting-next": Story(first=_start),
    "starting-not-now": Story(first=_engine_away),
    "starting-refused": Story(first=_engine_refuses),
    "starting-stop": Story(first=_while_fetching(_stop)),
    "starting-lowered": Story(first=_while_fetching(_lower)),
    "running-proved": Story(first=_proved),
    "running-lowered": Story(first=_started_and_lowered),
    "running-leave": Story(first=_asked_to_leave),
    "running-stop": Story(first=_stopped),
    "running-over": Story(first=_start),
    "running-gone": Story(first=_vanished),
    "stopping-next": Story(first=_stopped),
    "stopping-found": Story(first=_stop_heard_late),
    "stopping-proved": Story(first=_proved_while_stopping),
    "stopping-reprieved": Story(first=_reprieved),
    "stopping-over": Story(first=_stopped),
    "stopping-gone": Story(first=_stopped_and_vanished),
    "ended-found": Story(first=_start_only, killed_at=ENGINE_STARTED, down=_go_away, then=_stop_unseen),
    "ended-over": Story(first=_start, killed_at="running-over.record.finish.after", then=_wait),
}
