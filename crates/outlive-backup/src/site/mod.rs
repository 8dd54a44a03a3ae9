//! What a backup keeps beside the regions' data, and how a site is made from both.

mod access;
mod describe;
mod description;
mod restore;
mod settings;
mod times;

pub use self::access::Access;
pub use self::describe::Describer;
pub(crate) use self::restore::set_restoring;
pub use self::restore::{Outcome, Target};
