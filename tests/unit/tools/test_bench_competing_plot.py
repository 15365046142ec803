"""The picture of the benchmark `competing` shows what the jobs did."""

import xml.etree.ElementTree as ET

from tools.bench.competing_plot import BACKLOGS, Job, Run, busy_workers, draw


def backlogs(workers: int, seconds: float) -> list[Job]:
    arrivals = zip(BACKLOGS, (0, 180, 360), strict=True)
    return [Job(queue, at, at + 30, at + seconds) for queue, at in arrivals for _ in range(workers)]


def picture() -> ET.Element:
    svg = draw(Run(fixed=backlogs(3, 720), vacnet=backlogs(11, 180)))
    return ET.fromstring(svg)  # noqa: S314 - drawn here


def workers_at_top(area: ET.Element, panel: ET.Element) -> float:
    top = min(float(point.split(",")[1]) for point in area.get("points").split())
    return 12 - 12 * (top - float(panel.get("y"))) / float(panel.get("height"))


def test_a_job_counts_for_the_part_of_a_period_in_which_it_ran():
    jobs = [Job("first", 0, started, ended) for started, ended in ((0, 5), (5, 15), (5, 30), (25, 30))]
    assert busy_workers(jobs, 10, 20) == 1.5


def test_each_side_is_marked_with_the_time_from_the_submission_of_a_backlog():
    texts = [one.text for one in picture().findall("{*}text")]
    assert [text for text in texts if "takes" in text or "queue 2" in text] == [
        "a backlog takes 12.0 min",
        "queue 2: 12.0 min",
        "a backlog takes 3.0 min",
        "queue 2: 3.0 min",
    ]


def test_fixed_queues_have_a_lane_each_and_those_of_vacnet_share_the_height():
    svg = picture()
    _, fixed, vacnet = svg.findall("{*}rect")
    areas = svg.findall("{*}polygon")
    assert [workers_at_top(area, fixed) for area in areas[:3]] == [3, 6, 9]
    assert [workers_at_top(area, vacnet) for area in areas[4:7]] == [11, 11, 11]
