//! A unit that is asked to shut down first waits until its mirrored regions are safe without it.
//!
//! Its own views do not show whether the other members run, and so whether waiting helps. The
//! manager knows that, and reads the views of all members. So the unit asks it repeatedly.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use outlive_fabric::RegionId;
use outlive_layout::view::VIEW_OFFSETS;
use outlive_proto::v1::ViewProbe;
use tokio::time::{Instant, sleep, timeout};

use crate::core::Core;
use crate::events::Event;
use crate::registry::{METADATA_LEN, Region};

/// Pause between two questions.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// After this time without an answer the question is repeated: another manager may be active.
const ASK_AGAIN: Duration = Duration::from_millis(500);
/// How long the unit waits without any advice. Another manager takes over within this time, and a
/// mirror that is only late catches up.
const UNADVISED: Duration = Duration::from_secs(4);

/// See [`Unit::await_dispensable`](crate::Unit::await_dispensable).
pub(crate) async fn await_dispensable(core: &Arc<Core>, mut tell: impl FnMut(&[String])) {
    let reading = Arc::clone(core);
    let mirrored = tokio::task::spawn_blocking(move || reading.mirrored_regions()).await;
    let mirrored = mirrored.unwrap_or_default();
    if mirrored.is_empty() {
        return;
    }
    let is_written = || {
        let registry = core.registry();
        let mut writers = registry.connections.values().filter(|live| live.writable);
        writers.any(|live| mirrored.contains(&live.region))
    };
    let mut advice = core.advice.subscribe();
    let (mut advised, mut told) = (Instant::now(), Vec::new());
    loop {
        core.events.send(Event::Leaving);
        let has_manager = core.presence.state().absent_ms.is_none();
        let awaited = if has_manager && timeout(ASK_AGAIN, advice.changed()).await.is_ok() {
            advised = Instant::now();
            advice.borrow_and_update().awaited.clone()
        } else if advised.elapsed() < UNADVISED && (has_manager || !told.is_empty() || is_written()) {
            vec!["a manager, which knows whether mirrored regions need this unit".to_owned()]
        } else {
            Vec::new()
        };
        if awaited.is_empty() {
            return;
        }
        if awaited != told {
            tell(&awaited);
            told = awaited;
        }
        sleep(ASK_EVERY).await;
    }
}

impl Core {
    /// The regions with a view, of those that were used since the unit started.
    fn mirrored_regions(&self) -> HashSet<RegionId> {
        let probes: Vec<_> = {
            let registry = self.registry();
            let regions = registry.regions.iter();
            regions
                .map(|(id, region)| (*id, view_addresses(region)))
                .collect()
        };
        let with_view = probes.into_iter().filter_map(|(id, addresses)| {
            let region = id.0.to_vec();
            self.view(&ViewProbe {
                region,
                addresses,
                floor_address: None,
            })
            .map(|_| id)
        });
        with_view.collect()
    }
}

fn view_addresses(region: &Region) -> Vec<u64> {
    let inside = VIEW_OFFSETS.iter().filter(|offset| **offset < region.data_len);
    let starts = inside.map(|offset| METADATA_LEN + offset);
    let pieces = starts.flat_map(|start| region.translation.pieces(start..start + 1));
    pieces.map(|piece| piece.start).collect()
}
