//! R14: keeps the [gap record](GapRecord) of a mirror that is not in sync.
//!
//! A mirror that has got every write up to some point has what its own head names as committed.
//! While it is in sync, its own view shows that. The record takes over when a view leaves it out.

use std::io::IoSlice;
use std::mem::replace;

use outlive_layout::Ranges;
use outlive_layout::gaps::{GAPS_OFFSET, GapRecord};
use outlive_layout::view::{VIEW_BYTES, VIEW_OFFSETS};

use super::super::arrival::Arrival;
use super::super::connection::{Operation, Sent};
use super::super::staleness::{is_named, is_unchanged};
use super::Mirrors;

/// What a member's own view says about its data.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Standing {
    /// It has missed no write before the last one that it got, and has no gap record for that yet.
    pub(super) is_unbroken: bool,
    /// The generation of that view. An owner of an earlier release resyncs without keeping the gap
    /// record, so an older record does not count.
    pub(super) gaps_since: u64,
    pub(super) is_restarted: bool,
}

impl Standing {
    pub(super) fn of(member: &Arrival) -> Self {
        let view = member.newest_view();
        let is_restarted = view.is_none_or(|view| !is_unchanged(view, member));
        Self {
            // A power cut may take any of the commits that were only placed.
            is_unbroken: view
                .is_some_and(|view| is_named(view, member.unit) && (view.persistent || !is_restarted)),
            gaps_since: view.map_or(u64::MAX, |view| view.generation),
            is_restarted,
        }
    }
}

impl Mirrors {
    /// Writes the newest view to a member.
    pub(super) fn write_view(&mut self, index: usize, view: [u8; VIEW_BYTES]) {
        let (number, is_named) = (self.quorum.newest_number(), self.quorum.in_sync().contains(index));
        let leaves = replace(&mut self.members[index].standing.is_unbroken, is_named) && !is_named;
        if leaves {
            self.record_gaps(index, Ranges::default());
        }
        self.attempt(index, |connection| connection.post_view(number, view));
        if leaves {
            // A unit places writes while an earlier flush is pending, but not before it has
            // answered a read. Later floor records name commits that have not waited for this
            // mirror, and a power cut must not leave one of those under the earlier view.
            let barrier = Operation::Read(VIEW_OFFSETS[0], 1);
            self.attempt(index, |connection| {
                connection.post(Sent::Probe(connection.probed), barrier)
            });
        }
    }

    pub(super) fn record_gaps(&mut self, index: usize, ranges: Ranges) {
        let (region, generation) = (self.region, self.quorum.generation());
        self.members[index].standing.gaps_since = generation;
        self.attempt(index, |connection| {
            let incarnation = connection.incarnation;
            let record = GapRecord {
                generation,
                incarnation,
                ranges,
            }
            .encode(region);
            connection.post(
                Sent::Copied,
                Operation::Write(GAPS_OFFSET, &[IoSlice::new(&record)]),
            )
        });
    }
}
