//! The names that earlier releases have at the crate's root. The documentation shows each in its
//! module.

#[doc(hidden)]
pub use crate::admin::{
    AccessRight, CatalogView, Directed, IdentityView, IssueOptions, IssuedIdentity, PairOrder, Promotion,
    RehomeView, ScrubFinding, ScrubOptions, ScrubProgress, ScrubReport, ScrubbedSet, Scrubber, UnitSpec,
    WHOLE_SITE,
};
#[doc(hidden)]
pub use crate::connecting::{Connecting, ControlStream, Credentials, Rdma, SessionOptions, Transport};
#[doc(hidden)]
pub use crate::layers::{
    Content, Declaration, DirectRead, Duty, Epoch, Lineage, Pace, Paced, PacedError, RawChunk, RawFormat,
    Relation, Setback, each_inherited_connection, register_raw_format, threads,
};
#[doc(hidden)]
pub use crate::membership::{MemberNotes, MemberOrders};
#[doc(hidden)]
pub use crate::reading::{
    Ahead, BackupOptions, Finding, Follow, Fresh, LoadOptions, Outline, Overrun, Set, SetInfo, SetKind, Sets,
    SnapshotInfo, Suspicion, TakenOver,
};
#[doc(hidden)]
pub use crate::status::{
    AddressContext, ArchiveReport, ArchiveView, BackgroundScrub, BuildView, CertificateHolder, ClientAccess,
    Condition, Connected, CopyDamage, CopyState, DamagePlace, DamagedPart, EtcdView, ExpiryView, HeldState,
    ManagerView, ManagersView, MemberKind, MemberMove, MemberReport, MemberState, MemberView, PairView,
    Place, PurposeView, RdmaBinding, RdmaMemoryView, RdmaRegionView, RegionId, RegionMember, RegionMetadata,
    RegionView, Role, SecretMark, SingleCopy, StandbyView, StatusView, SwitchoverView, TakeoverView,
    TransportKind, TransportView, TrustFault, UnitView, ZoneRisk,
};
#[doc(hidden)]
pub use crate::writing::{
    Approval, Bytes, Ceiling, Confirm, Extender, Growth, JournalUsage, Level, Obstacle, OwnerReader,
    PersistMethod, Progress, RawOptions, RawRegion, RegionKind, Reshape, SaveOptions, Saving,
};

/// The [words](Condition::words) of [`Condition::Forked`]. Decide by the condition itself.
pub const HISTORIES_PART: &str = Condition::Forked.words();
