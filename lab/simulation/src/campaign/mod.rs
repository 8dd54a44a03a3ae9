//! Campaigns: runs of many seeds of a simulated world, each in its own process. Failures are
//! repeated and shrunk.

mod command;
mod fleet;
mod shrink;
mod subject;
mod worker;

pub use command::main;
pub use shrink::{Shrunk, shrink};
pub use subject::{Broken, Bug, Report, Subject};
