"""Promised names are declared once, in enums, and every table about them is complete."""

import ast
from pathlib import Path

import msgspec
import pytest

from vacnet.agent.constraints import CONSTRAINTS, Blocked
from vacnet.api.answers import Condition, WakeResult
from vacnet.api.conditions import CONDITION_KINDS, TOPICS, HostCondition
from vacnet.api.rules import ADVICE, Decision, Reason, Rule
from vacnet.api.space import FactoryFlag, FactoryState, Unscheduled
from vacnet.api.vetoes import VETOES
from vacnet.console import factories, machines, orders, peers, targets
from vacnet.decide.backoff import WindowState
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.rows import Flags
from vacnet.machines.lifecycle import State
from vacnet.outcomes import Kind
from vacnet.view.reasons import EXPLANATIONS

ROOT = Path(__file__).parent.parent
SOURCES = sorted(
    path for path in (ROOT / "vacnet").rglob("*.py") if "drivers" not in path.relative_to(ROOT).parts
)
"""Drivers read the states of engines, which are not our names."""
NAME_FIELDS = {"rule", "here_rule", "state", "flags", "outcome", "health"}
"""Fields that hold a name as text, so that the type checker cannot see a misspelt one."""


def test_every_rule_has_advice_and_one_explanation():
    assert sorted(ADVICE) == sorted([*Rule, *VETOES])
    assert sorted([*EXPLANATIONS, Rule.HOST_ISOLATED]) == sorted(Rule)


@pytest.mark.parametrize("rule", Rule)
def test_a_remedy_has_only_known_placeholders(rule):
    assert "{" not in ADVICE[rule].remedy.format(target="t", opener="f")


def test_each_blocked_constraint_reads_its_own_rule():
    assert all(test.rule is rule for rule, test in CONSTRAINTS.items() if isinstance(test, Blocked))


def test_constraints_are_tried_in_the_order_of_the_rules():
    rules = list(Rule)
    assert list(CONSTRAINTS) == rules[rules.index(Rule.TARGET_BUG) : rules.index(Rule.WINDOW_BACK_OFF)]


def test_every_condition_has_a_status_and_a_meaning():
    of_vetoes = [veto.condition_name for veto, kind in VETOES.items() if kind.condition]
    assert sorted(CONDITION_KINDS) == sorted([*TOPICS, *HostCondition, *of_vetoes])


def test_every_flag_on_the_wire_has_a_name():
    # A removed factory is not listed, and `may_be_away` is a field of its own, because it is no trouble.
    shown = [flag for flag in Flags if flag not in {Flags.REMOVED, Flags.MAY_BE_AWAY}]
    assert [flag.name for flag in shown] == [flag.name for flag in FactoryFlag]


def test_every_state_has_its_look():
    shown = [state for state in Liveness if state is not Liveness.FORGOTTEN]
    assert sorted(status.flag for status in factories.STATUSES) == sorted([*shown, *FactoryFlag])
    assert sorted(peers.STATES) == sorted(shown)
    assert sorted([*targets.STATES, Unscheduled.HELD]) == sorted([*WindowState, *Unscheduled])
    assert sorted(orders.WAKE_RESULTS) == sorted(WakeResult)
    assert sorted(targets.OUTCOMES) == sorted(Kind)
    assert sorted([*machines.STATES, State.ABSENT]) == sorted(State)


def test_a_factory_with_a_state_and_a_flag_of_a_newer_release_decodes():
    text = b'{"name": "f", "state": "asleep", "flags": ["draining", "dreaming"]}'
    factory = msgspec.json.decode(text, type=FactoryState)
    assert (factory.state, factory.is_live, factory.is_draining) == ("asleep", False, True)


def test_a_condition_of_a_newer_release_decodes():
    assert msgspec.json.decode(b'{"name": "moon", "words": ""}', type=Condition).name == "moon"


def test_a_decision_with_a_rule_of_a_newer_release_decodes():
    decision = Decision(1.0, "", (Reason("t", "moon.full"), Reason("u", Rule.FIT_NONE)))
    assert msgspec.json.decode(msgspec.json.encode(decision), type=Decision) == decision


def test_no_source_spells_out_a_name():
    places = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for path in SOURCES
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if _spells_a_name(node)
    ]
    assert places == []


@pytest.mark.parametrize(
    "code",
    [
        "reason.rule == 'fit.nnoe'",
        "rules[0] in {'fit.none', Rule.CHOSEN}",
        "why.reason.rule.startswith('fit')",
        "Reason(name, 'a' if x else Rule.CHOSEN)",
        "'drainig' in factory.flags",
        "(old.state, new.state) == ('live', 'silent')",
        "match target.state:\n case 'back-of': pass",
        "{'back-of': 1}.get(target.state)",
        "{'drainig'} & set(factory.flags)",
        "outcome.kind == 'nowrk'",
        "STATES['opne']",
        "TargetState(here_rule='fit.none')",
    ],
)
def test_a_name_that_is_spelt_out_is_found(code):
    assert any(map(_spells_a_name, ast.walk(ast.parse(code))))


def _spells_a_name(node):
    match node:
        case ast.Compare(left=left, comparators=others):
            return any(map(_holds_a_name, (left, *others))) and any(map(_is_text, (left, *others)))
        case (
            ast.BinOp(left=one, right=other)
            | ast.Call(func=ast.Attribute(value=one), args=[other, *_])
            | ast.Subscript(value=one, slice=other)
        ) if _holds_a_name(one) or _holds_a_name(other):
            return _is_text(one) or _is_text(other)
        case ast.Match(subject=subject, cases=cases) if _holds_a_name(subject):
            return any(_is_text(part) for case in cases for part in ast.walk(case.pattern))
        case ast.Call(func=ast.Name(id="Reason"), args=[_, rule, *_]):
            return _is_text(rule)
        case ast.keyword(arg=field, value=value):
            return field in NAME_FIELDS and _is_text(value)
    return False


def _holds_a_name(node):
    match node:
        case ast.Attribute(attr=field):
            return field in NAME_FIELDS or ast.unparse(node) in {"outcome.kind", "one.kind"}
        case ast.Call(func=ast.Name(id="set"), args=[names]):
            return _holds_a_name(names)
        case (
            ast.Name(id="rule" | "unmet" | "STATES" | "OUTCOMES") | ast.Subscript(value=ast.Name(id="rules"))
        ):
            return True
        case ast.Tuple(elts=parts):
            return any(map(_holds_a_name, parts))
    return False


def _is_text(node):
    match node:
        case ast.Constant(str(text)):
            return bool(text)
        case ast.Set(elts=parts) | ast.Tuple(elts=parts) | ast.List(elts=parts) | ast.Dict(keys=parts):
            return any(map(_is_text, parts))
        case ast.IfExp(body=body, orelse=other):
            return _is_text(body) or _is_text(other)
    return isinstance(node, ast.JoinedStr)
