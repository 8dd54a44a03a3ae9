"""Enqueues RQ's jobs."""

from recording import produce, record
from route import PROXY_URL, client
from rq import Queue, Retry
from rq.cli.helpers import get_redis_from_config

# RQ forks for each job, so a longer backlog would delay the whole test.
MAX_BACKLOG = 2

if PROXY_URL:
    queue, retry = Queue(connection=client), None
else:
    import rq_settings

    queue, retry = Queue(connection=get_redis_from_config(vars(rq_settings))), Retry(max=10)
produce(
    "rq",
    lambda: queue.count < MAX_BACKLOG,
    lambda job: queue.enqueue(record, "rq", "ran", job, retry=retry),
)
