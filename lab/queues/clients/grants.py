"""Competes for locks, counter values and rate limits, with two threads for each."""

import threading

from django.conf import settings
from django.core.cache import cache
from limits import RateLimitItemPerYear, strategies
from recording import record, repeat
from route import PROXY_URL, client, storage

DAY_SECONDS = 86_400


def contested(number: int) -> list[int]:
    """Return the oldest name, the latest ones, which a lossy failover forgets, and a new one."""
    return [0, *range(max(0, number - 2), number + 1)]


class Contender:
    """Advances to a new name only after it has had an answer for the previous ones."""

    def __init__(self) -> None:
        """Begin with the first name."""
        self.name = 0

    def lock(self, number: int) -> None:
        """Take locks and keep them. Then take, extend and release a private one."""
        for name in contested(self.name):
            if client.lock(f"lock:{name}", timeout=DAY_SECONDS).acquire(blocking=False):
                record("redis-py", "granted", name)
        self.name += 1
        own = client.lock(f"own:{id(self)}:{number}", timeout=600, blocking=False)
        if own.acquire():
            own.extend(1)
            own.release()
            record("redis-py", "wrong" if own.locked() else "used", number)

    def limit(self, _: int) -> None:
        """Hit limits that allow one hit, with each strategy in turn."""
        for name in contested(self.name):
            kinds = list(strategies.STRATEGIES.values())
            if kinds[name % len(kinds)](storage).hit(RateLimitItemPerYear(1), str(name)):
                record("limits", "granted", name)
        self.name += 1


def increment(_: int) -> None:
    """Count. If an increment is lost, a later one returns the same value."""
    cache.add("counter", 0, timeout=None)
    record("django-redis", "granted", cache.incr("counter"))


if PROXY_URL:
    backend = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": PROXY_URL}
    settings.configure(CACHES={"default": backend})
for _ in range(2):
    for step in (Contender().lock, Contender().limit, increment):
        threading.Thread(target=repeat, args=[step]).start()
