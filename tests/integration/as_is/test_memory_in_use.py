"""Each engine measures the memory that a worker holds now."""

from msgspec.structs import replace

from tests.integration.as_is.engines import allow, machine, until_said

MIB = 1 << 20
WORKER = """cd $JOBOUTPUTS
dd if=/dev/zero bs=100M count=1 | {
    head -c 1 >/dev/null; echo holding >>said; until [ -e release ]; do sleep 0.05; done
}
echo released >>said; sleep 999"""
"""`dd` holds its buffer for as long as the pipe stays open."""


async def test_the_memory_in_use_rises_and_falls_with_what_the_worker_holds(site):
    spec = replace(
        machine(site, WORKER, command=("sh", "-c", "sh $JOBOUTPUTS/worker")), memory_bytes=256 * MIB
    )
    driver = site.driver()
    await driver.start(spec)
    await until_said(spec, "holding")
    await driver.list_machines()
    assert 100 * MIB < (await driver.measure([spec.id]))[spec.id].memory_bytes < 170 * MIB
    allow(spec, "release")
    await until_said(spec, "released")
    assert 0 < (await driver.measure([spec.id]))[spec.id].memory_bytes < 70 * MIB
