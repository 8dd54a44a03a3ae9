//! Internal to Outlive: what `outlive demo` shows and `outlive bench` measures. Both start the
//! running program again for their servers, so only the command can call them.

pub mod bench;
mod child_process;
pub mod demo;
mod failure;
mod host;
mod site;
mod status;

pub use failure::{Failure, Interrupt};
