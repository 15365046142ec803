"""Who can change a program: its owner, its group, an ACL, and whoever can write on the way to it."""

import errno
import grp
import os
import pwd
import struct

import pytest

from tests import wording
from vacnet.fetch.writers import check_program

ME, OTHER, NO_ID = os.geteuid(), 54321, 0xFFFFFFFF
USER, GROUP = 0x02, 0x08


@pytest.fixture
def program(tmp_path):
    path = tmp_path / "bin/count"
    path.parent.mkdir(0o755)
    path.write_text("#!/bin/sh\n")
    path.chmod(0o755)
    return path


def accounts(monkeypatch, gid, *, name="me", listed=(), others_gid=OTHER):
    """Have two users, `me` and `other`, and one group, which is the first one's primary group."""
    rows = (("me", ME, gid), ("other", OTHER, others_gid))
    users = {one: pwd.struct_passwd((one, "x", uid, primary, "", "/", "")) for one, uid, primary in rows}
    groups = {gid: grp.struct_group((name, "x", gid, list(listed)))}
    monkeypatch.setattr(pwd, "getpwnam", users.__getitem__)
    monkeypatch.setattr(pwd, "getpwall", users.values)
    monkeypatch.setattr(grp, "getgrgid", groups.__getitem__)


def set_acl(path, kind, number, permissions):
    """Do what `setfacl -m` does to a file of mode 755."""
    entries = [(0x01, 7, NO_ID), (0x04, 5, NO_ID), (0x10, 5 | permissions, NO_ID), (0x20, 5, NO_ID)]
    packed = (struct.pack("<HHI", *entry) for entry in sorted([*entries, (kind, permissions, number)]))
    os.setxattr(path, "system.posix_acl_access", struct.pack("<I", 2) + b"".join(packed))


def is_refused_for(program, cause):
    problem = check_program(program)
    return problem.code == "program.open" and f" {cause}`" in problem.remedy


def test_a_program_that_only_its_owner_can_change_passes(program):
    assert check_program(program) is None


@pytest.mark.parametrize("opened", ["bin/count", "bin", "."])
def test_a_group_that_can_write_on_the_way_is_refused(program, tmp_path, monkeypatch, opened):
    accounts(monkeypatch, program.stat().st_gid, name="team")
    (tmp_path / opened).chmod(0o775)
    assert is_refused_for(program, tmp_path / opened)
    wording.check(str(check_program(program)))


@pytest.mark.parametrize("member", ["nobody", "listed", "by primary group"])
def test_the_users_own_group_passes_only_without_other_members(program, monkeypatch, member):
    gid = program.stat().st_gid
    others_gid = gid if member == "by primary group" else OTHER
    accounts(monkeypatch, gid, listed=["other"] if member == "listed" else [], others_gid=others_gid)
    program.chmod(0o775)
    assert (check_program(program) is None) == (member == "nobody")


@pytest.mark.parametrize("kind", [USER, GROUP])
@pytest.mark.parametrize("opened", ["bin/count", "bin"])
def test_an_acl_that_lets_others_write_is_refused_until_the_remedy_is_followed(
    program, tmp_path, kind, opened
):
    set_acl(tmp_path / opened, kind, OTHER, 7)
    assert is_refused_for(program, tmp_path / opened)
    wording.check(str(check_program(program)))
    (tmp_path / opened).chmod(0o755)
    assert check_program(program) is None


@pytest.mark.parametrize(("number", "permissions"), [(OTHER, 5), (ME, 7)])
def test_an_acl_that_lets_nobody_else_write_passes(program, number, permissions):
    set_acl(program, USER, number, permissions)
    assert check_program(program) is None


@pytest.mark.parametrize("first", ["../open/second", "{}/open/second", "../open/folder/count"])
def test_a_link_in_the_middle_that_others_can_replace_is_refused(program, tmp_path, first):
    (tmp_path / "open").mkdir(0o755)
    (tmp_path / "open/second").symlink_to(program)
    (tmp_path / "open/folder").symlink_to("../bin")
    link = tmp_path / "bin/first"
    link.symlink_to(first.format(tmp_path))
    assert check_program(link) is None
    (tmp_path / "open").chmod(0o757)
    assert is_refused_for(link, tmp_path / "open")


def test_a_sticky_directory_passes(program):
    program.parent.chmod(0o1777)
    assert check_program(program) is None


@pytest.mark.skipif(ME != 0, reason="only root gives files away")
@pytest.mark.parametrize("name", ["count", "link"])
def test_what_belongs_to_another_user_is_refused(program, name):
    program.parent.chmod(0o1777)
    link = program.with_name("link")
    link.symlink_to("count")
    os.lchown(program.with_name(name), OTHER, -1)
    assert is_refused_for(link, program.with_name(name))
    wording.check(str(check_program(link)))


@pytest.mark.parametrize(
    "first", ["{}/count -x", "/usr/bin/env count", "/usr/bin/env -S count", "{}/between"]
)
def test_an_interpreter_that_others_can_change_is_refused(program, monkeypatch, first):
    monkeypatch.setenv("PATH", str(program.parent))
    program.with_name("between").write_text(f"#!{program}\n")
    script = program.with_name("script")
    script.write_text(f"#! {first.format(program.parent)}\n")
    script.chmod(0o755)
    assert check_program(script) is None
    program.chmod(0o757)
    assert is_refused_for(script, program)


@pytest.mark.parametrize(("leads_to", "number"), [("missing", errno.ENOENT), ("link", errno.ELOOP)])
def test_a_path_that_leads_nowhere_does_not_pass(tmp_path, leads_to, number):
    (tmp_path / "link").symlink_to(leads_to)
    with pytest.raises(OSError, match=os.strerror(number)):
        check_program(tmp_path / "link")
