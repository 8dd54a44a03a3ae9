"""One correct service in many styles. A request names a customer, who pays 10.

Run with the names of a style and a pair, it becomes a member that takes requests from its input.
With TRIALS=1 in the environment, it asks for trials of its snapshots.
"""

import dataclasses
import datetime as dt
import gzip
import json
import mmap
import os
import pickle
import sqlite3
import sys
import tempfile
import threading
import time
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from pathlib import Path

import outlive


class Plain(outlive.Service):
    if os.environ.get("TRIALS"):
        try_snapshots = True

    def __init__(self):
        self.paid = {}

    def apply(self, request, at):
        return b"%d" % self.pay(request.decode().strip())

    def pay(self, who):
        self.paid[who] = self.paid.get(who, 0) + 10
        return self.paid[who]

    def snapshot(self):
        return json.dumps(self.dump()).encode()

    def restore(self, snapshot):
        self.load(json.loads(snapshot))

    def dump(self):
        return self.paid

    def load(self, paid):
        self.paid = paid


class Closures(Plain):
    def __init__(self):
        self.events, self.paid = [], {}
        self.book = lambda who: Plain.pay(self, who)

    def pay(self, who):
        self.events.append(who)
        return self.book(who)

    def dump(self):
        return self.events

    def load(self, events):
        self.events, self.paid = [], {}
        for who in events:
            self.pay(who)


EVENTS = []


class Globals(Plain):
    """Its constructor resets the state, to which `restore` adds."""

    def __init__(self):
        EVENTS.clear()

    def pay(self, who):
        EVENTS.append(who)
        return 10 * EVENTS.count(who)

    def dump(self):
        return EVENTS

    def load(self, events):
        assert not EVENTS
        EVENTS.extend(events)


@dataclasses.dataclass(slots=True)
class Payment:
    who: str
    day: dt.date = dt.date(2027, 1, 2)


class Slots(Plain):
    __slots__ = ("payments",)

    def __init__(self):
        self.payments = []

    def pay(self, who):
        self.payments.append(Payment(who))
        return 10 * self.payments.count(Payment(who))

    def dump(self):
        return [[it.who, str(it.day)] for it in self.payments]

    def load(self, payments):
        self.payments = [Payment(who, dt.date.fromisoformat(day)) for who, day in payments]


class Pydantic(Plain):
    def __init__(self):
        import pydantic  # noqa: PLC0415

        class Book(pydantic.BaseModel):
            paid: dict[str, int] = {}
            opened: dt.datetime = dt.datetime(2027, 1, 2, tzinfo=dt.UTC)

        self.book = Book()

    paid = property(lambda self: self.book.paid)

    def snapshot(self):
        return self.book.model_dump_json().encode()

    def restore(self, snapshot):
        self.book = self.book.model_validate_json(snapshot)


class Cache(Plain):
    def __init__(self):
        self.paid, self.keys = {}, {}

    def pay(self, who):
        return super().pay(self.keys.setdefault(who, who.upper()))


class DeclaredCache(Cache):
    transient = ("keys",)

    @cached_property
    def prefix(self):
        return "customer "

    def pay(self, who):
        return super().pay(self.prefix + who)


class Numpy(Plain):
    def __init__(self):
        import numpy as np  # noqa: PLC0415

        self.np, self.paid = np, np.zeros(256)
        self.paid[0] = np.nan

    def pay(self, who):
        self.paid[ord(who)] += 10
        return self.paid[ord(who)]

    def snapshot(self):
        return self.paid.tobytes()

    def restore(self, snapshot):
        self.paid = self.np.frombuffer(snapshot).copy()


class Sqlite(Plain):
    def __init__(self, path=":memory:"):
        self.db = sqlite3.connect(path, check_same_thread=False, isolation_level=None)
        self.db.execute("create table payments (who)")

    def pay(self, who):
        self.db.execute("insert into payments values (?)", [who])
        return 10 * self.dump().count((who,))

    def dump(self):
        return self.db.execute("select who from payments").fetchall()

    def load(self, rows):
        self.db.executemany("insert into payments values (?)", rows)


class SqliteFile(Sqlite):
    """All instances in a process use one file."""

    def __init__(self):
        path = Path(tempfile.gettempdir(), f"{os.getppid()}-{ADDRESS}.db")
        path.unlink(missing_ok=True)
        super().__init__(path)


class SharedMemory(Plain):
    counts = mmap.mmap(-1, 256)

    def __init__(self):
        self.counts[:] = bytes(256)

    def pay(self, who):
        self.counts[ord(who)] += 1
        return 10 * self.counts[ord(who)]

    def dump(self):
        return [chr(who) for who in range(256) for _ in range(self.counts[who])]

    def load(self, events):
        for who in events:
            self.pay(who)


class Sets(Plain):
    def __init__(self):
        self.paid, self.known = {}, set()

    def pay(self, who):
        self.known.add(who)
        return super().pay(who)

    def dump(self):
        return {"paid": self.paid, "known": list(self.known), "text": ",".join(self.known)}

    def load(self, state):
        self.paid, self.known = state["paid"], set(state["known"])


class Pickle(Sets):
    def snapshot(self):
        return pickle.dumps(vars(self))

    def restore(self, snapshot):
        vars(self).update(pickle.loads(snapshot))


class Gzip(Sets):
    def snapshot(self):
        return gzip.compress(super().snapshot())

    def restore(self, snapshot):
        super().restore(gzip.decompress(snapshot))


class Stamped(Plain):
    def dump(self):
        return {"paid": self.paid, "by": ADDRESS}

    def load(self, state):
        self.paid = state["paid"]


class Dated(Stamped):
    def dump(self):
        return {"paid": self.paid, "at": int(time.time())}


class Handles(Plain):
    def __init__(self):
        self.paid, self.lock = Counter(), threading.Lock()
        self.started, self.id, self.pool = time.time(), uuid.uuid4(), ThreadPoolExecutor(1)

    def pay(self, who):
        return self.pool.submit(super().pay, who).result()

    def load(self, paid):
        with self.lock:
            print("restoring", file=sys.stderr)
            self.paid = Counter(paid)


class Threads(Handles):
    def load(self, paid):
        self.pool.submit(super().load, paid).result()


class KeysFromSets(Plain):
    def __init__(self):
        self.paid = {}

    def pay(self, who):
        return super().pay(frozenset([who, *"123456"]))

    def dump(self):
        return {" ".join(key): paid for key, paid in self.paid.items()}

    def load(self, paid):
        self.paid = {frozenset(key.split()): it for key, it in paid.items()}


class Recursive(Plain):
    """Each level takes a frame of C, and all together take about 4 MiB of stack."""

    def pay(self, who):
        return self.deeply(lambda: Plain.pay(self, who))

    def dump(self):
        return self.deeply(super().dump)

    def load(self, paid):
        self.paid = self.deeply(lambda: paid)

    def deeply(self, work, levels=10_000):
        sys.setrecursionlimit(100_000)
        return next(map(self.deeply, [work], [levels - 1])) if levels else work()


class Inverse(Numpy):
    def pay(self, who):
        assert self.np.linalg.inv(self.np.eye(300) + 1)[0, 0] > 0
        return super().pay(who)


class Product(Numpy):
    def restore(self, snapshot):
        super().restore(snapshot)
        square = self.np.ones((200, 200))
        assert (square @ square.T.copy())[0, 0] == 200


class LockedAtForks(Plain):
    lock = threading.Lock()

    def __init__(self):
        super().__init__()
        if not self.lock.locked():
            self.lock.acquire()
            os.register_at_fork(before=self.lock.acquire)


class CheckedWorker(Plain):
    worker = threading.Thread(target=threading.Event().wait, daemon=True)

    def __init__(self):
        super().__init__()
        if not self.worker.ident:
            self.worker.start()

    def load(self, paid):
        assert self.worker.is_alive()
        self.paid = paid


class CachedConnection(Cache):
    def __init__(self):
        super().__init__()
        self.db = sqlite3.connect(":memory:", check_same_thread=False)

    def pay(self, who):
        return super().pay(self.db.execute("select ?", [who]).fetchone()[0])


# A forked copy of the process harms these.
NOT_FOR_TRIALS = ("Product", "LockedAtForks", "CheckedWorker")
ADDRESS = str(os.getpid())
STYLES = {
    name: it for name, it in dict(globals()).items() if isinstance(it, type) and Plain in it.__mro__
}


def main(style, pair):
    tried, forks = threading.Event(), []
    os.register_at_fork(before=lambda: forks.append(1), after_in_parent=tried.set)
    member = outlive.connect().join(
        pair, STYLES[style], address=ADDRESS, size="1MiB", suspect_after=30
    )
    print(member.settled().wait())
    for line in sys.stdin:
        if line.strip() == "await a trial":
            print(tried.wait(20))
        elif line.strip() == "count forks":
            print(len(forks))
        elif line.strip() == "fill the journal":
            print({member.call(b"z".ljust(10_000)).wait().isdigit() for _ in range(200)})
        elif member.serving().wait() == "primary":
            tried.clear()
            print(*(member.call(who.encode()).wait().decode() for who in line.split()))
        else:
            print(member.stopped)


if __name__ == "__main__":
    main(*sys.argv[1:])
