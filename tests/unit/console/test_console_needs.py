"""What each host's row says of a condition that several hosts have."""

from tests.support.answer_builders import make_factory, make_view
from vacnet.api.conditions import general_meaning
from vacnet.api.space import Trouble
from vacnet.console.needs import host_troubles
from vacnet.problems import Problem


def test_the_details_of_one_host_are_not_shown_for_another():
    hosts = ("vac01", "vac02")
    problems = (Problem("engine.away", "Docker is not installed", "install it"),)
    trouble = Trouble(
        name="engine",
        target="",
        status="WARNING",
        factories=hosts,
        seconds=60,
        problems=problems,
        said_by="vac02",
    )
    texts = host_troubles(make_view(tuple(map(make_factory, hosts)), troubles=(trouble,)))
    assert texts == {"vac01": general_meaning("engine"), "vac02": problems[0].text}
