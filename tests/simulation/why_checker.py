"""Checks the proof of `vacnet why --json`: works out every number again, from the numbers beside it.

It knows the rules of `docs/development/decisions/by-hand.md` and, of vacnet's code, only two constants.
"""

from __future__ import annotations

import hashlib
import math
from typing import Any

from vacnet.decide.backoff import PROOFS_PER_NOWORK, UNCONTRADICTED_MIN

Facts = dict[str, Any]
MASK = (1 << 64) - 1
TICKETS = 64


def lot(target, window, factory, ticket):
    key = f"{target}\0{window['number']}\0{window['opener']}\0{factory}".encode()
    base = int.from_bytes(hashlib.blake2b(key, digest_size=8, person=b"vacnet-rank").digest(), "big")
    z = (base + (ticket + 1) * 0x9E3779B97F4A7C15) & MASK
    z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & MASK
    z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & MASK
    return f"{z ^ (z >> 31):016x}"


def state(window, queue):
    plain = state_by_machines(window)
    if queue is None or (queue["waiting"] is None and not queue["is_expected"]):
        return plain
    if queue["waiting"] is None:
        return plain if plain == "back-off" else "empty"
    if not queue["waiting"]:
        return "empty"
    return plain if plain == "back-off" or (plain == "probing" and window["streak"]) else "open"


def state_by_machines(window):
    if window["open"] or (window["ends_in"] <= 0 and out(window) >= TICKETS):
        return "open"
    if window["ends_in"] > 0:
        return "back-off"
    return "growing" if window["proofs"] else "probing"


def too_many_wait(window, working):
    waiting = window["machines_waiting"]
    return waiting >= UNCONTRADICTED_MIN and waiting > working / PROOFS_PER_NOWORK


def seems_empty(why):
    window = why["window"]
    live = [one for one in why["has"] if one["live"]]
    hosts = sum(one["machines_waiting"] > 0 for one in live)
    if hosts == 1 and any(one["proven"] and not one["machines_waiting"] for one in live):
        return False
    return window["machines_waiting"] >= max(UNCONTRADICTED_MIN, window["unproven"] / 2)


def allowance(window, growth):
    if growth["seems_empty"]:
        return 0
    gained = 0 if too_many_wait(window, growth["proven"]) else window["gain"] * growth["proven"]
    return max(4, 0.05 * growth["processors"], gained)


def out(window):
    if window["proofs"] and not window["open"] and too_many_wait(window, window["proofs"]):
        return 0
    return min(TICKETS, 1 + int(window["gain"] + 1) * int(window["proofs"]))


def next_ticket(why):
    if why["window"]["state"] == "back-off":
        return 0
    if why["window"]["state"] == "empty":
        return -1
    gone = {ticket for has in why["has"] for ticket in [*has["tickets"], has["claim"]]}
    return min(set(range(out(why["window"]))) - gone, default=-1)


def order(why):
    if why["window"]["state"] == "open" or next_ticket(why) < 0:
        return []
    able = [has["factory"] for has in why["has"] if has["live"] and has["can"] > 0]
    lots = sorted((lot(why["target"], why["window"], name, next_ticket(why)), name) for name in able)
    return [{"factory": name, "lot": drawn, "rank": rank} for rank, (drawn, name) in enumerate(lots)]


def chosen(choice):
    lots, room = choice["lots"], choice["running"] + choice["free"]
    share = sum(x["share"] for x in lots)
    dues = [x["share"] / share * room + x["ending"] for x in lots]
    lacks = [max(0.0, due - x["running"]) for due, x in zip(dues, lots, strict=True)]
    groups = {}
    for due, x in zip(dues, lots, strict=True):
        groups[x["group"]] = groups.get(x["group"], 0.0) + due - x["running"]
    groups = {name: max(0.0, lack) for name, lack in groups.items()}
    if not any(groups.values()):
        groups = {name: sum(x["share"] for x in lots if x["group"] == name) for name in groups}
    weights = []
    for n, x in enumerate(lots):
        members = [m for m, y in enumerate(lots) if y["group"] == x["group"]]
        lacking = any(lacks[m] for m in members)
        parts = {m: lacks[m] if lacking else lots[m]["share"] for m in members}
        weights.append(groups[x["group"]] * parts[n] / sum(parts.values()))
    mark = choice["mark"] * sum(weights)
    lies = (n for n, end in enumerate(_ends(weights)) if mark < end)
    return str(lots[next(lies, -1)]["target"])


def kept(target, facts):
    """Return what a large target lacks, and how many factories may keep room for it."""
    quota, lacks, groups = facts["quota"], dict[str, float](), dict[str, float]()
    share = sum(x["share"] for x in quota["contenders"])
    for x in quota["contenders"]:
        lacks[x["target"]] = x["share"] / share * quota["capacity"] - x["running"]
        groups[x["group"]] = groups.get(x["group"], 0.0) + lacks[x["target"]]
    of_group = next(groups[x["group"]] for x in quota["contenders"] if x["target"] == target)
    lack = max(0.0, min(lacks[target], of_group)) + quota["unused"]
    return lack, max(0, min(math.ceil(lack / quota["size"]), int(quota["startable"]), int(quota["left"])))


def startable(why):
    window, growth = why["window"], why["growth"]
    if growth:
        missing = growth["allowance"] - growth["unproven"]
        return max(0, math.ceil(missing))
    others = [has for has in why["has"] if has["factory"] != why["factory"]]
    gone = {ticket for has in why["has"] for ticket in has["tickets"]} | {has["claim"] for has in others}
    return 0 if window["state"] in {"back-off", "empty"} else len(set(range(out(window))) - gone)


def _ends(weights):
    return [sum(weights[: n + 1]) for n in range(len(weights))]


def wrong(why):
    """Return what does not follow from what stands beside it."""
    window, growth = why["window"], why["growth"]
    found = []
    for name in ("proofs", "noworks", "machines_waiting"):
        found += [name] if sum(has[name] for has in why["has"]) != window[name] else []
    found += ["state"] if state(window, why["queue"]) != window["state"] else []
    found += ["next_ticket"] if next_ticket(why) != why["next_ticket"] else []
    able = {one["factory"] for one in why["has"] if one["live"] and one["can"]}
    found += ["host_order"] if why["host_order"] and set(why["host_order"]) != able else []
    found += ["candidates"] if ([] if why["host_order"] else order(why)) != why["candidates"] else []
    if growth:
        allowed = allowance(window, growth)
        found += ["seems_empty"] if seems_empty(why) != growth["seems_empty"] else []
        chance = (allowed - growth["unproven"]) / max(1, growth["candidates"])
        if (queue := why["queue"]) and queue["waiting"] is not None:
            allowed = queue["waiting"]
            chance = 4 * (allowed - growth["unproven"] - queue["claimed"]) / max(1, growth["candidates"])
        found += ["allowance"] if not math.isclose(allowed, growth["allowance"]) else []
        found += ["chance"] if not math.isclose(min(1.0, max(0.0, chance)), growth["chance"]) else []
    if why["kept"]:
        lack, allowed = kept(why["target"], why["kept"])
        found += ["lack"] if not math.isclose(lack, why["kept"]["lack"], abs_tol=1e-9) else []
        found += ["allowed"] if allowed != why["kept"]["allowed"] else []
        found += ["startable"] if startable(why) != why["kept"]["quota"]["startable"] else []
    if why["choice"] and chosen(why["choice"]) != why["choice"]["chosen"]:
        found.append("choice")
    return found
