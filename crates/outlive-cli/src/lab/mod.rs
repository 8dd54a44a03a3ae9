//! `outlive bench` and `outlive demo`, and the processes that they start. No server uses them.

pub(crate) mod bench;
mod child_process;
pub(crate) mod demo;
mod host;
mod site;
mod status;
