//! The calls of the kernel. No other module of this crate has `unsafe`.

mod mapping;
mod peek;
mod placeholders;
mod userfaultfd;

pub(crate) use mapping::{Mapping, Reservation};
pub(crate) use peek::{peek, program_break};
pub(crate) use userfaultfd::{Tracker, page_faults};
