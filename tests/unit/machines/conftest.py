"""What the tests of machines share."""

import pytest

from tests.unit.machines.harness import Harness, ToyClock, open_record
from tests.unit.machines.toy_engine import ToyEngine


@pytest.fixture
async def harness(tmp_path, monkeypatch):
    clock = ToyClock()
    record = await open_record(tmp_path, clock)
    made = Harness(tmp_path, record, ToyEngine(wall=clock.wall()), clock, monkeypatch)
    yield made
    await made.record.close()
