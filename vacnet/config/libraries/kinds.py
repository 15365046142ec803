"""The kinds of queues, and the libraries among them."""

import enum
from collections.abc import Mapping

from vacnet.config.libraries import bullmq, celery, dramatiq, rq, sidekiq
from vacnet.config.libraries.library import Library


class QueueKind(enum.StrEnum):
    """What keeps the jobs. A library's kind is also the name of its two modules."""

    CELERY = "celery"
    RQ = "rq"
    DRAMATIQ = "dramatiq"
    SIDEKIQ = "sidekiq"
    BULLMQ = "bullmq"
    # These are no libraries.
    LIST = "list"
    RABBITMQ = "rabbitmq"
    POSTGRESQL = "postgresql"
    HTTP = "http"


LIBRARIES: Mapping[QueueKind, Library] = {
    QueueKind.CELERY: celery.LIBRARY,
    QueueKind.RQ: rq.LIBRARY,
    QueueKind.DRAMATIQ: dramatiq.LIBRARY,
    QueueKind.SIDEKIQ: sidekiq.LIBRARY,
    QueueKind.BULLMQ: bullmq.LIBRARY,
}
"""If several recognise the same command, the first counts."""
