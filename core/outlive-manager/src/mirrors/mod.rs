//! The health of mirrored regions: which mirrors are in sync or damaged, which members must be
//! replaced, and which regions have no owner to resync them.

pub(crate) mod damage;
mod findings;
pub(crate) mod growing;
mod outages;
pub(crate) mod replacement;
pub(crate) mod reports;
pub(crate) mod scrubs;
pub(crate) mod shown;
pub(crate) mod survey;
pub(crate) mod unused;
