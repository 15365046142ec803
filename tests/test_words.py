"""Only people read messages: no code takes one apart, and no test quotes one."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).parent.parent
SOURCES = sorted((ROOT / "vacnet").rglob("*.py"))
TESTS = sorted((ROOT / "tests").rglob("*.py"))

MESSAGE = re.compile(
    r"(^|[._])(words|remedy|note|warning|why|here|trouble|finding|in_settings)$|problem\.text$|^str\(\w*error\)$"
)
"""Expressions that hold a message of ours. Text from other programs goes by other names, such as `stderr`."""
CUTS = {"startswith", "endswith", "removeprefix", "removesuffix", "partition", "rpartition", "replace"}
CUTS |= {"split", "rsplit", "strip", "lstrip", "rstrip", "find", "index"}
QUOTE_WORDS = 3


def test_no_code_compares_splits_or_strips_a_message():
    assert [place for path in SOURCES for place in _places(path, _takes_a_message_apart)] == []


def test_no_test_quotes_a_message():
    phrases = {phrase for path in SOURCES for text in _strings(_tree(path)) for phrase in _phrases(text)}

    def quotes(node):
        if isinstance(node, ast.Assert):
            expected = node.test
        elif isinstance(node, ast.keyword) and node.arg == "match":
            expected = node.value
        else:
            return False
        return any(not phrases.isdisjoint(_phrases(text)) for text in _strings(expected))

    assert [place for path in TESTS for place in _places(path, quotes)] == []


def _tree(path):
    return ast.parse(path.read_text(encoding="utf-8"))


def _places(path, is_wrong):
    return [f"{path.relative_to(ROOT)}:{node.lineno}" for node in ast.walk(_tree(path)) if is_wrong(node)]


def _takes_a_message_apart(node):
    match node:
        case ast.Call(func=ast.Attribute(value=text, attr=method), args=[first, *_]) if method in CUTS:
            return _is_message(text) or getattr(first, "value", None) == "; "
        case ast.Compare(left=left, ops=[ast.In() | ast.NotIn()], comparators=[text]):
            return _is_message(text) and isinstance(left, ast.Constant | ast.JoinedStr)
        case ast.Compare(left=text, ops=[ast.Eq() | ast.NotEq()], comparators=[ast.Constant(str(value))]):
            return _is_message(text) and bool(value)
    return False


def _is_message(node):
    return bool(MESSAGE.search(ast.unparse(node)))


def _strings(tree):
    """Return the string literals, without docstrings."""
    nodes = list(ast.walk(tree))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    literals = (node for node in nodes if isinstance(node, ast.Constant) and node not in docstrings)
    return [node.value for node in literals if isinstance(node.value, str)]


def _phrases(text):
    """Return each run of `QUOTE_WORDS` plain words. Commands are no wording, so they are left out."""
    prose = re.sub(r"`[^`]*`|\bvacnet( [a-z]+){1,2}", "|", text)
    runs = (run.split() for run in re.findall(r"(?<![\w/.=-])[a-z']+(?: [a-z']+)+(?![\w/=-])", prose))
    return {tuple(run[at : at + QUOTE_WORDS]) for run in runs for at in range(len(run) - QUOTE_WORDS + 1)}
