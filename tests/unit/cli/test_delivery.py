"""What is delivered to a host that has missed a push, and which hosts are left out."""

from concurrent.futures import Future
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests import wording
from tests.unit.cli.push_site import listing, set_version, write
from tests.unit.cli.test_push import site  # noqa: F401 (a fixture)
from vacnet.api.deliveries import HAS_FAILED, Deliveries
from vacnet.cli import output
from vacnet.cli.app import LOCAL, FactoryOptions
from vacnet.cli.delivery import run
from vacnet.cli.delivery.check import outcome
from vacnet.cli.delivery.run import Courier
from vacnet.command_errors import CommandError
from vacnet.host import pushed_files
from vacnet.host.pushes import read_push
from vacnet.site.push.delivery import deliver
from vacnet.site.push.far.end import FarEnd
from vacnet.site.push.far.messages import Begin, Judge, Switch

# ruff: noqa: F811 (that fixture)


def delivered(site, source=1, **options):
    """Deliver from one host to the third; return the code of its problem, or nothing."""
    config = site.hosts[source]
    whole = site.find_site((), FactoryOptions(config=config))
    plan = deliver(replace(whole, others=whole.others[-1:]), read_push(config).id, **options)
    (host,) = plan.others
    site.outcome = outcome(plan, host)
    return host.error.problem.code if host.error else ""


def miss(site, *versions):
    """Push these versions while the third host is down."""
    site.down = {site.hosts[2]}
    for number in versions:
        site.deploy(number)
    site.down = set()


@pytest.fixture
def missed(site):
    site.deploy(2)
    miss(site, 3, 4)
    return site


def test_a_host_gets_the_last_push_and_can_roll_it_back(missed):
    assert delivered(missed, dry_run=True) == ""
    said = [missed.outcome]
    assert missed.versions() == [4, 4, 2]
    for _ in range(2):
        assert delivered(missed) == ""
        said.append(missed.outcome)
    assert (missed.versions(), missed.generations()) == ([4, 4, 4], [3, 3, 3])
    wording.check(said)
    assert missed.push("--undo", on=missed.hosts[2]) == {}
    assert missed.versions() == [3, 3, 3]


def test_nothing_of_the_deliverers_own_files_is_sent(missed):
    first, deliverer, third = missed.hosts
    set_version(deliverer, 9)
    write(deliverer / "files/app/new", "not pushed")
    write(deliverer / "space.key", "member " + "11" * 32, 0o600)
    assert delivered(missed) == ""
    assert listing(third) == listing(first)
    assert (third / "space.key").read_text() == (first / "space.key").read_text()


def test_a_host_with_an_edit_by_hand_gets_nothing(missed):
    write(missed.hosts[2] / "files/app/run.sh", "edited", 0o755)
    before = listing(missed.hosts[2])
    assert delivered(missed) == "push.edited"
    wording.check(missed.outcome)
    assert (listing(missed.hosts[2]), missed.generations()[2]) == (before, 1)


def test_a_host_that_has_missed_the_first_push_gets_it_unless_it_has_other_files(site):
    miss(site, 2)
    set_version(site.hosts[2], 7)
    assert delivered(site) == "push.edited"
    set_version(site.hosts[2], 1)
    assert (delivered(site), site.versions()) == ("", [2, 2, 2])


def test_a_host_that_was_left_out_on_purpose_gets_nothing(site):
    site.deploy(2)
    site.deploy(3, "wn2")
    assert (delivered(site), site.versions()) == ("delivery.not-addressed", [3, 3, 2])
    wording.check(site.outcome)


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("was_for_it", [False, True])
def test_an_undo_moves_a_host_forward_only_to_a_push_that_was_for_it(site, was_for_it, is_down):
    site.deploy(2)
    site.down = {site.hosts[2]}
    for number in (3, 4):
        site.deploy(number, *([] if was_for_it else ["wn2"]))
    site.down = site.down if is_down else set()
    site.push("--undo")
    site.down = set()
    assert (delivered(site), site.versions()[2]) == (("", 3) if was_for_it else ("delivery.not-addressed", 2))


def test_a_host_that_got_a_push_alone_delivers_it_once_it_is_repeated_for_all(site):
    site.deploy(2)
    site.deploy(3, "wn2")
    miss(site, 3)
    assert (delivered(site), site.versions()) == ("", [3, 3, 3])


def test_an_undo_is_delivered_to_a_host_that_was_down(missed):
    missed.down = {missed.hosts[2]}
    missed.push("--undo")
    missed.down = set()
    assert (delivered(missed), missed.versions()) == ("", [3, 3, 3])


@pytest.mark.parametrize("later_pushes", [1, 3], ids=["newer", "unknown"])
def test_a_host_with_a_push_that_the_deliverer_lacks_keeps_it(site, later_pushes):
    _, deliverer, third = site.hosts
    site.deploy(2)
    site.down = {deliverer}
    site.deploy(3)
    site.deploy(4)
    site.down = {site.hosts[0], third}
    for number in range(later_pushes):
        site.deploy(10 + number, on=deliverer)
    site.down = set()
    assert (delivered(site), site.versions()[2]) == ("delivery.not-newest", 4)


def test_a_push_whose_rollout_has_failed_is_not_delivered(missed):
    FarEnd(missed.hosts[1]).answer(Judge(read_push(missed.hosts[1]).id, has_failed=True))
    with pytest.raises(CommandError) as caught:
        delivered(missed)
    assert (caught.value.problem.code, missed.versions()) == (HAS_FAILED.code, [4, 4, 2])


@pytest.mark.parametrize("rival", ["delivery", "push", "edit"])
def test_what_overtakes_a_delivery_wins(missed, rival):
    def overtake(_name, request):
        if isinstance(request, Switch):
            missed.before_request = lambda *_: None
            {
                "delivery": lambda: delivered(missed, source=0),
                "push": lambda: missed.deploy(5),
                "edit": lambda: set_version(missed.hosts[2], 8),
            }[rival]()

    missed.before_request = overtake
    delivered(missed)
    assert missed.versions()[2] == {"delivery": 4, "push": 5, "edit": 8}[rival]


@pytest.mark.parametrize("step", [Begin, Switch])
@pytest.mark.parametrize("is_edited", [False, True])
def test_a_push_goes_on_after_a_delivery_has_overtaken_it_but_not_after_an_edit(missed, step, is_edited):
    def overtake(name, request):
        if name == "wn3" and isinstance(request, step):
            missed.before_request, missed.down = lambda *_: None, set()
            delivered(missed)
            if is_edited:
                set_version(missed.hosts[2], 8)

    missed.down = {missed.hosts[1]}  # so the deliverer keeps the earlier push
    missed.before_request = overtake
    problems = missed.deploy(5)
    assert (problems.get("wn3"), missed.versions()[2]) == (("push.overtaken", 8) if is_edited else (None, 5))


# --- a host that has the right files anyway -----------------------------------------------------------------


def pushed_digest(config):
    return pushed_files.digest_of_pushed(config, pushed_files.last_version(config))


def test_a_push_and_its_rollback_leave_the_digest_of_the_files_as_it_was(site):
    first, _, third = site.hosts
    site.deploy(2)
    miss(site, 3)
    assert pushed_digest(first) != pushed_digest(third)
    site.down = {third}
    site.push("--undo")
    assert pushed_digest(first) == pushed_digest(third) != b""


def test_files_that_were_copied_by_hand_have_the_digest_of_the_push(missed):
    first, _, third = missed.hosts
    set_version(third, 4)
    write(third / "conf.d/own.local.toml", "# of this host\n")
    assert pushed_files.digest_of_present(third, read_push(third)) == pushed_digest(first)
    (third / "files/app/run.sh").chmod(0o644)
    assert pushed_files.digest_of_present(third, read_push(third)) != pushed_digest(first)


# --- when deliveries are tried ------------------------------------------------------------------------------


class Hosts:
    """Lets a courier look each second. Deliveries end at once, except those to hosts that hang."""

    def __init__(self, monkeypatch):
        self.answer, self.hanging = Deliveries(factory="wn1", time=0, push="a"), set()
        self._courier = Courier(LOCAL, self)
        client = SimpleNamespace(deliveries=lambda **_: self.answer)
        monkeypatch.setattr(output, "client_for", lambda _options: client)
        monkeypatch.setattr(run, "_prepare", lambda _options, _push, names: {name: name for name in names})

    def submit(self, name):
        self._tried.append(name)
        future = Future()
        if name not in self.hanging:
            future.set_result("left out")
        return future

    def tried(self, seconds, **changes):
        """Return when which host was tried."""
        self.answer, found = replace(self.answer, **changes), []
        for now in seconds:
            self._tried = []
            self._courier.look(now)
            found += [(now, name) for name in self._tried]
        return found


@pytest.fixture
def hosts(monkeypatch):
    return Hosts(monkeypatch)


def test_a_host_that_stays_behind_is_tried_less_and_less_often_until_it_returns_anew(hosts, capsys):
    assert [now for now, _ in hosts.tried(range(700), behind=("wn3",))] == [0, 11, 32, 73, 154, 315, 616]
    assert len(capsys.readouterr().err.splitlines()) == 1
    assert hosts.tried([700], behind=()) == []
    assert hosts.tried([701], behind=("wn3",)) == [(701, "wn3")]
    assert hosts.tried([702], push="b") == [(702, "wn3")]


def test_a_host_that_hangs_delays_no_other_and_is_not_tried_twice_at_once(hosts):
    hosts.hanging = {"wn2"}
    assert hosts.tried(range(100), behind=("wn2",)) == [(0, "wn2")]
    assert hosts.tried([100], behind=("wn2", "wn3")) == [(100, "wn3")]


def test_an_obstacle_is_logged_once_and_nothing_is_tried(hosts, capsys):
    assert hosts.tried(range(5), behind=("wn3",), obstacle=HAS_FAILED) == []
    assert len(capsys.readouterr().err.splitlines()) == 1
