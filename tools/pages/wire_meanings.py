"""Unit and meaning of each field of the messages, for the specification."""

from __future__ import annotations

from typing import Final

_PADDING = ("zeros", "makes the datagram long enough for the answer; the content is ignored")
_INSTANCE = "identifies a start of the factory; empty if not given"
_VERSION_MIN = ("version", "lowest frame version that the sender supports")
_VERSION_MAX = ("version", "highest frame version that the sender supports")
_IP = ("text", "IPv4 address, or IPv6 address as in RFC 5952; empty if unknown")
_PORT = ("UDP port", "0 if unknown")
_AGO = "deciseconds"

MEANINGS: Final[dict[str, dict[str, tuple[str, str]]]] = {
    "Window": {
        "number": ("count", "number of the window; 0 if the target was never tried"),
        "opener": ("name", "the factory that opened the window; empty for window 0"),
        "age": (_AGO, "time since the window was opened, rounded down"),
        "length": (_AGO, "duration of the back-off, which starts when the window is opened"),
        "streak": ("count", "consecutive windows that ended without a proof, including this one; 0 if woken"),
        "open": ("", "all tickets have been given out; never becomes false again"),
    },
    "Hold": {
        "number": ("count", "rises with each hold and release of the target; 0 means the same as null"),
        "author": ("name", "the factory where the order was given"),
        "age": (_AGO, "time since the order was given, rounded down"),
        "held": ("", "true to start no machines of the target in the whole space; false to release it"),
        "reason": ("text", "the reason; only shown to people"),
    },
    "TargetRow": {
        "target": ("name", "name of the target"),
        "version": ("version", "version of the factory at which it wrote this row"),
        "window": ("", "the factory's copy of the target's window"),
        "gone": ("", "the factory no longer offers the target"),
        "machines_running": ("machines", "machines that are running"),
        "machines_starting": ("machines", "machines that are being started"),
        "processors_running": ("processors", "processors of the running machines"),
        "processors_starting": ("processors", "processors of the machines that are being started"),
        "processors_claimed": ("processors", "processors reserved by a claim"),
        "can": (
            "machines",
            "machines that the factory could start now, considering vetoes, limits and its own back-off",
        ),
        "unproven": (
            "machines",
            "running or starting machines that have not proved yet, but may still do so in time",
        ),
        "proven_running": ("machines", "running machines that have proved that they have work"),
        "tickets": ("bit set", "bit k is set if the factory holds or has used ticket k of `window`"),
        "proofs": ("count", "machines with a ticket of `window` that proved"),
        "noworks": (
            "count",
            "machines with a ticket of `window` that ended with no work or an error of the target",
        ),
        "claim": ("ticket", "the claimed ticket of `window`; -1 if none; -2 if processors are reserved"),
        "claim_age": (_AGO, "time since the claim was made; null if there is none"),
        "message_code": (
            "code",
            (
                "shutdown code of the machine that ended last; 0 if none has ended; "
                "100 to 199 if the end does not tell whether there was work"
            ),
        ),
        "message_age": (_AGO, "time since that end"),
        "proof_age": (_AGO, "time since a machine last proved"),
        "proof_started_age": (_AGO, "time since the start of the youngest machine that proved"),
        "uncontradicted": (
            "count",
            "ends with no work or a target error since the start of the youngest machine that proved",
        ),
        "proof_at_age": (
            _AGO,
            "age at which a machine counts as proven; 0 if the target's definition sets it",
        ),
        "nowork_life": (_AGO, "the longest time that a recent machine ran before it found no work"),
        "error_code": ("code", "code of the last error that was this host's fault; 0 if none"),
        "error_age": (_AGO, "time since that error"),
        "verdict_age": (_AGO, "time since a machine last did well here"),
        "tried_hundredths": ("machines / 100", "machines with a verdict; the count decays over an hour"),
        "failed_hundredths": ("machines / 100", "machines that failed, decaying likewise"),
        "share_millionths": ("1e-6", "the target's share in this factory's settings, on any scale"),
        "digest": (
            "hash",
            "hash of the target's definition; if it differs, it is another target with the same name",
        ),
        "hold": ("", "the factory's copy of the target's hold; null if there has been none"),
        "starts": ("machines", "machines started since the factory started; only shown to people"),
        "found_hundredths": ("machines / 100", "machines that found work, decaying likewise"),
        "successors": ("machines", "unproven machines that took the place of one that had found work"),
        "asking": ("", "0: the target has no `work_command` here; 1: it has; 2 or more: it failed last time"),
        "waiting": ("jobs", "the last answer of `work_command` on this factory"),
        "waiting_age": (_AGO, "time since that answer"),
        "processors_awaited": (
            "processors",
            "that this factory is taking back from other targets for this one",
        ),
        "processors_leaving": ("processors", "of this target's machines that were asked to leave"),
        "processors_possible": (
            "processors",
            "that this factory could give to the target if it had no other machines; 0 if not known",
        ),
        "asking_time": (_AGO, "how long `work_command` took to give that answer"),
        "jobs_served": ("jobs", "that machines were started for; only differences have a meaning"),
        "jobs_unproven": (
            "jobs",
            "those of them whose machines have no verdict yet, or that long-running workers can run",
        ),
        "jobs_set_aside": ("jobs", "the part of the count that machines could not take, in this window"),
        "unneeded": ("tenths", "of this host that each other target cannot use, added up"),
        "marks": (
            "",
            (
                "bit 0: the host is unfit for the target, and asks last; bit 1: it is unfit or doubted; "
                "bit 2: long-running workers have taken or finished a job since the answer before; "
                "bit 3: the host can run its `settings_version`; bit 4: a command there waits until a worker "
                "of the highest `settings_version` has run"
            ),
        ),
        "use": ("", "what the target has had on this factory; left out while shares have no memory"),
        "running": ("jobs", "that workers which stay held at that answer; left out if they are not counted"),
        "rollout": ("", "the replacing of outdated machines on this factory; left out if all of it is 0"),
        "workers": ("", "this factory's long-running workers; left out if there are none"),
        "jobs": ("", "how the jobs are getting on; left out if nothing of that is known"),
        "replaced": ("", "left out unless any factory has replaced a faulty worker in the last two hours"),
        "replaced_age": ("deciseconds", "time since this factory last did so, within two hours"),
        "settings_version": (
            "",
            (
                "twice the number of the push that last changed what the target runs; after an edit, one "
                "more than twice that of the factory's last push; left out if neither is known"
            ),
        ),
    },
    "Jobs": {
        "done_per_minute": ("jobs", "attempts that have ended in the last minute; nil if unknown"),
        "failed_per_minute": ("jobs", "those of them that have failed; nil if unknown"),
        "failed_per_hour": ("jobs", "attempts that have failed in the last hour; nil if unknown"),
        "is_whole_queue": ("", "the broker has counted them for all workers, not just this factory's"),
        "oldest_seconds": (
            "seconds",
            "how long the oldest job had waited at this row's answer; nil if unknown",
        ),
    },
    "Replaced": {
        "streak": ("machines", "faulty workers that the space has replaced in a row without helping"),
        "was_unhealthy": ("", "the last of them had failed its health check; otherwise it was stuck"),
        "successor_works": ("", "a worker created here since then has shown that it lacks that fault"),
        "successor_is_faulty": ("", "one created here since any of them turned faulty in ten minutes"),
    },
    "Workers": {
        "count": ("machines", "long-running workers that were not asked to leave"),
        "processors": ("processors", "of those workers"),
        "reporting": ("machines", "those of them whose running jobs are known"),
        "jobs_running": ("jobs", "that those run"),
        "occupied": ("machines", "those that were not seen idle in the last 15 seconds"),
        "slots_occupied": ("jobs", "that those can run at once"),
        "faulty": ("machines", "those that are stuck or unhealthy, and that this factory could replace"),
    },
    "Rollout": {
        "restarts": ("", "how often a restart of the target was ordered: the highest number in any row"),
        "outdated": (
            "machines",
            "long-running workers and spare machines which are to be replaced, until they end",
        ),
        "on_trial": ("machines", "successors that have yet to show that they work"),
        "passed": ("machines", "successors that have shown it, and have not failed since"),
        "failed": ("machines", "successors that have failed, or could not be created"),
        "slots_outdated": ("jobs", "that the outdated machines can run, except those asked to leave"),
        "slots_on_trial": ("jobs", "that the successors on trial can run"),
        "slots_vacated": ("jobs", "of machines that were asked to leave before their successors ran"),
        "slots_largest": ("jobs", "that the largest outdated machine can run"),
        "has_lasted": ("", "whether a successor that passed here was started two minutes ago"),
        "can_vacate": ("", "whether a successor could start here if outdated machines left first"),
        "stopped": ("", "whether successors have failed here, and the space has stopped replacing"),
        "has_run": ("", "whether a machine has worked here since the target last changed what it runs"),
        "outdated_serving": ("machines", "the outdated ones that were not asked to leave; 0 if not known"),
        "at_start": (
            "machines",
            "that were here when the rollout began, less those that left for other reasons",
        ),
    },
    "Use": {
        "had_millionths": ("millionths", "processors x weight, as an average in which the past fades"),
        "correction_millionths": (
            "millionths",
            "what the target was promised here beyond its present share of what all targets had",
        ),
        "age": (_AGO, "time since these two held; the row's processors have been the same since"),
        "half_life": (_AGO, "the age at which use counts half"),
        "has_factor": ("", "whether the target's own share depends on its use"),
    },
    "FactoryRow": {
        "version": ("version", "version of the factory at which it wrote this row"),
        "advertise": (
            "address:port",
            "address for datagrams, IPv6 in brackets; if empty, the one that its own come from",
        ),
        "instance": ("random", _INSTANCE),
        "processors_total": ("processors", "processors that machines may use"),
        "processors_free": ("processors", "those of them that are free"),
        "weight_thousandths": ("1e-3", "worth of one processor in shares; 1000 by default, 0 in reserve"),
        "flags": ("bit set", "see the table of flags"),
        "deadline_in": (_AGO, "time until all machines must have ended; null if there is no deadline"),
        "rule_version": ("version", "version of the decision rules that the factory follows"),
        "settings_digest": ("hash", "always empty; older releases compare it unless it is empty"),
        "software_version": ("text", "version of the software; only shown to people"),
        "load_hundredths": ("1e-2", "load average over one minute; only shown to people"),
        "memory_free_mib": ("MiB", "free memory; only shown to people"),
        "disk_free_mib": ("MiB", "free disk space for machines; only shown to people"),
        "departed_age": (_AGO, "time since the factory said goodbye; null if it has not"),
        "common_digest": (
            "hash",
            "hash of the settings that all factories of a space should share; empty if not given",
        ),
        "note": ("", "why it drains, starts nothing or holds a target; printable, only shown to people"),
        "conditions": ("", "what is wrong there, the worst first; only shown to people; null: not known"),
        "shared": ("", "its version of what all hosts should share; null: not known"),
        "overflow_after_seconds": ("seconds", "how long jobs wait before it takes them; 0: not in reserve"),
        "processors_in_reserve": ("processors", "its free ones in reserve; left out of its other counts"),
    },
    "Shared": {
        "generation": ("", "the number of the last push of settings that it got; 0: none"),
        "push": ("random", "tells two pushes with the same number apart; empty: none"),
        "scope": ("hash", "stands for its sealing key and its processor architecture"),
        "contents": ("hash", "stands for its document *contents*; empty: not known yet"),
        "is_for_all": ("", "that push was addressed to all hosts"),
        "awaited": ("", "for each host that the push names and that lacks it, two bytes of its name's hash"),
    },
    "Condition": {
        "name": ("text", "a condition of `vacnet health`; printable"),
        "target": ("", "the target that it is about, or empty; printable"),
        "status": ("code", "1 for a warning, 2 if it is critical"),
        "age": (_AGO, "time since it began"),
    },
    "Announce": {
        "start": ("version", "the span is (start, end]"),
        "end": ("version", "the last version of the span"),
        "latest": ("version", "the sender's current version; if above `end`, there are more pages"),
        "urgent": ("", "receivers relay the rows to two others (only in an ANN)"),
        "factory": ("", "the row about the sender itself if its version is in the span; otherwise null"),
        "rows": ("", "all rows of targets with a version in the span, in ascending order"),
        "padding": _PADDING,
    },
    "Origin": {
        "name": ("name", "name of the factory whose rows these are"),
        "epoch": ("epoch", "epoch of that factory"),
        "start": ("version", "the span is (start, end]"),
        "end": ("version", "the last version of the span"),
        "latest": ("version", "the version up to which the sender has all rows"),
        "counter": ("count", "the highest known sequence number of the factory's datagrams"),
        "age": (_AGO, "time since that datagram arrived, rounded down"),
        "ip": _IP,
        "port": _PORT,
        "factory": ("", "the row about the factory itself if its version is in the span; otherwise null"),
        "rows": ("", "all rows of targets with a version in the span, in ascending order"),
    },
    "Rows": {
        "origins": ("", "spans of rows, each of one factory"),
        "last": ("", "this datagram completes the answer"),
    },
    "Sync": {
        "hashes": ("packed", "64 or 128 bucket hashes of 8 bytes each"),
        "ask": ("packed", "ids, of 8 bytes each, of the factories whose evidence of life is wanted"),
        "padding": _PADDING,
    },
    "Digest": {
        "buckets": (
            "bit set",
            "8 or 16 bytes, little-endian; bit b is set if all entries of bucket b are listed",
        ),
        "whole": ("", "all buckets that differ are listed"),
        "entries": ("packed", "the sender's versions, as entries of 16 bytes"),
        "evidence": ("packed", "evidence of life of the requested factories, 24 bytes each"),
    },
    "Pull": {
        "wants": ("packed", "entries of 16 bytes; rows of this epoch above `version` are wanted"),
        "padding": _PADDING,
    },
    "Rival": {
        "epoch": ("epoch", "epoch of the other incarnation"),
        "instance": ("random", "instance of the other incarnation; empty if unknown"),
        "ip": _IP,
        "port": _PORT,
        "age": (_AGO, "time since the other incarnation was heard"),
    },
    "Hello": {
        "nonce": ("random", "to be echoed"),
        "instance": ("random", _INSTANCE),
        "name": ("name", "name of the sender; empty if not given"),
        "version_min": _VERSION_MIN,
        "version_max": _VERSION_MAX,
        "rival": ("", "another known incarnation with the receiver's name; null if there is none"),
        "padding": _PADDING,
    },
    "Member": {"name": ("name", "name of a live factory"), "ip": _IP, "port": _PORT},
    "Welcome": {
        "echo": ("random", "the nonce of the HELLO or WELCOME that this answers"),
        "nonce": ("random", "to be echoed by a WELCOME; 0 if no echo is wanted"),
        "instance": ("random", _INSTANCE),
        "name": ("name", "name of the sender; empty if not given"),
        "version_min": _VERSION_MIN,
        "version_max": _VERSION_MAX,
        "rival": ("", "another known incarnation with the receiver's name; null if there is none"),
        "members": ("", "some live factories, which the receiver can greet"),
    },
    "Query": {
        "nonce": ("random", "to be echoed"),
        "topic": ("code", "what is requested; see the table of topics"),
        "after": ("key", "id or name of the last item received; empty to start with the first"),
        "padding": _PADDING,
    },
    "Machine": {
        "id": ("key", "id of the machine, unique on its factory"),
        "name": ("name", "name of the machine"),
        "uuid": ("bytes", "UUID of the machine, 16 bytes; empty if not given"),
        "target": ("name", "name of its target"),
        "kind": ("word", "`VM`, `DC`, `SC` or `PR`"),
        "state": ("word", "`created`, `starting`, `running`, `stopping` or `ended`"),
        "processors": ("processors", "processors of the machine"),
        "memory_mib": ("MiB", "memory of the machine"),
        "created_age": (_AGO, "time since it was created"),
        "started_age": (_AGO, "time since it started to run; null if it has not"),
        "ended_age": (_AGO, "time since it ended; null if it has not"),
        "deadline_in": (_AGO, "time until it must end; null if that has passed"),
        "cpu_deciseconds": (_AGO, "CPU time that it has used"),
        "efficiency_thousandths": ("1e-3", "CPU time divided by wall time and processors, since its start"),
        "recent_thousandths": ("1e-3", "the same for the last minutes"),
        "proven": ("", "it has proved that it has work"),
        "ticket": ("ticket", "the ticket with which it was started; -1 if none"),
        "outcome": ("word", "`ok`, `nowork`, `error` or `neutral`; empty if it has not ended"),
        "message": ("text", "its shutdown code and text, or why it is being stopped"),
        "by_vacnet": ("", "the factory wrote the message, not the machine"),
        "outdated": ("", "its target has changed what it runs since it was started"),
        "health": ("word", "`starting`, `healthy` or `unhealthy`; empty without a check, or if unknown"),
        "health_by_image": ("", "the check is the image's own"),
        "health_output": ("text", "how the last check failed; empty if it passed"),
        "worker_state": ("word", "what it does, such as `idle`, `busy` or `stuck`; empty if unknown"),
        "jobs_running": ("", "the jobs that it runs now; nil if unknown"),
        "jobs_done": ("", "the attempts that have ended in it, failed ones too; nil if unknown"),
        "jobs_failed": ("", "the attempts that have failed in it; nil if unknown"),
        "memory_used_bytes": ("", "the memory that counts against its limit; nil if unknown"),
    },
    "Detail": {"name": ("key", "words joined by dots"), "value": ("text", "only shown to people")},
    "Answer": {
        "echo": ("random", "the nonce of the QUERY"),
        "topic": ("code", "the topic of the QUERY"),
        "more": ("", "there are further items; if the answer has none, the QUERY was too short"),
        "machines": ("", "items of the topics about machines"),
        "details": ("", "items of the topic about details"),
    },
}
"""Unit and meaning of each field, by message type."""
