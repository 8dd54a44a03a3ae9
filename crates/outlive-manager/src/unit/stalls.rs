//! A unit whose disk hangs still answers, but nothing that needs its disk ends. So the manager
//! times a small write to each catalog. Where the other units can do without a unit that hangs,
//! that one counts as away, and is no worse than a dead host.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use tokio::time::Instant;

use crate::limits::STALLED_WRITE;
use crate::state::ManagerState;
use crate::unit::managed_unit::Attachment;

/// The timed writes of one attachment.
#[derive(Debug, Default)]
pub(crate) struct Probes(Mutex<Times>);

#[derive(Debug, Default)]
struct Times {
    /// When the write began that is under way.
    began: Option<Instant>,
    last: Duration,
}

impl Probes {
    /// How long the last write took, or the one under way if that is longer.
    pub(crate) fn write_time(&self) -> Duration {
        let last = self.lock().last;
        last.max(self.waiting_for())
    }

    fn waiting_for(&self) -> Duration {
        self.lock().began.map_or(Duration::ZERO, |began| began.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, Times> {
        // Every change leaves the times valid, so a poisoned lock is harmless.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ManagerState {
    /// Gives up the units whose write has taken [`STALLED_WRITE`], if most units are well, and has
    /// the others write again. The manager attaches to such a unit again when its disk is back.
    pub(crate) fn probe_disks(&self) {
        let all = self.units.all();
        if all.len() < 3 {
            return;
        }
        let attachments: Vec<_> = all.iter().filter_map(|unit| unit.in_reach()).collect();
        // Half, so that of disks that hang together none is given up for being the first.
        let is_well = |attachment: &&Arc<Attachment>| attachment.probes.waiting_for() < STALLED_WRITE / 2;
        let are_most_well = 2 * attachments.iter().filter(is_well).count() > all.len();
        for attachment in attachments {
            let time = attachment.probes.waiting_for();
            if time >= STALLED_WRITE && are_most_well {
                let why = format!("its disk has not completed a write for {} s", time.as_secs());
                attachment
                    .loss
                    .report(ControlError::new(ErrorCode::UnitUnreachable, why));
            } else {
                attachment.probe();
            }
        }
    }
}

impl Attachment {
    /// Begins a timed write, unless one is under way.
    fn probe(self: Arc<Self>) {
        let began = Instant::now();
        if *self.probes.lock().began.get_or_insert(began) != began {
            return;
        }
        tokio::spawn(async move {
            self.writer.probe().await;
            let last = began.elapsed();
            *self.probes.lock() = Times { began: None, last };
        });
    }
}
