"""arq's worker, and a producer that enqueues until the file `enough` exists."""

import asyncio
import itertools
import os
from pathlib import Path

from arq import create_pool
from arq.connections import RedisSettings
from recording import record

SETTINGS = RedisSettings.from_dsn(os.environ["REDIS_URL"])
# With so many calls at a time, a takeover nearly always meets one between WATCH and EXEC.
CALLERS = 10


async def run(_context: object, job: str) -> None:
    """Note that the job has run."""
    record("arq", "ran", job)


class Worker:
    """The worker's settings."""

    functions = (run,)
    redis_settings = SETTINGS


async def produce() -> None:
    """Enqueue as applications do, which ignore the result for a job with a random id."""
    pool, numbers, enough = await create_pool(SETTINGS), itertools.count(), Path("enough").exists

    async def call() -> None:
        while not enough():
            job = f"job-{next(numbers)}"
            await pool.enqueue_job("run", job)
            record("arq", "acknowledged", job)

    await asyncio.gather(*(call() for _ in range(CALLERS)))
    record("arq", "used", "enough")
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(produce())
