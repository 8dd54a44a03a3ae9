"""State that outlives the process.

import outlive

with outlive.connect().open("table", size="1GiB") as region:
    region.save(table)  # anything with a buffer: bytes, an array
    region.append(b"row 17 changed")

state = outlive.connect().load("table")  # in any process, after any crash

`connect()` finds a running `outlive serve`. `embedded("state.outlive")` starts a server if needed.
"""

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
from outlive.errors import (
    Changed,
    Closed,
    ContextError,
    Corrupt,
    Error,
    Exists,
    Fenced,
    Forked,
    Full,
    Invalid,
    NoAccess,
    NotFound,
    NotPrimary,
    OutcomeUnknown,
    Owned,
    ServiceError,
    Stopped,
    TimedOut,
    TooLarge,
    Unreachable,
)
from outlive.service import Service

__all__ = [
    "Call",
    "Certificate",
    "Changed",
    "Closed",
    "Commit",
    "ContextError",
    "Coordinator",
    "Corrupt",
    "Error",
    "Exists",
    "Fenced",
    "Forked",
    "Full",
    "Group",
    "Heap",
    "HeapStatus",
    "Invalid",
    "Member",
    "NoAccess",
    "NotFound",
    "NotPrimary",
    "OutcomeUnknown",
    "Owned",
    "Rank",
    "Reader",
    "Receipt",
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
    "TooLarge",
    "Unreachable",
    "Updates",
    "connect",
    "embedded",
]
