"""The seed disk of a machine that does not ask by HTTP: what other people's programs find on it."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.unit.machines.metadata_samples import SITE, USER_DATA, resident
from vacnet.machines.iso_image import SEED_FILES_MAX, iso_image
from vacnet.machines.metadata_pages import NOCLOUD_FILES, MachineMetadata, seed_disk

JOLIET = "-J"


def said(*words: str) -> bytes:
    return subprocess.run(words, capture_output=True, check=True, timeout=20).stdout


def made(home: Path, told: MachineMetadata) -> str:
    path = home / "seed.iso"
    path.write_bytes(seed_disk(told))
    return str(path)


@pytest.fixture
def told(tmp_path: Path) -> MachineMetadata:
    return MachineMetadata(resident(tmp_path), lambda: SITE)


@pytest.fixture
def seed(tmp_path: Path, told: MachineMetadata) -> str:
    return made(tmp_path, told)


@pytest.mark.engine("cloud-init")
def test_it_is_found_by_its_label(seed: str) -> None:
    assert said("blkid", "--probe", "--output", "value", "--match-tag", "LABEL", seed) == b"cidata\n"


@pytest.mark.engine("cloud-init")
def test_its_files_are_those_of_the_service(seed: str, told: MachineMetadata) -> None:
    assert said("isoinfo", "-f", "-i", seed).split() == [
        *(b"/METADATA.;1", b"/NETWORKC.;1", b"/USERDATA.;1", b"/VENDORDA.;1")
    ]
    assert said("isoinfo", JOLIET, "-x", "/user-data;1", "-i", seed) == USER_DATA
    assert (
        said("isoinfo", JOLIET, "-x", "/vendor-data;1", "-i", seed) == NOCLOUD_FILES["vendor-data"](told).body
    )
    assert told.client.spec.uuid.encode() in said("isoinfo", JOLIET, "-x", "/meta-data;1", "-i", seed)
    assert told.client.mac.encode() in said("isoinfo", JOLIET, "-x", "/network-config;1", "-i", seed)


@pytest.mark.engine("cloud-init")
@pytest.mark.parametrize("repeats", [0, 1000])
def test_long_and_empty_files_are_whole(tmp_path: Path, told: MachineMetadata, repeats: int) -> None:
    body = bytes(range(256)) * repeats
    (told.client.spec.directory / "user_data").write_bytes(body)
    disk = made(tmp_path, told)
    assert said("isoinfo", JOLIET, "-x", "/user-data;1", "-i", disk) == body


def test_equal_files_make_equal_disks_and_too_many_none() -> None:
    assert iso_image("cidata", {"a": b"1", "b": b"2"}) == iso_image("cidata", {"b": b"2", "a": b"1"})
    with pytest.raises(ValueError, match="9 files, but only 8 fit"):
        iso_image("cidata", {f"file{n}": b"" for n in range(SEED_FILES_MAX + 1)})
