"""The benchmarks, in the order in which they run."""

from __future__ import annotations

BENCHES: dict[str, tuple[str, ...]] = {
    "start-up": (),
    "first-machine": (),
    "rest": ("serf",),
    "submit-to-start": ("nomad", "slurm"),
    "busy-places": ("slurm",),
    "large-space": (),
    "docker-start": ("docker",),
    "docker-many": ("docker",),
    "docker-replaced": ("docker",),
    "apptainer-start": ("apptainer",),
    "private-start": ("private-docker",),
    "vm-start": ("libvirt",),
    "dashboard": (),
    "past": (),
    "process-jobs": (),
    "metadata": (),
    "gossip-cpu": (),
    "decide": (),
    "gossip-real": ("serf",),
    "long-running": ("redis", "workers", "bwrap"),
    "many-queues": ("redis",),
    "worker-reports": ("redis", "workers"),
    "competing": ("redis", "workers", "bwrap"),
    "workers": ("redis", "slurm", "htcondor", "workers"),
    "leaving": ("redis", "rabbitmq", "workers", "sidekiq", "bullmq", "bwrap", "docker"),
    "ci-runners": ("gitea", "bwrap"),
    "pilots": ("pilots", "bwrap"),
    "push": ("sshd", "ansible"),
    "rollout": ("redis", "workers", "sshd", "docker", "nomad"),
    "project": (),
    # Simulations come last: other load on the host does not change their figures.
    "gossip-sim": (),
    "keda": (),
    "sites": (),
    "traps": (),
    "largest-sites": (),
}
"""Each with the other people's programs that it runs."""


def module_of(name: str) -> str:
    """Return the module that has a benchmark's `measure(seconds)`."""
    return f"tools.bench.{name.replace('-', '_')}"
