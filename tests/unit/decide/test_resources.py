"""What machines need of a host, and which of it runs out."""

import pytest

from vacnet.config.model import Target
from vacnet.decide.placement import GB, Resources
from vacnet.decide.resources import GIB, Resource, held_by, lacking, per_processor, runs_out_first

NEEDS_ALL = Target(
    name="t",
    min_processors=2,
    max_processors=8,
    memory_bytes_per_processor=4 * GIB,
    disk_gb_per_processor=10,
    gpus=2,
)
PLAIN = Target(name="plain")


@pytest.mark.parametrize(
    ("free", "lacked"),
    [
        pytest.param(Resources(2, 8 * GIB, 20 * GB, 2), [], id="just enough"),
        pytest.param(Resources(1, 8 * GIB, 20 * GB, 2), [Resource.PROCESSORS], id="processors"),
        pytest.param(Resources(2, 7 * GIB, 20 * GB, 2), [Resource.MEMORY], id="memory"),
        pytest.param(Resources(2, 8 * GIB, 19 * GB, 2), [Resource.DISK], id="disk"),
        pytest.param(Resources(2, 8 * GIB, 20 * GB, 1), [Resource.GPUS], id="GPUs"),
        pytest.param(Resources(2, 8 * GIB, 20 * GB, 1).sharing_gpus(4), [Resource.GPUS], id="different GPUs"),
    ],
)
def test_what_the_smallest_machine_lacks(free, lacked):
    assert lacking(NEEDS_ALL, free) == lacked


def test_a_target_does_not_lack_what_it_does_not_need_even_if_that_is_overbooked():
    assert lacking(PLAIN, Resources(1, 2 * GIB, -GB, -1)) == []


def test_a_target_without_gpus_is_in_the_way_only_with_its_processors():
    assert held_by(PLAIN, Resource.GPUS) is Resource.PROCESSORS
    assert held_by(NEEDS_ALL, Resource.GPUS) is Resource.GPUS


@pytest.mark.parametrize(
    ("size", "gpus"), [(0, 1), (4, 0.5), (99, 0.25)], ids=["smallest", "between", "largest"]
)
def test_a_larger_machine_has_fewer_gpus_for_each_processor(size, gpus):
    assert per_processor(Resource.GPUS, NEEDS_ALL, size) == gpus


def needing(gib, share=1, gpus=0):
    return Target(name="t", target_share=share, memory_bytes_per_processor=gib * GIB, gpus=gpus)


@pytest.mark.parametrize(
    ("targets", "resource"),
    [
        pytest.param([needing(1), needing(2)], Resource.PROCESSORS, id="little memory"),
        pytest.param([needing(2), needing(6)], Resource.PROCESSORS, id="a tie"),
        pytest.param([needing(2), needing(6, share=2)], Resource.MEMORY, id="the larger share needs more"),
        pytest.param([needing(1, gpus=1), needing(1, gpus=1)], Resource.GPUS, id="all need GPUs"),
        pytest.param([needing(1, gpus=1), needing(1)], Resource.PROCESSORS, id="only one needs GPUs"),
    ],
)
def test_what_runs_out_first_on_a_host_with_4_gib_for_each_processor(targets, resource):
    assert runs_out_first(Resources(8, 32 * GIB, 0, 1), targets) is resource


def test_a_resource_that_the_host_lacks_altogether_does_not_run_out():
    assert runs_out_first(Resources(8, 32 * GIB, 0, 0), [needing(1, gpus=1)]) is Resource.PROCESSORS
