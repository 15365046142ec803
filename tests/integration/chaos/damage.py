"""Keeps the hosts, their network and Redis as broken as the faults in force say, however these overlap."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Mapping

from tests.integration.chaos.plan import HOSTS, POWER_CUTS, Fault, Kind
from tests.integration.chaos.site import CLOCK, REDIS_ADDRESS, ChaosHost, ChaosSite
from tests.integration.hosts.site import SUBNET

InForce = Mapping[Fault, tuple[int, ...]]
"""The faults, each with the hosts that it hits."""
LOSS_PERCENT = 30
FIREWALL = """
flush ruleset
table ip chaos {{
    chain input {{ type filter hook input priority 0; {input} }}
    chain output {{ type filter hook output priority 0; {output} }}
}}
"""


class Damage:
    def __init__(self, site: ChaosSite) -> None:
        self._site = site
        self._full: set[ChaosHost] = set()

    def apply(self, faults: InForce) -> None:
        self._apply_to_redis({fault.kind for fault in faults})
        for host in self._site.hosts:
            details = {fault.kind: fault.detail for fault, hosts in faults.items() if host.number in hosts}
            if details.keys() & POWER_CUTS and host.is_up:
                host.power_off()
            self._apply_to_disk(host, details)
            if not details.keys() & POWER_CUTS:
                if not host.is_up:
                    host.boot()
                _set_firewall(host, faults)
                host.write(CLOCK["CLOCK_OFFSET_FILE"], details.get(Kind.CLOCK_JUMP, "0"))
                _apply_to_factory(host, details)

    def _apply_to_redis(self, kinds: set[Kind]) -> None:
        site = self._site
        if Kind.REDIS_DOWN in kinds:
            if site.redis:
                site.stop_redis()
            return
        if not site.redis:
            site.start_redis()
        if Kind.REDIS_FROZEN in kinds:
            site.redis.suspend()
        else:
            site.redis.resume()

    def _apply_to_disk(self, host: ChaosHost, details: Mapping[Kind, str]) -> None:
        if Kind.WIPE in details:
            host.wipe_state_disk()
        if Kind.FULL_DISK in details:
            host.fill_state_disk()
            self._full.add(host)
        elif host in self._full:
            host.free_state_disk()
            self._full.remove(host)


def _apply_to_factory(host: ChaosHost, details: Mapping[Kind, str]) -> None:
    if Kind.FACTORY_KILLED in details:
        if host.factory:
            host.signal_factory("KILL")
            host.factory = 0
        return
    if not host.factory:
        host.start_factory()
    host.signal_factory("STOP" if Kind.FACTORY_FROZEN in details else "CONT")


def _set_firewall(host: ChaosHost, faults: InForce) -> None:
    chains = {"input": "", "output": ""}
    for fault, hosts in faults.items():
        for chain, rule in _rules(fault, hosts, host.number):
            chains[chain] += f"{rule}; "
    subprocess.run(host.command("nft", "--file", "-"), input=FIREWALL.format(**chains), text=True, check=True)


def _rules(fault: Fault, hosts: tuple[int, ...], here: int) -> Iterator[tuple[str, str]]:
    """Yield the rules of one host, each with its chain."""
    for sender in HOSTS:
        if sender != here and fault.kind is Kind.LOSS:
            yield "input", f"ip saddr {SUBNET}.{sender} numgen random mod 100 < {LOSS_PERCENT} drop"
        elif sender != here and _is_cut(fault, hosts, sender, here):
            yield "input", f"ip saddr {SUBNET}.{sender} drop"
    to_redis = f"ip daddr {REDIS_ADDRESS} meta l4proto tcp {fault.detail}"
    if here in hosts and fault.kind is Kind.HOSTS_CUT_OFF:
        yield "output", to_redis
    if here in hosts and fault.kind is Kind.WORKERS_CUT_OFF:
        yield "output", f"meta skuid nobody {to_redis}"


def _is_cut(fault: Fault, hosts: tuple[int, ...], sender: int, receiver: int) -> bool:
    match fault.kind:
        case Kind.SPLIT:
            return (sender in hosts) != (receiver in hosts)
        case Kind.ONE_WAY:
            return (receiver if fault.detail == "deaf" else sender) in hosts
        case Kind.BRIDGE:
            return hosts[0] in {sender, receiver} and {sender, receiver} <= set(hosts)
    return False
