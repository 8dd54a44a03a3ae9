"""Services whose state, replies and clients survive the process that runs them."""

from abc import ABC, abstractmethod


class Service(ABC):
    """A state machine that a pair of processes keeps. `Session.join` starts a member of the pair.

    Both members carry out the same requests in the same order. So what a method does may depend on
    the state and its arguments, and on nothing else: no clock, no random number, no file. Nor may
    it depend on the order of a `set` of strings, which differs between processes.

    Members compare the replies of `apply`. One whose replies differ from the primary's has
    diverged: `outlive status` warns, and it stops instead of serving from a wrong state. A
    switchover or a clean stop passes the state on as a snapshot, so new code may behave in new
    ways. Its `restore` must read the old code's snapshots.
    """

    compare_replies: bool = True
    """Set it to False if replies may differ. After a crash, only the same code then takes over."""

    stable_snapshots: bool = True
    """Set it to False if snapshots depend on more than the state, such as the time."""

    queries_use_time: bool = True
    """Set it to False if `query` ignores `at`. Reads then write to no disk."""

    try_snapshots: bool | None = None
    """Set it to True to have a serving member try `restore` in a forked copy of its process.

    Requests wait meanwhile, and many libraries do not work after a fork. Prefer
    `outlive.testing.check_snapshots`, which makes the same check in your tests.
    """

    transient: tuple[str, ...] = ()
    """The attributes that a snapshot need not bring back, such as a cache."""

    undo_exceptions: bool = False
    """Set it to True to undo what `apply` has changed before an exception.

    The primary then loads its state again, while other requests wait. The failed request's number
    stays free.
    """

    replays_alike: bool = False
    """Set it to True if all versions of the code reach the same state from the same requests.

    A switchover then needs no snapshot, so it is fast however large the state is.
    """

    @abstractmethod
    def apply(self, request: bytes, at: float) -> bytes:
        """Carry out a request, and return the reply.

        `at` is the time of the request in seconds since 1970, the same in both members. An
        exception is passed on to the caller as `outlive.ServiceError`. What has changed before
        stays changed, in both members. So check a request first, or set `undo_exceptions`.
        """

    def is_read_only(self, request: bytes) -> bool:  # noqa: ARG002
        """Tell whether a request changes nothing. `query` answers it then."""
        return False

    def query(self, request: bytes, at: float) -> bytes:
        """Answer a request that changes nothing."""
        raise NotImplementedError

    @abstractmethod
    def snapshot(self) -> bytes:
        """Return the whole state."""

    @abstractmethod
    def restore(self, snapshot: bytes) -> None:
        """Replace the state by one that `snapshot` returned, perhaps in another process."""

    def comparable_state(self) -> bytes | None:
        """Return bytes that are equal exactly when the states are, such as the sorted entries.

        Members compare these instead of their snapshots. That is needed only if `outlive status`
        says that the state is not compared, as it may with pickle.
        """
        return None
