//! What a [`Primary`](crate::Primary) takes and returns, beyond a plain save or append.
//!
//! | task | items |
//! |---|---|
//! | choose how durable a commit is | [`Level`], [`PersistMethod`] |
//! | label or pin a snapshot | [`SaveOptions`] |
//! | save a state without copying it first | [`Saving`], [`Approval`] |
//! | know when to save, and how far a save is | [`JournalUsage`], [`Progress`] |
//! | make sure that this process still owns the region | [`Confirm`] |
//! | give the region more room | [`Growth`], [`Extender`], [`Ceiling`], [`Reshape`] |
//! | use a region as plain memory | [`RawRegion`] |

pub use bytes::Bytes;
pub use outlive_fabric::PersistMethod;

pub use crate::primary::{
    Approval, Ceiling, Confirm, Extender, Growth, JournalUsage, Obstacle, Offer, OwnerReader, Progress,
    Reshape, SaveOptions, Saving,
};
pub use crate::raw::{RawOptions, RawRegion};
pub use crate::spec::{Level, RegionKind};
