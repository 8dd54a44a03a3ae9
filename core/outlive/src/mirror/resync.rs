//! Brings a mirror, the *target*, up to date from the lead: first a [`Plan`] of what it may lack,
//! and then the [`Copying`] of that. Neither knows a connection or a clock.

mod copying;
mod footprint;
mod part;
mod plan;
mod stored;

pub(super) use copying::{Copying, Load, Step};
pub(crate) use footprint::Footprint;
pub(super) use plan::{Known, Plan};

/// Large enough that the cost of an operation does not matter, small enough that commits wait only
/// briefly behind one.
const PIECE_BYTES: u64 = 256 << 10;

fn index(bytes: u64) -> usize {
    usize::try_from(bytes).expect("64 bits")
}
