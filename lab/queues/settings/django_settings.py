"""Django's settings."""

from members import SENTINEL_KWARGS, SENTINELS, TIMEOUTS

CACHES = {
    "default": {
        "BACKEND": "django_redis.cache.RedisCache",
        "LOCATION": "redis://jobs/1",
        "OPTIONS": {
            "CLIENT_CLASS": "django_redis.client.SentinelClient",
            "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
            "CONNECTION_POOL_KWARGS": TIMEOUTS,
            "SENTINELS": SENTINELS,
            "SENTINEL_KWARGS": SENTINEL_KWARGS,
        },
    },
}
