"""Enqueues RQ's jobs."""

import rq_settings
from recording import produce, record
from rq import Queue, Retry
from rq.cli.helpers import get_redis_from_config

# RQ forks for each job, so a longer backlog would delay the whole test.
MAX_BACKLOG = 2

queue = Queue(connection=get_redis_from_config(vars(rq_settings)))
produce(
    "rq",
    lambda: queue.count < MAX_BACKLOG,
    lambda job: queue.enqueue(record, "rq", "ran", job, retry=Retry(max=10)),
)
