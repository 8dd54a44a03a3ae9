"""State that outlives the process.

import outlive

with outlive.connect().open("table", size="1GiB") as region:
    region.save(table)  # anything with a buffer: bytes, an array
    region.append(b"row 17 changed")

state = outlive.connect().load("table")  # in any process, after any crash

`connect()` finds a running `outlive serve`. `embedded("state.outlive")` starts a server if needed.
`Pair` keeps a service's state in two processes, one of which takes over when the other fails.
"""

from outlive import _exit  # noqa: F401 - It waits for commits when the program ends.
from outlive._embedded import embedded
from outlive._outlive import (
    Call,
    Certificate,
    Commit,
    Coordinator,
    Group,
    Heap,
    HeapStatus,
    Member,
    Rank,
    Reader,
    Receipt,
    Region,
    RegionInfo,
    Session,
    Set,
    SetInfo,
    SnapshotInfo,
    State,
    TakenOver,
    Updates,
    connect,
)
from outlive._typed.effects import cancel, command, emit, now, query, schedule
from outlive.asgi import PairMiddleware
from outlive.errors import (
    BadKey,
    Changed,
    Closed,
    ContextError,
    Corrupt,
    Error,
    EventsGone,
    Exists,
    Fenced,
    Forked,
    Full,
    Invalid,
    KeyReused,
    NoAccess,
    NoReply,
    NotFound,
    NotPrimary,
    OutcomeUnknown,
    Owned,
    Refused,
    ServiceError,
    Stopped,
    TimedOut,
    TooLarge,
    Unreachable,
)
from outlive.pair import Event, Pair, Timer
from outlive.service import Service

__all__ = [
    "BadKey",
    "Call",
    "Certificate",
    "Changed",
    "Closed",
    "Commit",
    "ContextError",
    "Coordinator",
    "Corrupt",
    "Error",
    "Event",
    "EventsGone",
    "Exists",
    "Fenced",
    "Forked",
    "Full",
    "Group",
    "Heap",
    "HeapStatus",
    "Invalid",
    "KeyReused",
    "Member",
    "NoAccess",
    "NoReply",
    "NotFound",
    "NotPrimary",
    "OutcomeUnknown",
    "Owned",
    "Pair",
    "PairMiddleware",
    "Rank",
    "Reader",
    "Receipt",
    "Refused",
    "Region",
    "RegionInfo",
    "Service",
    "ServiceError",
    "Session",
    "Set",
    "SetInfo",
    "SnapshotInfo",
    "State",
    "Stopped",
    "TakenOver",
    "TimedOut",
    "Timer",
    "TooLarge",
    "Unreachable",
    "Updates",
    "cancel",
    "command",
    "connect",
    "embedded",
    "emit",
    "now",
    "query",
    "schedule",
]
