//! How a reader notices that its mirror is not in sync any more.

use std::sync::mpsc::Receiver;

use outlive_layout::view::View;
use outlive_layout::{RegionId, UnitId};

use super::arrival::{Arrival, News};
use crate::link::Link;

/// What a reader knows about the views of its region.
pub(crate) struct Lookout {
    region: RegionId,
    /// The unit that is read.
    unit: UnitId,
    /// The view by which it was chosen.
    known: (u64, u64),
    /// Mirrors that this view names.
    copies: u32,
    /// Connections to other members.
    others: Vec<Arrival>,
    /// Brings those that answered late.
    late: Receiver<News>,
}

impl Lookout {
    pub(super) fn new(
        region: RegionId,
        unit: UnitId,
        view: &View,
        others: Vec<Arrival>,
        late: Receiver<News>,
    ) -> Self {
        Self {
            region,
            unit,
            known: view.order(),
            copies: view.members.iter().map(|member| u32::from(member.in_sync)).sum(),
            others,
            late,
        }
    }

    /// The unit that a reader reads, its connections to all members, and the way of those that are
    /// still to answer.
    pub(super) fn take_apart(mut reader: Link) -> Option<(UnitId, Vec<Arrival>, Receiver<News>)> {
        let mut lookout = reader.lookout.take()?;
        lookout.take_late();
        lookout.others.push(Arrival::of_reader(lookout.unit, reader));
        Some((lookout.unit, lookout.others, lookout.late))
    }

    /// How many copies had every committed set when the reader began.
    pub(crate) fn copies(&self) -> u32 {
        self.copies
    }

    /// The incarnations of the other members.
    pub(crate) fn incarnations(&self) -> impl Iterator<Item = u64> + Clone {
        self.others.iter().map(Arrival::unique_incarnation)
    }

    /// Whether the copies of the view at the unit that is read are no newer than the view by which
    /// it was chosen. R7: otherwise the unit may have been dropped and mended since, and the reader
    /// begins again, even if the newer view names the unit, too.
    pub(crate) fn confirms(&self, copies: [&[u8]; 2]) -> bool {
        let views = copies
            .into_iter()
            .filter_map(|copy| View::decode(self.region, copy));
        views.map(|view| view.order()).all(|order| order <= self.known)
    }

    /// Asks another member for its view. An owner that has dropped the unit which is read cannot
    /// always tell it so. A member without a view has forgotten what it knew, and is not asked
    /// again. Returns whether the reader can stay.
    pub(crate) fn look_elsewhere(&mut self) -> bool {
        self.take_late();
        while let Some(other) = self.others.first_mut() {
            match other.look() {
                Ok(Some(order)) => return order <= self.known,
                Ok(None) => {}
                Err(error) => tracing::debug!(address = other.address, ?error, "lost another member"),
            }
            self.others.remove(0);
        }
        // With its own unit alone, the reader cannot know what the others say.
        false
    }

    fn take_late(&mut self) {
        while let Ok(news) = self.late.try_recv() {
            if let News::Dialled(Ok(arrival)) = news {
                self.others.push(arrival);
            }
        }
    }
}
