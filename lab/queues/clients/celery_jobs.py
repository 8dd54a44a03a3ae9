"""Celery's tasks. As a program, it enqueues them and reads some results."""

import threading
from datetime import UTC, datetime, timedelta

from celery import Celery, exceptions
from recording import produce, record, repeat
from route import PROXY_URL, client

MAX_BACKLOG = 20
RESULT_READERS = 3
RESULT_TIMEOUT_SECONDS = 10
# A busy machine needs longer than one timeout for a full backlog. With Sentinel, a task can be
# lost, and its reader must soon go on.
RESULT_ATTEMPTS = 9 if PROXY_URL else 2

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
    for _ in range(RESULT_ATTEMPTS):
        try:
            value = result.get(timeout=RESULT_TIMEOUT_SECONDS)
        except exceptions.TimeoutError:
            # A result that was stored in the last moment is only late.
            overdue = datetime.now(UTC) - timedelta(seconds=2)
            if result.ready() and result.date_done < overdue:
                record("celery", "missed", number)
        else:
            record("celery", "used" if value == 2 * number else "wrong", number)
            return
    message = f"the task {result.id} has no result"
    raise TimeoutError(message)


if __name__ == "__main__":
    app.finalize()
    for _ in range(RESULT_READERS):
        threading.Thread(target=repeat, args=[await_result]).start()
    produce(
        "celery",
        lambda: client.llen("celery") < MAX_BACKLOG,
        lambda job: work.apply_async([job], ignore_result=True),
    )
