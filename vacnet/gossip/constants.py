"""The numbers of the protocol, each with its unit and the reason for its value.

Run `python -m tools.pages` after a change: the constants and the texts below them are copied to
`protocol/SPEC.md`. Bounds are checked when a datagram arrives, before anything is stored.
"""

from __future__ import annotations

from typing import Any, Final

U32_MAX: Final = (1 << 32) - 1
"""The largest 4-byte integer of MessagePack, and so the largest version and age."""
U64_MAX: Final = (1 << 64) - 1
"""The largest integer of MessagePack."""

# -- sizes of a datagram ---------------------------------------------------------------------------

DATAGRAM_BYTES_MAX: Final = 1200
"""The UDP payload that any path must carry (RFC 9000 section 14). IPv6's smallest packet leaves 1,232."""
HEADER_BYTES: Final = 28
"""Two magic bytes, version, type, key id, sender, epoch, sequence number."""
TAG_BYTES: Final = 16
"""128 bits, like truncated HMACs (RFC 2104 section 5) and every AEAD of TLS 1.3."""
DATAGRAM_BYTES_MIN: Final = HEADER_BYTES + TAG_BYTES
"""Header and tag with an empty body."""
BODY_BYTES_MAX: Final = DATAGRAM_BYTES_MAX - HEADER_BYTES - TAG_BYTES
"""The largest datagram without header and tag."""
BEAT_PADDING_BYTES: Final = 1
"""Makes a heartbeat as long as the shortest challenge, 54 bytes: no answer is longer than its request."""
HELLO_BYTES: Final = 400
"""A HELLO is padded to this, so that the WELCOME need not be longer (RFC 9000 section 8.1)."""

# -- bounds of what is known -----------------------------------------------------------------------

FACTORIES_MAX: Final = 10_000
"""The largest space for which the protocol's load was calculated (`docs/development/gossip.md`)."""
TARGETS_MAX: Final = 256
"""Targets of one factory. Sites with Vac had 5 to 25."""
FACTORY_NAME_BYTES_MAX: Final = 253
"""The longest host name (RFC 1035)."""
TARGET_NAME_BYTES_MAX: Final = 63
"""The longest label in a host name (RFC 1035), because the names of machines contain the target's."""
DIGEST_BYTES_MAX: Final = 16
"""128 bits, like the tag. Digests of settings are only compared."""
INSTANCE_BYTES: Final = 8
"""64 random bits, like a nonce, so that no two starts of a factory share them."""
TEXT_BYTES_MAX: Final = 64
"""Addresses and software versions. The longest `[IPv6%zone]:port` has 63 bytes."""
ITEM_KEY_BYTES_MAX: Final = 128
"""The name of a detail, or a machine's id: 10 digits for the time, the target (up to 63 bytes), a number."""
LINE_BYTES_MAX: Final = 128
"""How a machine ended, or a factory's note, cut to one line. Up to 1 KiB of `shutdown_message` is read."""
WORD_BYTES_MAX: Final = 16
"""A state, kind or outcome. The longest has ten bytes."""
DETAIL_BYTES_MAX: Final = 256
"""A sentence. In memberlist, everything that a node says about itself has 512 bytes."""
EPOCH_MAX: Final = U32_MAX - 1
"""One less than the largest u32, so that any valid epoch can be raised."""

# -- liveness --------------------------------------------------------------------------------------

LIVE_BEATS: Final = 3
"""A factory is silent after this many heartbeats. memberlist and Serf wait 4 x log10(N) probes of 1 s."""
FORGET_SECONDS: Final = 86_400.0
"""A silent factory is forgotten after a day, like in Serf and chitchat."""
DEPARTED_COUNTED_SECONDS: Final = 600.0
"""The machines of a factory that said goodbye count for another ten minutes, longer than a reboot takes."""
RELAY_AGE_SECONDS: Final = 1.0
"""Added to the age of relayed evidence. So a delay of up to a second makes no dead factory look alive."""
SAME_TIME_SECONDS: Final = 1.0
"""Times in a row that differ by less are considered equal, because decisions need no better precision."""

# -- timers ----------------------------------------------------------------------------------------

SYNC_SECONDS: Final = (0.9, 1.1)
"""Time between two syncs. It is a second, like chitchat's interval and memberlist's probe."""
SYNC_SILENT_EVERY: Final = 10
"""One sync in ten goes to a silent factory, which heals partitions. Serf retries failed members likewise."""
NEXT_PAGE_SECONDS: Final = 0.1
"""Delay of the next sync if there is more to fetch: half of memberlist's interval for gossip, 200 ms."""
COALESCE_SECONDS: Final = 2.0
"""How long changes that are not urgent are collected. 1,000 factories then send one at most 500 a second."""
REPEAT_SECONDS: Final = 10.0
"""An announcement is repeated with urgent ones for so long. Later, two heartbeats have revealed any gap."""
JITTER: Final = 0.1
"""Heartbeats and greetings vary by this part, so that they do not synchronize (Floyd and Jacobson 1994)."""
SWEEP_BEATS: Final = 0.2
"""Heartbeats between two checks for silent factories: a fifteenth of LIVE_BEATS."""
HELLO_FIRST_SECONDS: Final = 1.0
"""Time before a greeting is repeated: the first retransmission timeout of RFC 6298 section 2.1."""
HELLO_CEILING_SECONDS: Final = (3.0, 60.0)
"""Limits of the longest pause, which is a second for each unanswered address: one HELLO a second in total."""
CHALLENGE_GAP_SECONDS: Final = 0.5
"""Time between two challenges to one address: half of HELLO_FIRST_SECONDS, so that every retry gets one."""
NONCE_SECONDS: Final = 30.0
"""How long a nonce is valid. STUN waits 39.5 s for an answer (RFC 8489 section 6.2.1)."""
GAP_WAIT_SECONDS: Final = 0.03
"""Time before missing rows are pulled. Reordered datagrams arrive sooner (see RFC 9002 section 6.1.2)."""
PULL_GAP_SECONDS: Final = 0.3
"""Time between two pulls of one factory's rows: a round trip between continents."""
RIVAL_WAIT_SECONDS: Final = (1.0, 60.0)
"""How long a rival has to answer, doubled with each jump: the limits of RFC 6298 section 2."""
EPOCH_STEP_MAX: Final = 4096
"""The largest random step of an epoch. Epochs are in seconds, so a restart exceeds it after about an hour."""
PAST_SECONDS: Final = 3.0
"""An incarnation heard this long after my start is not my own past: delay and rounding add less."""
CONFLICT_SECONDS: Final = 60.0
"""A name conflict ends so long after its last proof: six times the interval of RFC 3927 section 2.5."""
WARNING_SECONDS: Final = 10.0
"""Time between two warnings of one kind, like between two defences of an address in RFC 3927."""

# -- requests of observers, and QUERY --------------------------------------------------------------

REQUESTS_PER_SECOND: Final = 200.0
"""Requests answered to one address; as many may come in a burst. 1,000 factories (500 datagrams) take 3 s."""
REQUESTS_PER_SECOND_ALL: Final = 500.0
"""Requests answered in total: a quarter of NORMAL_PER_SECOND, so that observers delay nothing else."""
UNPROVED_PER_SECOND: Final = 1_000.0
"""Greetings answered to senders that are not linked: half of NORMAL_PER_SECOND, in case they are replayed."""
OBSERVERS_MAX: Final = 256
"""Addresses whose rate is remembered. BIND's response rate limiting starts with 500 entries."""

# -- queues and pages ------------------------------------------------------------------------------

REPLAY_BITS: Final = 128
"""Size of the replay window (RFC 6479). It is small, because one sender's datagrams are rarely reordered."""
NONCES_MAX: Final = 16_384
"""More than FACTORIES_MAX, because all factories may be greeted at once."""
SENDER_WARNING_SECONDS: Final = 300.0
"""Time between two warnings about one address. A factory with a wrong key may send every second for days."""
SENDER_PATIENCE_SECONDS: Final = 10.0
"""Time before an unexpected address is reported. Factories keep greeting, but somebody may test only once."""
SENDER_SHOWN_SECONDS: Final = 150.0
"""An address is shown for so long after its last datagram: two of the longest pauses between greetings."""
SENDER_WARNINGS_GAP_SECONDS: Final = 1.0
"""Time between two such warnings about any addresses, because addresses can be forged."""
SENDERS_MAX: Final = 64
"""Addresses that are reported one by one: more than fit on a screen."""
CHALLENGED_MAX: Final = 1_024
"""Addresses whose last challenge is remembered: twice the 500 entries of BIND's response rate limiting."""
SAVED_MEMBERS_MAX: Final = 256
"""Known factories that are saved for the next start. One that answers is enough, because it names others."""
SEEDS_MAX: Final = 2 * FACTORIES_MAX
"""Addresses to greet. Each factory may have a configured one and an advertised one."""
SOURCES_MAX: Final = 4
"""Addresses from which datagrams of one factory are accepted: IPv4 and IPv6 on two interfaces."""
WAITING_SPANS_MAX: Final = 256
"""Spans that wait for the one before them: 300 kB, and more than two answers of ROWS_PAGES_MAX."""
BUCKETS: Final = 64
"""512 bytes of hashes in a SYNC. With 1,000 factories, a bucket has 16 of them."""
BUCKETS_LARGE: Final = 128
"""1,024 bytes of hashes, the most that fits into a datagram."""
BUCKETS_LARGE_ABOVE: Final = 2_000
"""With more factories, each of 64 buckets would have more than half of ENTRIES_MAX."""
ENTRIES_MAX: Final = 56
"""Entries of 16 bytes in a DIGEST or PULL. A DIGEST also has room for evidence."""
EVIDENCE_MAX: Final = 8
"""Factories that a SYNC asks about. Each takes 24 bytes in the DIGEST."""
CONDITIONS_MAX: Final = 12
"""Conditions in a factory's row."""
CONDITIONS_BYTES_MAX: Final = 192
"""Their names and targets together, so that the row always fits into a datagram."""
AWAITED_MAX: Final = 32
"""Hosts that a row names as lacking a push, with two bytes each. A push to all hosts needs no names."""
ROWS_MAX: Final = 64
"""Rows or origins in one datagram. In practice, no more than 25 fit."""
U7_MAX: Final = 127
"""The largest number that takes one byte."""
CODE_MAX: Final = 65_535
"""The largest 2-byte integer of MessagePack, for codes, flags and rule versions."""
USE_MAX: Final = 1 << 50
"""Past use in millionths: a million processors of weight 1,000. A double holds it exactly."""
ASK_AFTER_BEATS: Final = 1.5
"""Others are asked about a factory that was silent for so many heartbeats: half of LIVE_BEATS."""
RELAYS: Final = 2
"""Relays of an urgent row by each receiver. With 1 % loss, 99 % of 1,000 factories have it in 50 ms."""
ROWS_PAGES_MAX: Final = 64
"""Datagrams that answer one PULL: enough for 256 long rows, and fewer than the 92 in a default buffer."""
MEMBERS_MAX: Final = 16
"""Members that a WELCOME names. With names of 50 bytes, they fill a datagram."""
URGENT_PER_SECOND: Final = 20_000.0
"""A tenth of what a sender can do, at 4 to 5 us for a datagram (measured)."""
NORMAL_PER_SECOND: Final = 2_000.0
"""A tenth of URGENT_PER_SECOND, so that urgent datagrams never have to wait for others."""
QUEUE_MAX: Final = 2 * FACTORIES_MAX
"""Datagrams that wait to be sent. If there are more, the oldest are dropped, and syncs repair the loss."""


def heartbeat_seconds(factories: int) -> float:
    """Return the heartbeat interval of a space: a second for every 50 factories, within 5 and 60."""
    return min(60.0, max(5.0, factories / 50))


def bucket_count(factories: int) -> int:
    """Return how many bucket hashes a SYNC has."""
    return BUCKETS_LARGE if factories > BUCKETS_LARGE_ABOVE else BUCKETS


def make_room(items: dict[Any, Any], limit: int) -> None:
    """Drop the oldest item of a dictionary that has `limit` items."""
    if len(items) >= limit:
        del items[next(iter(items))]
