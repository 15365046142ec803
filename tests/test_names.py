"""Promised names are declared once, in enums, and every table about them is complete."""

import msgspec

from vacnet.agent.constraints import CONSTRAINTS
from vacnet.api.conditions import CONDITION_KINDS, CONDITION_OF_RULE, TOPICS, HostCondition
from vacnet.api.rules import ADVICE, Decision, Reason, Rule
from vacnet.view.reasons import EXPLANATIONS, ISOLATED, VETOES


def test_every_rule_has_advice_and_one_explanation():
    assert sorted(ADVICE) == sorted(Rule)
    assert sorted([*EXPLANATIONS, *VETOES, ISOLATED.rule]) == sorted(Rule)


def test_constraints_are_tried_in_the_order_of_the_rules():
    rules = list(Rule)
    assert list(CONSTRAINTS) == rules[rules.index(Rule.SHARE_NONE) : rules.index(Rule.FIT_NONE) + 1]


def test_every_condition_has_a_status_and_a_meaning():
    assert sorted(CONDITION_KINDS) == sorted([*TOPICS, *HostCondition])


def test_every_state_of_the_host_has_its_condition():
    assert sorted(CONDITION_OF_RULE) == sorted([*VETOES, ISOLATED.rule])


def test_a_decision_with_a_rule_of_a_newer_release_decodes():
    decision = Decision(1.0, "", (Reason("t", "moon.full"), Reason("u", Rule.FIT_NONE)))
    assert msgspec.json.decode(msgspec.json.encode(decision), type=Decision) == decision
