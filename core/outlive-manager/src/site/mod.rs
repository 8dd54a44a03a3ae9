//! All units together: what their catalogs say about a region or a name, calls to a majority of
//! them, and which of them get a new region. A region on one unit is a majority of one.

pub(crate) mod authorise;
pub(crate) mod certificates;
mod deletions;
mod ending_access;
mod founding;
pub(crate) mod handover;
pub(crate) mod majority;
pub(crate) mod members;
pub(crate) mod name_lists;
pub(crate) mod new_part;
pub(crate) mod owner;
mod owners_growth;
pub(crate) mod parts;
pub(crate) mod pending_names;
pub(crate) mod placement;
pub(crate) mod purpose;
pub(crate) mod spans;
pub(crate) mod store;
pub(crate) mod trust_faults;
mod trust_status;
pub(crate) mod units;
pub(crate) mod zones;
