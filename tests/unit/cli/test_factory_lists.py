"""The lists of factories for Prometheus and Squid, read back as those programs read them."""

from __future__ import annotations

import ipaddress
import json
import re

import msgspec
import pytest

from tests import wording
from tests.support import scenes
from tests.support.answer_builders import make_factory
from vacnet.cli.lists import ACL, prometheus_targets, squid_lines, without_address

LABEL = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")
ADDRESS = re.compile(r"(\[[0-9a-f:]+\]|[A-Za-z0-9._-]+):([0-9]{1,5})")
HERE = msgspec.structs.replace(scenes.VAC01, address="")
SIX = make_factory("vac06.example.org", address="[2001:db8::6]:5995")
GONE = make_factory("vac07.example.org", state="departed")
UNHEARD = make_factory("vac08.example.org:5996", state="unknown", address="")
LOST = make_factory("a b", address="")
MIXED = scenes.space((HERE, SIX, GONE, UNHEARD, scenes.SILENT_04))


def read_sd(state, port=0):
    """Return labels by address, as Prometheus reads a file: strings alone, and names that it takes."""
    found = {}
    for group in json.loads(msgspec.json.encode(prometheus_targets(state, port))):
        assert set(group) == {"targets", "labels"}
        assert all(LABEL.fullmatch(name) for name in group["labels"])
        assert all(isinstance(value, str) for value in group["labels"].values())
        for target in group["targets"]:
            match = ADDRESS.fullmatch(target)
            assert match
            assert 0 < int(match[2]) < 1 << 16
            found[target] = group["labels"]
    return found


def read_acl(state):
    """Return the hosts of the list, as Squid reads it: words of a line that is no comment."""
    lines = [line.split() for line in squid_lines(state) if not line.startswith("#")]
    assert all(line[:3] == ["acl", ACL, "src"] and len(line) == 4 for line in lines)
    return [line[3] for line in lines]


def test_each_factory_is_a_target_at_its_gossip_port():
    found = read_sd(MIXED)
    assert list(found) == [
        "vac01.example.org:8885",
        "192.0.2.11:5995",
        "[2001:db8::6]:5995",
        "vac08.example.org:5996",
    ]
    assert found["192.0.2.11:5995"] == {
        "instance": "vac04.example.org",
        "space": "vac.example.org",
        "__meta_vacnet_state": "silent",
        "__meta_vacnet_version": "0.1.0",
    }


def test_a_given_port_applies_to_all():
    assert {address.rpartition(":")[2] for address in read_sd(MIXED, 9100)} == {"9100"}


def test_the_access_list_has_each_address_once_as_a_net_of_one():
    twice = scenes.space(
        (scenes.VAC02, msgspec.structs.replace(scenes.VAC03, address="192.0.2.11:9"), SIX, HERE)
    )
    hosts = read_acl(twice)
    assert hosts == ["vac01.example.org", "192.0.2.11/32", "2001:db8::6/128"]
    assert [ipaddress.ip_network(host).num_addresses for host in hosts[1:]] == [1, 1]


@pytest.mark.parametrize("scene", scenes.SPACES)
def test_every_scene_can_be_read(scene):
    state = scenes.SPACES[scene]
    assert len(read_sd(state)) <= len(state.factories)
    assert read_acl(state)


def test_an_unheard_name_is_left_out_so_that_squid_can_start():
    assert read_acl(scenes.space((UNHEARD, HERE))) == ["vac01.example.org"]


def test_the_lists_look_as_they_did():
    wording.check_named("factories-squid", "".join(f"{line}\n" for line in squid_lines(MIXED)))
    told = msgspec.json.format(msgspec.json.encode(prometheus_targets(MIXED)), indent=2).decode()
    wording.check_named("factories-prometheus-sd", told + "\n")


def test_an_empty_space_gives_empty_lists():
    assert read_sd(scenes.space(())) == {}
    assert read_acl(scenes.space(())) == []


def test_a_factory_without_an_address_is_left_out_and_named():
    state = scenes.space((LOST, HERE, GONE))
    assert without_address(state) == ["a b"]
    assert list(read_sd(state)) == ["vac01.example.org:8885"]


def test_a_name_from_outside_cannot_add_a_line():
    evil = make_factory("x\nacl vacnet src 0.0.0.0/0", address="192.0.2.66:1")
    assert read_acl(scenes.space((evil,))) == ["192.0.2.66/32"]
