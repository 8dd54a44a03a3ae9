//! What a [`Backup`](crate::Backup) takes and returns.
//!
//! | task | items |
//! |---|---|
//! | load a state | [`Sets`], [`Set`], [`LoadOptions`] |
//! | follow a primary | [`BackupOptions`], [`Fresh`] |
//! | load or follow a state of any size | [`Step`] |
//! | notice its failure, and take over | [`Suspicion`], [`TakenOver`] |
//! | see what a region keeps | [`SetInfo`], [`SnapshotInfo`], [`Outline`] |

pub use crate::backup::{
    BackupOptions, Follow, Fresh, LoadOptions, Overrun, Restart, Snapshot, Step, Suspicion, TakenOver,
};
pub use crate::certificate::Ahead;
pub use crate::set::{Finding, Outline, Set, SetInfo, SetKind, Sets, SnapshotInfo};
