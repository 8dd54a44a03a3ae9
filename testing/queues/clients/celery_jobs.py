"""Celery's tasks. As a program, it enqueues them and reads some results."""

import threading

from celery import Celery
from recording import produce, record, repeat
from stores import client

MAX_BACKLOG = 20

app = Celery(config_source="celeryconfig")
# The test cannot wait an hour for an interrupted task.
app.conf.broker_transport_options.update(
    visibility_timeout=20, unacked_restore_throttle=1, unacked_mutex_expire=20
)


@app.task(name="work")  # type: ignore[untyped-decorator]
def work(job: str) -> None:
    """Record that the job ran."""
    record("celery", "ran", job)


@app.task(name="double")  # type: ignore[untyped-decorator]
def double(number: int) -> int:
    """Return a result."""
    return 2 * number


def await_result(number: int) -> None:
    """Use the result backend, which publishes each result."""
    result = double.delay(number).get(timeout=5)
    record("celery", "used" if result == 2 * number else "wrong", number)


if __name__ == "__main__":
    app.finalize()
    threading.Thread(target=repeat, args=[await_result]).start()
    produce(
        "celery",
        lambda: client.llen("celery") < MAX_BACKLOG,
        lambda job: work.apply_async([job], ignore_result=True),
    )
