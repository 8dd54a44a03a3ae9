"""Celery's tasks. As a program, it enqueues them and reads some results."""

import threading
from datetime import UTC, datetime

from celery import Celery, exceptions
from recording import produce, record, repeat
from route import PROXY_URL, client

MAX_BACKLOG = 20
RESULT_READERS = 3
# Much longer than a takeover and a full backlog take.
RESULT_TIMEOUT_SECONDS = 10

app = Celery()
if not PROXY_URL:
    app.config_from_object("celeryconfig")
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
    """Use the result backend, which stores each result and then publishes it."""
    result = double.delay(number)
    try:
        value = result.get(timeout=RESULT_TIMEOUT_SECONDS)
    except exceptions.TimeoutError:
        if not result.ready():
            raise
        # A result that was stored just now is only late.
        if (datetime.now(UTC) - result.date_done).total_seconds() > RESULT_TIMEOUT_SECONDS / 2:
            record("celery", "missed", number)
        value = result.get()
    record("celery", "used" if value == 2 * number else "wrong", number)


if __name__ == "__main__":
    app.finalize()
    # A worker that starts slowly must not use up the timeout of the first results.
    while not app.control.ping():
        pass
    for _ in range(RESULT_READERS):
        threading.Thread(target=repeat, args=[await_result]).start()
    produce(
        "celery",
        lambda: client.llen("celery") < MAX_BACKLOG,
        lambda job: work.apply_async([job], ignore_result=True),
    )
