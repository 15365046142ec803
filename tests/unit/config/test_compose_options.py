"""The options that workers bring from Compose: what is accepted, and who may set it."""

import pytest

from tests.builders import make_settings
from tests.unit.config import test_pipe
from tests.unit.config.test_unchanged_workers import COMMAND, IMAGE, VM, refusal, target
from vacnet.config.mounts import TargetMount, parse_mount
from vacnet.config.show import effective
from vacnet.machines.environment import read_launch
from vacnet.problems import ProblemError


@pytest.mark.parametrize(
    ("written", "mount"),
    [
        ("/srv", TargetMount("/srv", "/srv")),
        ("/a.py:/b.py:rw", TargetMount("/a.py", "/b.py")),
        ("/a:/b:z", TargetMount("/a", "/b", relabels=True)),
        ("/a:/b:z,ro", TargetMount("/a", "/b", read_only=True, relabels=True)),
        ("shop_media:/b:ro", TargetMount("shop_media", "/b", read_only=True)),
    ],
)
def test_a_mount_is_written_as_in_compose(written, mount):
    assert tuple(map(parse_mount, target(f"{IMAGE}mounts = ['{written}']").mounts)) == (mount,)
    assert parse_mount(str(mount)) == mount


@pytest.mark.parametrize(
    ("lines", "code"),
    [
        (f"{IMAGE}mounts = ['./data:/data']", "value.invalid"),
        (f"{IMAGE}mounts = ['/a:/b:Z']", "value.invalid"),
        (f"{IMAGE}mounts = ['/a:/b:ro,rw']", "value.invalid"),
        (f"{IMAGE}mounts = ['media']", "value.invalid"),
        (f"{IMAGE}network = 'shop_default'", "value.invalid"),
        (f"{IMAGE}network = 'docker:container:web'", "value.invalid"),
        (f"{IMAGE}container_user = 'a b'", "value.invalid"),
        (f"{IMAGE}environment_file = ['a.env', 3]", "value.invalid"),
        (f"{IMAGE}user = 'www'", "key.unknown"),
        (f"{IMAGE}entrypoint = ''", "target.empty-entrypoint"),
        (f"{IMAGE}entrypoint = 'a'\ncontainer_command = '/b'", "target.two-commands"),
        (f"{VM}user_data = 'a'\nentrypoint = 'a'", "target.not-for-vm"),
        (f"{COMMAND}mounts = ['media:/media']", "target.volume-model"),
        (f"{COMMAND}network = 'docker:shop'", "target.docker-network-model"),
    ],
)
def test_what_cannot_work_is_refused(lines, code):
    assert refusal(lines).code == code


@pytest.mark.parametrize(
    ("written", "count"),
    [("2048M", 2 << 30), ("2g", 2 << 30), ("512mb", 512 << 20), ("1.5G", 3 << 29), ("2GB", 2 * 10**9)],
)
def test_sizes_of_compose_are_binary_and_the_old_units_keep_their_meaning(written, count):
    assert target(f"{IMAGE}memory_per_processor = '{written}'").memory_bytes_per_processor == count


def test_an_entrypoint_alone_makes_a_long_running_worker_and_its_arguments_are_not_shown():
    settings = make_settings(
        f"[targets.a]\n{IMAGE}entrypoint = 'run hunter2'\nuser_data = 'u'\nmin_machines_running = 1\n"
        f"[targets.b]\n{IMAGE}"
    )
    assert settings.targets[0].is_long_running
    (row,) = (row for row in effective(settings, settings.targets) if row.key.endswith("entrypoint"))
    assert (row.key, "run" in row.value, "hunter2" in row.value) == ("targets.a.entrypoint", True, False)


def test_a_list_of_one_environment_file_is_the_same_target_as_before():
    one, listed = (target(f"{IMAGE}environment_file = {value}") for value in ("'a.env'", "['./a.env']"))
    assert one.digest() == listed.digest() == bytes.fromhex("1ffc1ce4439b7bae")


def test_a_later_environment_file_overrides_an_earlier_one_and_can_refer_to_it(tmp_path):
    (tmp_path / "a").write_text("HOST=db\nMODE=a\n")
    (tmp_path / "b").write_text("MODE=b\nURL=redis://${HOST}\n")
    lines = f"{IMAGE}files_directory = '{tmp_path}'\nenvironment_file = "
    variables = read_launch(target(lines + "['a', 'b']")).variables
    assert (variables["MODE"], variables["URL"]) == ("b", "redis://db")
    with pytest.raises(ProblemError) as caught:
        read_launch(target(lines + "['a', 'gone']"))
    assert caught.value.problem.code == "variable.no-file"


@pytest.mark.parametrize(
    "option",
    [
        {"entrypoint": "/bin/sh"},
        {"container_user": "0"},
        {"init": True},
        {"network": "docker:shop_default"},
        {"mounts": ["shop_media:/media"]},
        {"work_variables": ["PASSWORD"]},
        {"memory_per_processor": "4g"},
    ],
    ids=lambda option: next(iter(option)),
)
def test_a_pipe_cannot_use_any_of_it(option):
    parsed = test_pipe.read({**test_pipe.ENTRY, **option})
    assert parsed.quarantined
    assert [one.digest() for one in parsed.targets] in ([], [test_pipe.one().digest()])


@pytest.mark.parametrize(
    ("line", "words"),
    [
        pytest.param("rq\u00a0worker\u202f-s", ("rq", "worker", "-s"), id="between words"),
        pytest.param("echo a\u3000b", ("echo", "a\u3000b"), id="but not the wide one of Japanese text"),
        pytest.param("echo 'a\u00a0b' #c", ("echo", "a\u00a0b", "#c"), id="between quotes"),
    ],
)
def test_a_no_break_space_in_a_command_is_a_space(line, words):
    assert target(f'command = "{line}"').command == words
