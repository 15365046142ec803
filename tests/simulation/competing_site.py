"""A simulated site whose targets compete, and which says how many workers each has."""

from itertools import pairwise

from tests.simulation.workers import Run, at_hour

WORKERS = 'target_share = 1\nidle_seconds = 120\nqueue = { kind = "rq", url = "redis://host" }\n'
ONE_JOB_EACH = 'target_share = 1\nproof = "job_started"\nfizzle_seconds = 60\nwork_command = "/bin/count"\n'
PILOTS = 'target_share = 1\nproof = "job_started"\nfizzle_seconds = 60\n'
NO_JOBS = "jobs = [[99, 1]]"


def jobs(*batches, seconds=10, boot=3, more=""):
    """Return a payload; each batch is a second and how many jobs come then."""
    arrivals = [[at_hour(at), count] for at, count in batches]
    return f"jobs = {arrivals}\nwork_seconds = {seconds}\nboot_seconds = {boot}\n{more}"


def backlog(at=0, **options):
    return jobs((at, 100_000), **options)


def with_share(options, share):
    return options.replace("target_share = 1", f"target_share = {share}")


def memory(gib):
    return f'memory_per_processor = "{gib} GiB"\n'


class CompetingSite(Run):
    def __init__(self, hosts, processors, *, gpus=0, seed=0, more_hosts="", **targets):
        super().__init__(hosts, f"{processors}\ngpus = {gpus}", targets, seed, more_hosts=more_hosts)

    def by_host(self, target):
        """Return how many machines each running host has that were not asked to leave."""
        own = (node.agent.scheduler.targets[target].local.unfinished() for node in self.nodes if node.agent)
        return [sum(one.leave_by is None for one in machines) for machines in own]

    def workers(self, target):
        return sum(self.by_host(target))

    def watch(self, target, seconds):
        """Let time pass; return the numbers of workers that a target has had."""
        return {self.until(self.clock.now + 1).workers(target) for _ in range(seconds)}

    def requests(self, since=0.0):
        """Return when machines were asked to leave for another target."""
        return [at for at, request in self.asked_to_leave if at >= since and request.waiting_target]

    def longest_gap(self, target, since=0.0):
        """Return the longest time in which a target started no job."""
        taken = [at for at in self.space.workloads[target].queue.taken_at if at >= since]
        times = [since, *taken, self.clock.now]
        return max(later - earlier for earlier, later in pairwise(times))
