//! The calls of the kernel. No other module of this crate has `unsafe`.

mod mapping;
mod placeholders;
mod userfaultfd;

pub(crate) use mapping::{Mapping, Reservation};
pub(crate) use userfaultfd::{Tracker, page_faults};
