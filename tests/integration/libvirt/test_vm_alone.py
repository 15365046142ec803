"""Machines without a network under a real factory: age proves them, and their end is all that they say."""

import pytest

from tests.guest.sector import disk
from tests.integration.faults.engine_space import PATIENCE_SECONDS
from tests.integration.libvirt.vm_space import MIB, sector, vm_space
from tools.waiting import until

pytestmark = [pytest.mark.engine("libvirt")]

ALONE = 'network = "none"\n'


def _seen(stage, target):
    """Return a target's state, and how many of its machines have ended."""
    state = stage.space.member(1).space()
    found = next((one for one in state.targets if one.name == target), None) if state else None
    return (found.state, len(found.outcomes)) if found else ("", 0)


@pytest.mark.slow  # twenty seconds: lives and a restart; `test_vm_seed` and the table of outcomes are fast
def test_a_long_run_is_a_proof_and_a_short_one_a_failure(inside, root, libvirt):
    """A restart in between finds the one that runs, though no network leads to it."""
    targets = {
        "brief": ALONE + sector(root, 0.5) + "fizzle_seconds = 60\n",
        "long": ALONE + sector(root, 6.0) + "fizzle_seconds = 1\n",
    }
    with vm_space(root, libvirt, targets) as stage:
        (member,) = stage.members
        stage.space.start()
        until(lambda: _seen(stage, "long")[0] in {"growing", "open"}, PATIENCE_SECONDS, "age has proved one")
        member.kill()
        member.start()
        until(lambda: _seen(stage, "brief")[1] > 0, PATIENCE_SECONDS, "one has ended early")
        until(lambda: _seen(stage, "long")[1] > 0, PATIENCE_SECONDS, "one has ended late")
        stage.rest()
        # What was being made when the factory was killed may have come to nothing, and says so by 100.
        rows = [row for row in stage.records()[member.name].rows.values() if row.code != 100]
        said = member.log.read_text()
    ends = {(row.target, row.outcome, row.code, row.text.split(" after ")[0], row.by_vacnet) for row in rows}
    assert ends == {("brief", "error", 700, "fizzled", True), ("long", "neutral", 200, "ended", True)}
    assert "libvirt.unserved" not in said


@pytest.mark.parametrize("reboots", [True, False])
def test_an_end_names_a_reboot_if_there_was_one_and_the_log_clears_no_screen(inside, root, libvirt, reboots):
    image = root / "disk.raw"
    image.write_bytes(disk("\x1b[2Jbooting", 0.5, reboots=reboots).ljust(MIB, b"\0"))
    image.chmod(0o644)
    target = f'{ALONE}root_image = "{image}"\nmemory_per_processor = "16 MiB"\n'
    with vm_space(root, libvirt, {"brief": target}) as stage:
        stage.space.start()
        client = stage.space.member(1).client()
        until(lambda: _seen(stage, "brief")[1] > 0, PATIENCE_SECONDS, "one has ended")
        ended = next(one for one in client.machines(10).machines if one.outcome)
        assert ("rebooted" in ended.message) == reboots
        assert b"".join(client.log(ended.id, tail=None, follow=False)) == b"booting\r\n"
