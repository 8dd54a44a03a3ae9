//! A unit whose disk hangs still answers, but nothing that needs its disk ends. So the manager
//! times a small write to each catalog. Where the other units can do without a unit that hangs,
//! that one counts as unreachable, and is no worse than a dead host.

use std::sync::Arc;

use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use tokio::time::Instant;

use crate::limits::STALLED_WRITE;
use crate::unit::managed_unit::{Attachment, ManagedUnit};

/// Gives up the units whose write has taken [`STALLED_WRITE`], if most units are well, and has
/// the others write again. The manager attaches to such a unit again when its disk is back.
pub(crate) fn probe_disks(all: &[Arc<ManagedUnit>]) {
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
            let why = format!(
                "its disk has not completed a write for {} s, or its data port {} cannot be reached",
                time.as_secs(),
                attachment.data_address
            );
            attachment
                .loss
                .report(ControlError::new(ErrorCode::UnitUnreachable, why));
        } else {
            attachment.probe();
        }
    }
}

impl Attachment {
    /// Begins a timed write, unless one is under way.
    fn probe(self: Arc<Self>) {
        let began = Instant::now();
        if !self.probes.begin(began) {
            return;
        }
        tokio::spawn(async move {
            self.writer.probe().await;
            if self.writer.is_cut_off() {
                // Otherwise the unit would look well until the next change of its catalog.
                let why = format!("the connection to its data port {} has failed", self.data_address);
                self.loss
                    .report(ControlError::new(ErrorCode::UnitUnreachable, why));
            }
            self.probes.end(began.elapsed());
        });
    }
}
