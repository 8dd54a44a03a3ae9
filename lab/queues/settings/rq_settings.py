"""RQ's settings."""

import redis
from members import SENTINEL_KWARGS, SENTINELS, TIMEOUTS
from redis.backoff import ConstantBackoff
from redis.retry import Retry

# Keep this short: redis-py repeats a transaction at the old address.
RETRY = Retry(ConstantBackoff(0.1), 5, supported_errors=(redis.ConnectionError,))
SENTINEL = {
    "INSTANCES": SENTINELS,
    "MASTER_NAME": "jobs",
    "SENTINEL_KWARGS": SENTINEL_KWARGS,
    "CONNECTION_KWARGS": {**TIMEOUTS, "retry": RETRY},
}
