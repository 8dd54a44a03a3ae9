"""How the Python clients reach the pair: by the proxy's address, or with Sentinel's settings."""

import os

from limits.storage import storage_from_string
from redis import Redis

__all__ = ["PROXY_URL", "client", "storage"]

PROXY_URL = os.environ.get("REDIS_URL")

if PROXY_URL:
    client = Redis.from_url(PROXY_URL)
    storage = storage_from_string(PROXY_URL)
else:
    from stores import client, storage
