"""A client of redis-py, and a storage for the library limits."""

from limits.storage import storage_from_string
from members import MEMBERS, SENTINEL_KWARGS, SENTINELS, TIMEOUTS
from redis.sentinel import Sentinel

client = Sentinel(SENTINELS, sentinel_kwargs=SENTINEL_KWARGS, **TIMEOUTS).master_for("jobs")
storage = storage_from_string(
    f"redis+sentinel://{','.join(MEMBERS)}/jobs", sentinel_kwargs=SENTINEL_KWARGS, **TIMEOUTS
)
