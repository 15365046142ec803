"""`vacnet pipe`: a publisher sees what sites make of a pipe, without a factory."""

import functools
import http.server
import json
import threading

import pytest

from tests import wording
from vacnet.exits import Exit

GOOD = {
    "suffix": "prod",
    "target_share": "3",
    "root_image": "a.iso",
    "user_data": "ud",
    "max_processors": "8",
}
BAD = {"suffix": "test", "target_share": 1, "machine_model": "qemu"}


@pytest.fixture
def publish(tmp_path):
    def write(*entries, **document):
        path = tmp_path / "vo.pipe"
        path.write_text(json.dumps({"machinetypes": list(entries), **document}))
        return path

    return write


def test_each_entry_shows_what_is_used_ignored_and_left_out(vacnet, publish):
    path = publish({**GOOD, "fizle_seconds": 3, "gpus": 1}, BAD, cache_seconds=7200)
    done = vacnet("pipe", "check", path)
    assert done.returncode == Exit.BAD_SETTINGS
    wording.check(done.stdout)


def test_as_json_a_good_pipe_has_its_options_and_shares(vacnet, publish):
    done = vacnet("pipe", "check", publish(GOOD, {**GOOD, "suffix": "b", "target_share": 0}), "--json")
    answer = json.loads(done.stdout)
    assert (done.returncode, answer["good"], answer["problems"]) == (0, True, [])
    first, second = answer["entries"]
    assert (first["suffix"], first["share"], first["options"]["max_processors"]) == ("prod", 1.0, "8")
    wording.check(second["problems"])


def test_a_process_is_accepted_even_if_root_runs_the_check(vacnet, publish):
    done = vacnet("pipe", "check", publish({**GOOD, "machine_model": "process", "root_image": ""}))
    assert done.returncode == 0
    assert "allow_machine_models" in done.stdout
    wording.check(done.stdout)


def test_local_addresses_are_pointed_out_to_the_publisher(vacnet, publish):
    local = {
        "machine_model": "docker",
        "root_image": "docker://localhost:5000/a",
        "user_data": "http://[::1]/u",
    }
    done = vacnet("pipe", "check", publish(GOOD, {**GOOD, **local, "suffix": "b"}), "--json")
    assert done.returncode == 0
    good, bad = (entry["problems"] for entry in json.loads(done.stdout)["entries"])
    assert good == []
    assert [line.partition(":")[0] for line in bad] == ["root_image", "user_data"]
    wording.check(bad)


def test_a_remedy_for_sites_does_not_assume_their_prefix(vacnet, publish):
    done = vacnet("pipe", "check", publish({**GOOD, "min_processors": 9}))
    assert "[targets.PREFIX-prod]" in done.stdout


def test_an_entry_without_a_valid_suffix_is_named_by_its_number(vacnet, publish):
    done = vacnet("pipe", "check", publish(GOOD, {"suffix": "a_b"}))
    assert done.returncode == Exit.BAD_SETTINGS
    assert "machinetypes[1].suffix" in done.stdout
    wording.check(done.stdout)


def test_a_published_pipe_is_read_at_its_address(vacnet, publish):
    class Quiet(http.server.SimpleHTTPRequestHandler):
        def log_message(self, *_words):
            pass

    handler = functools.partial(Quiet, directory=publish(GOOD).parent)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}).start()
        address = f"http://127.0.0.1:{server.server_port}"
        found, missing = (vacnet("pipe", "check", f"{address}/{name}.pipe") for name in ("vo", "none"))
        server.shutdown()
    assert (found.returncode, missing.returncode) == (0, Exit.FAILED)
    assert "a.iso" in found.stdout
    assert (missing.stdout, "404" in missing.stderr) == ("", True)


def test_a_missing_or_invalid_pipe_is_reported_in_one_line(vacnet, publish, tmp_path):
    done = vacnet("pipe", "check", tmp_path / "none")
    assert (done.returncode, done.stderr.count("\n")) == (Exit.NO_INPUT, 1)
    path = publish()
    path.write_text("<html>")
    done = vacnet("pipe", "check", path)
    assert (done.returncode, done.stderr.count("\n")) == (Exit.BAD_SETTINGS, 1)
    wording.check(done.stderr)


def test_the_schema_is_json(vacnet):
    assert json.loads(vacnet("pipe", "schema").stdout)["title"] == "Vacuum Pipe"
