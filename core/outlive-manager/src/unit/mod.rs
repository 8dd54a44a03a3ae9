//! One unit: the connection to its admin service, its catalog in memory, its live connections, and
//! the locks of the regions that it holds.

pub(crate) mod growth;
pub(crate) mod link;
pub(crate) mod live;
pub(crate) mod managed_unit;
pub(crate) mod probes;
pub(crate) mod region_table;
pub(crate) mod remote;
pub(crate) mod serial;
pub(crate) mod stalls;
pub(crate) mod trimming;
