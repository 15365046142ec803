"""SELinux's types of machines' directories, on real extended attributes."""

import os

import pytest

from tests import wording
from tests.unit.machines.samples import HOST, spec
from vacnet.config.engines import Model
from vacnet.machines import directory, selinux


@pytest.mark.parametrize(
    ("model", "wanted"),
    [
        (Model.VM, "svirt_image_t"),
        (Model.CERNVM4, "svirt_image_t"),
        (Model.DOCKER, "container_file_t"),
        (Model.APPTAINER, "var_lib_t"),
        (Model.PROCESS, "var_lib_t"),
    ],
)
def test_a_machines_directory_gets_the_type_that_its_engine_may_write(tmp_path, label, model, wanted):
    made = spec(model, directory=tmp_path / "machine")
    made.directory.mkdir()
    label(made.directory, "var_lib_t")
    directory.prepare(made, HOST, None)
    assert (
        os.getxattr(made.directory, selinux._ATTRIBUTE) == f"system_u:object_r:{wanted}:s0:c1,c2\0".encode()
    )


def test_where_files_have_no_types_they_get_none(tmp_path, label):
    directory.prepare(spec(Model.VM, directory=tmp_path / "machine"), HOST, None)
    assert "user.selinux" not in os.listxattr(tmp_path / "machine")


def test_a_directory_of_another_type_is_reported_with_the_command_that_relabels_it(tmp_path, label):
    made = spec(Model.VM, directory=tmp_path / "machine")
    made.directory.mkdir()
    label(made.directory, "var_lib_t")
    (problem,) = selinux.find_mislabelled([made])
    assert problem.code == "selinux.mislabelled"
    wording.check([problem, *selinux.remedies(made).values()])
    directory.prepare(made, HOST, None)
    assert (list(selinux.find_mislabelled([made])), selinux.remedies(made)) == ([], {})
