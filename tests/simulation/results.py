"""Runs a scenario as `vacnet simulate` does."""

from vacnet.config.toml import SourceFile
from vacnet.simulate.result import build_result
from vacnet.simulate.rules import RULES
from vacnet.simulate.scenario import read_site


def site(text, *changes):
    """Return the site of a scenario; `changes` are lines as for `--set`."""
    files = [SourceFile("small.toml", text.encode()), SourceFile("--set", "\n".join(changes).encode())]
    reading = read_site(files)
    assert reading.problems == ()
    return reading.site


def logged(of, rule="vacnet", seed=0):
    return RULES[rule](of, seed, lambda _part: None)


def found(of, rule="vacnet", seed=0):
    return build_result(of, logged(of, rule, seed), rule, seed, changes=(), assumed=())


def by_target(of, rule="vacnet", seed=0):
    return {target.name: target for target in found(of, rule, seed).targets}
