"""A real Compose project hands its worker to vacnet as compose.md says, while jobs keep coming."""

import json
import re
import shutil
import subprocess
import threading
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest
import yaml
from docker import APIClient

from tests.engines.compose import as_plugin
from tests.engines.queues import postgresql_programs
from tests.engines.workers import WORKERS
from tests.integration.pages.blocks import ROOT, Block, blocks_of
from tests.integration.pages.site_of_page import PageSite
from tests.integration.queues import celery_image
from tests.integration.queues.celery_image import HOST_ADDRESS
from tests.integration.queues.conftest import own_network, site
from tools.engine import BUSYBOX

__all__ = ["own_network", "site"]

pytestmark = [
    pytest.mark.slow,
    *map(pytest.mark.engine, ("compose", "redis", "postgresql", "workers", "docker")),
]

SHOP = Path(__file__).with_name("shop")
PAGE = ROOT / "docs/getting-started/compose.md"
IMPORT, *LATER = blocks_of(PAGE)


def build_image(engine, folder):
    """One image has all four programs, because no registry can be reached. Its own entrypoint fails."""
    programs = postgresql_programs()
    servers = [
        Path(shutil.which("redis-server")),
        *(programs / one for one in ("postgres", "initdb", "psql")),
    ]
    linked = subprocess.check_output(["ldd", *servers], encoding="utf-8")
    paths = {*servers, *map(Path, re.findall(r"(/\S+) \(0x", linked)), Path("/usr/share/postgresql")}
    paths |= {programs.parent / "lib" / name for name in ("plpgsql.so", "dict_snowball.so")}
    (folder / "passwd").write_text("root:x:0:0::/:/bin/sh\nshop:x:1234:1234::/tmp:/bin/sh\n")
    (folder / "media").mkdir()
    (folder / "media").chmod(0o777)
    (folder / "media/.keep").touch()
    more = [("app", SHOP), ("etc/passwd", folder / "passwd"), ("media", folder / "media")]
    more += [(f"bin/{name}", BUSYBOX) for name in ("hostname", "false")]
    changes = [f"ENV PATH={WORKERS}/bin:{programs}:/usr/bin:/bin", "WORKDIR /app", 'ENTRYPOINT ["false"]']
    with APIClient(engine, timeout=300) as api:
        api.import_image_from_data(celery_image.files(paths, more), "shop", "1", changes=changes)


def ask(number=None):
    data = None if number is None else b""
    with build_opener(ProxyHandler({})).open(f"http://127.0.0.1:8000/{number}", data, timeout=120) as answer:
        return json.load(answer)


def is_up():
    with suppress(OSError):
        return ask()


@contextmanager
def flow_of_jobs(sent):
    stop = threading.Event()

    def submit():
        for number in count():
            ask(number)
            sent.append(str(number))
            if stop.wait(0.7):
                return

    (thread := threading.Thread(target=submit)).start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def edit(file, old, new):
    assert file.read_text().count(old) == 1
    file.write_text(file.read_text().replace(old, new))


@pytest.fixture
def host(site):
    engine = celery_image.start_empty_engine(site)
    build_image(engine, site.directory)
    host = PageSite(site.directory / "shop", address="", docker=engine)
    site.cleanup.callback(host.down)
    as_plugin(host.home)
    host.words |= {f"docker {word}": f"docker --host {engine} {word}" for word in ("compose", "ps")}
    shutil.copy(SHOP / "compose.yaml", host.home)
    (host.home / ".env").write_text("REDIS_PASSWORD='made-up$ecret'\n")
    host.do(Block("vacnet config init --space vac.example.org && systemctl enable --now vacnet"))
    return host


def test_the_import_and_three_edited_lines_hand_over_the_worker_and_each_job_ends_once(site, host):
    host.do(Block("docker compose up --detach"))
    site.wait(is_up, "the web service answers")
    target, sent = host.etc / "conf.d/worker.toml", []

    def workers():
        return {worker for _, worker, _ in ask()["done"]}

    with flow_of_jobs(sent):
        site.wait(workers, "Compose's worker has done a job")
        said = host.do(IMPORT)
        assert "made-up" not in said + target.read_text()
        for block in LATER:
            host.do(block)
        site.wait(lambda: any("page" in worker for worker in workers()), "vacnet's worker has done a job")
    site.wait(lambda: len(ask()["done"]) >= len(sent), "all jobs have ended")

    # Only now, because Compose replaces Redis, which keeps nothing on disk here.
    ports = re.search(r"`(ports:\s.*?)`", said, re.DOTALL)[1]
    edit(host.home / "compose.yaml", "  redis:\n", f"  redis:\n    {' '.join(ports.split())}\n")
    host.do(Block("docker compose up --detach redis"))
    edit(target, "# queue = ", "queue = ")
    edit(target, "# jobs_per_processor = ", "jobs_per_processor = ")
    host.do(Block("vacnet why worker", until="polled"))
    for number in range(1000, 1040):
        ask(number)
        sent.append(str(number))
    site.wait(lambda: len(ask()["done"]) >= len(sent), "all jobs have ended")

    left = ask()
    assert sorted(job for job, _, _ in left["done"]) == sorted(left["files"]) == sorted(sent)
    assert {uid for _, _, uid in left["done"]} == {"1234"}
    ours = {worker for worker in workers() if "page" in worker}
    assert len(ours) > 1, "the queue has started more workers"
    assert ours <= set(left["checked"])


def for_more_hosts(language):
    """Return the page's example in this language, with the address of the test's host."""
    section = PAGE.read_text().partition("## Add more hosts")[2]
    return section.partition(f"```{language}\n")[2].partition("```")[0].replace("10.0.0.1", HOST_ADDRESS)


def test_with_the_example_for_more_hosts_a_worker_runs_outside_the_compose_network(site, host):
    project, target = host.home / "compose.yaml", host.etc / "conf.d/worker.toml"
    (host.home / ".env").write_text("REDIS_PASSWORD=madeUp1\n")
    host.do(Block("docker compose up --detach"))
    host.do(IMPORT)
    for block in LATER:
        host.do(block)

    compose = yaml.safe_load(project.read_text())
    services = compose["services"]
    del services["worker"]
    services["redis"] |= {"entrypoint": [], **yaml.safe_load(for_more_hosts("yaml"))["redis"]}
    services["db"]["ports"] = [f"{HOST_ADDRESS}:5432:5432"]
    project.write_text(yaml.safe_dump(compose))
    host.do(Block("docker compose up -d"))
    variables = target.with_suffix(".env")
    edit(variables, "@db/", f"@{HOST_ADDRESS}/")
    old = "BROKER_URL='redis://:madeUp1@redis:6379/0'\n"
    edit(variables, old, for_more_hosts("ini").replace("PASSWORD", "madeUp1"))
    edit(target, "# jobs_per_processor = ", "jobs_per_processor = ")
    queue = for_more_hosts("toml").replace("mail", "orders")
    text, found = re.subn(r"^network = .*\n", lambda _: queue, target.read_text(), flags=re.MULTILINE)
    assert found == 1
    target.write_text(text)

    host.do(Block("vacnet config check"))
    host.do(Block("vacnet why worker", until="polled"))
    networks = "docker ps --filter label=vacnet.target=worker --format '{{.Networks}}'"
    host.do(Block(networks, until=r"\A(bridge\n)+\Z"))
    site.wait(is_up, "the web service answers")
    ask(1)
    site.wait(lambda: ask()["done"], "the job has ended")
    assert [(job, worker[:5]) for job, worker, _ in ask()["done"]] == [("1", "page-")]
