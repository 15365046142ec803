"""The small bugs that can be planted in a source file: one operator or function is turned round."""

import ast
from dataclasses import dataclass
from pathlib import Path

TURNED = {
    ast.Lt: ast.Gt,
    ast.Gt: ast.Lt,
    ast.LtE: ast.GtE,
    ast.GtE: ast.LtE,
    ast.Eq: ast.NotEq,
    ast.NotEq: ast.Eq,
    ast.Is: ast.IsNot,
    ast.IsNot: ast.Is,
    ast.In: ast.NotIn,
    ast.NotIn: ast.In,
    ast.And: ast.Or,
    ast.Or: ast.And,
}
BOUNDARY = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}
OPPOSITE = {"min": "max", "max": "min", "any": "all", "all": "any"}


@dataclass(frozen=True)
class Bug:
    path: Path
    line: int
    node: int
    """The position of the expression in a walk of the file's syntax tree."""
    change: int
    """Which of that expression's changes it is."""
    words: str
    """The expression with the bug."""
    is_boundary: bool
    """Whether it only makes a comparison include or exclude its limit. Often that means nothing."""

    def __str__(self):
        return f"{self.path}:{self.line}: {self.words}" + ("  (boundary)" if self.is_boundary else "")

    def tree(self):
        """Return the file's syntax tree with this bug. All lines keep their numbers."""
        tree = _parse(self.path)
        node = list(ast.walk(tree))[self.node]
        changed, _ = list(_changes(node))[self.change]
        vars(node).update(vars(changed))
        return tree


def bugs_in(path):
    bugs = [
        Bug(path, node.lineno, position, number, ast.unparse(changed), is_boundary)
        for position, node in enumerate(ast.walk(_parse(path)))
        for number, (changed, is_boundary) in enumerate(_changes(node))
    ]
    return sorted(bugs, key=lambda bug: bug.line)


def _parse(path):
    return ast.parse(path.read_text(encoding="utf-8"))


def _changes(node):
    """Yield each changed copy of an expression, and whether only a boundary has moved."""
    match node:
        case ast.Compare(ops=operators):
            for at, operator in enumerate(operators):
                for table in (TURNED, BOUNDARY):
                    if other := table.get(type(operator)):
                        changed = [*operators[:at], other(), *operators[at + 1 :]]
                        yield _copy(node, ops=changed), table is BOUNDARY
        case ast.BoolOp(op=operator):
            yield _copy(node, op=TURNED[type(operator)]()), False
        case ast.Call(func=ast.Name(id=name)) if name in OPPOSITE:
            yield _copy(node, func=_copy(node.func, id=OPPOSITE[name])), False


def _copy(node, **changes):
    return type(node)(**(vars(node) | changes))
