"""A factory's own sums, and what it takes from other factories."""

from datetime import UTC, datetime
from http import HTTPStatus

import pytest
from msgspec.structs import replace

from tests.builders import make_settings
from tests.unit.accounting.test_accounting_formats import MACHINE, OWNER
from tests.unit.record.record_samples import Clocks, finish, machine
from vacnet.api.accounting import Promise, Usage
from vacnet.api.answers import Accounting, RefusedError
from vacnet.factory.queries import own_accounting
from vacnet.factory.queries.own_accounting import OWN_ROWS_MAX, OwnAccounting, Sums
from vacnet.factory.queries.space_accounting import ROWS_MAX, add_up, is_valid_page

NOVEMBER, DECEMBER = (int(datetime(2025, month, 1, tzinfo=UTC).timestamp()) for month in (11, 12))
NEVER = 1 << 40
USAGE = Usage(target="a", group="/a", month="", benchmark="HS06", machines=2, score_seconds=10)
SUMS = Sums((USAGE,), (Promise("a", "/a", 1),))


@pytest.fixture
async def own(tmp_path):
    """Machines of 100.5 s that ended around the start and the end of November, and are forgotten."""
    record = await Clocks().open(tmp_path / "vacnet.db")
    for number, ended in enumerate((NOVEMBER - 0.6, NOVEMBER - 0.5, DECEMBER - 0.6, DECEMBER - 0.5)):
        await record.create_machine(one := machine(number))
        await record.change_machine(one.id, started_wall=ended - 100.5)
        await record.finish_machine(one.id, finish(ended))
        await record.forget_machine(one.id)
    yield OwnAccounting(record, make_settings, tuple)
    await record.close()


async def added(answers):
    async def ask(name):
        if isinstance(answer := answers.get(name, SUMS), str):
            raise RefusedError(HTTPStatus.CONFLICT, answer, "no")
        return answer

    return await add_up(OWNER, answers, ask, {})


async def test_months_and_seconds_are_those_of_apel(own, monkeypatch):
    monkeypatch.setattr(own_accounting, "STEP_MACHINES_MAX", 3)
    months = (await own.document(f"sums 0 {NEVER} 1")).usage
    assert {one.month: one.machines for one in months} == {"2025-10": 1, "2025-11": 2, "2025-12": 1}
    (november,) = (await own.document(f"sums {NOVEMBER} {DECEMBER} 0")).usage
    assert (november.wall_seconds, november.score_seconds) == (200, pytest.approx(400 * 15.3))
    page = await own.document(f"machines {NOVEMBER} {DECEMBER} 0")
    assert [one.serial for one in page.machines] == [2, 3]
    assert is_valid_page(page, page.factory, (NOVEMBER, DECEMBER), 0)


@pytest.mark.parametrize("subject", ["", "sums 1 2", "sums -1 2 0", "all 1 2 0", f"machines 1 2 {1 << 63}"])
async def test_a_subject_that_means_nothing_has_no_document(own, subject):
    assert await own.document(subject) is None


@pytest.mark.medium
async def test_5000_factories_of_256_targets_are_all_counted():
    sums = Sums(tuple(replace(USAGE, target=f"t{number}") for number in range(256)), ())
    found = await added({f"f{number}": sums for number in range(5000)})
    assert (len(found.counted), found.missing) == (5001, {})
    assert [one.machines for one in found.usage] == [2] + [10_000] * 256


@pytest.mark.parametrize(
    ("answer", "code"),
    [
        ("remote.too-old", "remote.too-old"),
        (Sums((USAGE,) * (OWN_ROWS_MAX + 1), ()), "remote.too-much"),
        (Sums((replace(USAGE, score_seconds=1e308),), ()), "remote.invalid"),
        (Sums((replace(USAGE, machines=-1),), ()), "remote.invalid"),
        (Sums((replace(USAGE, target="x" * 300),), ()), "remote.invalid"),
        (Sums((), SUMS.promises * 300), "remote.invalid"),
    ],
)
async def test_a_factory_without_a_usable_answer_is_named_and_adds_nothing(answer, code):
    found = await added({"other": answer})
    assert (found.missing, found.usage) == ({"other": code}, (USAGE,))


@pytest.mark.medium
async def test_the_rows_of_all_factories_together_are_limited():
    rows = {name: [replace(USAGE, target=f"{name}{n}") for n in range(OWN_ROWS_MAX)] for name in "abcdef"}
    found = await added({name: Sums(tuple(usage), ()) for name, usage in rows.items()})
    assert len(found.usage) <= ROWS_MAX
    assert set(found.missing.values()) == {"remote.too-much"}


async def test_the_largest_share_counts_and_so_do_targets_of_other_hosts():
    promises = (Promise("a", "/a", 3), Promise("gpu", "gpu", 1))
    assert (await added({"other": Sums((), promises), "last": SUMS})).promises == promises


@pytest.mark.parametrize(
    "change",
    [{"name": "a\nSite: b"}, {"benchmark_name": "x"}, {"serial": 0}, {"ended": 1e15}, {"wall_seconds": 1e15}],
)
def test_machines_that_would_spoil_a_file_are_refused(change):
    page = Accounting(factory=OWNER.factory, time=0, owner=OWNER, machines=(MACHINE,))
    assert is_valid_page(page, OWNER.factory, (0, NEVER), 0)
    assert not is_valid_page(page, "other", (0, NEVER), 0)
    spoilt = replace(page, machines=(replace(MACHINE, **change),))
    assert not is_valid_page(spoilt, OWNER.factory, (0, NEVER), 0)
