//! Verifies a medium: [`fsck`] while it is closed, [`scrub`] while its unit serves.

mod extents;
pub mod fsck;
pub mod scrub;

pub(crate) use self::extents::Extents;
