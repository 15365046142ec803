"""How the guests of tests are run."""

import pytest

from tests.guest.systemd import accelerator


@pytest.mark.parametrize(
    ("flags", "has_device", "expected"),
    [
        pytest.param("fpu svm", True, "kvm", id="KVM"),
        pytest.param("fpu", True, "tcg,thread=multi", id="a device without hardware behind it"),
        pytest.param("fpu vmx", False, "tcg,thread=multi", id="no device"),
    ],
)
def test_a_guest_uses_kvm_only_where_it_works(tmp_path, flags, has_device, expected):
    for folder in ("proc", "dev"):
        (tmp_path / folder).mkdir()
    (tmp_path / "proc/cpuinfo").write_text(f"flags : {flags}\n")
    if has_device:
        (tmp_path / "dev/kvm").touch()
    assert accelerator(tmp_path)[1] == expected
