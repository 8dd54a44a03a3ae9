//! The decisions of `outlive run`. Nothing here knows a clock, a file or a process.

pub(crate) mod volume_move;
