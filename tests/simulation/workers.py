"""Sites of workers that fetch jobs from queues, written as scenario files."""

from collections import Counter

from vacnet.agent.events import AskQueue, AskToLeave
from vacnet.config.toml import SourceFile
from vacnet.outcomes import Kind
from vacnet.simulate.agents import AgentSpace
from vacnet.simulate.result import RunLog
from vacnet.simulate.scenario import read_site

HOUR = 3600.0
QUICK = 'proof = "job_started"\nfizzle_seconds = 60\n'
ASKS = QUICK + 'work_command = "/bin/count"\n'


class Run:
    """A simulated site, with a log of machines, of questions to queues, and of requests to leave."""

    def __init__(self, hosts, processors, targets, seed=0, *, writes_job_started=True, more_hosts=""):
        """`targets` maps each name to the TOML of its options and that of its payload."""
        text = f"[factories.host]\ncount = {hosts}\nprocessors = {processors}\n"
        text += f"[factories.more]\n{more_hosts}\n" * bool(more_hosts)
        for name, (options, payload) in targets.items():
            text += f"[targets.{name}]\n{options}\n[payloads.{name}]\n"
            text += "job_started_seconds = 1\n" * writes_job_started + f"empty_seconds = 1\n{payload}\n"
        reading = read_site([SourceFile("site.toml", text.encode())])
        assert not reading.problems, reading.problems
        self.log, self.asked, self.asked_to_leave = RunLog(), [], []
        self.space = AgentSpace(reading.site, seed, self._watch)
        self.nodes, self.clock = self.space.nodes, self.space.clock

    def _watch(self, factory, what, now):
        self.log.see(factory, what, now)
        if isinstance(what, AskQueue):
            self.asked.append((now, factory))
        elif isinstance(what, AskToLeave):
            self.asked_to_leave.append((now, what))

    def until(self, seconds):
        self.clock.run_until(seconds)
        return self

    def machines(self, target, since=0.0):
        return [span for span in self.log.machines(target) if span.began >= since]

    def useless(self, target, since=0.0):
        return sum(span.kind is Kind.NOWORK for span in self.machines(target, since))

    def waits(self, target):
        """Return how long each job has waited so far, whether or not it has started."""
        found = self.space.workloads[target].queue.waits(self.clock.now)
        return [seconds for seconds, jobs in found for _ in range(jobs)]

    def jobs_started(self, target):
        return len(self.space.workloads[target].queue.taken_at)

    def processors(self):
        """Return the processors that each target has now."""
        found = Counter()
        for span in self.log.spans.values():
            found[span.target] += span.processors * (span.ended is None)
        return +found

    def askers(self, since):
        return {factory for at, factory in self.asked if at >= since}

    def status(self, target, node=0):
        return self.nodes[node].agent.scheduler.targets[target].status


def at_hour(seconds):
    return seconds / HOUR
