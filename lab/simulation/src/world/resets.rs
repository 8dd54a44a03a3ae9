//! Resets an owner's connections at every step of a read, on one kind of medium.
//!
//! A primary answers a read once its units have confirmed that it still owns the region. It repeats
//! that confirmation over new connections, where it is the first operation.

use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use outlive::{OpenOptions, RegionSpec, Result};
use outlive_media::{Authority, Persistence};
use serde::{Deserialize, Serialize};

use super::HostPlan;
use super::actor::{Actor, UNITS};
use super::hosts::site::Site;
use super::judge::violation;
use super::networks::Networks;
use super::pair::connect;
use super::polling::{PATIENCE, await_that};

const REGION: &str = "read";
/// Most round trips take less. They vary, so the members answer in every order.
const ROUND_TRIP: Duration = Duration::from_micros(160);
/// Moments within that round trip.
const STEPS: u32 = 16;
/// A confirmation and its answer have fewer bytes.
const BYTES: u64 = 96;

/// A kind of medium.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Medium {
    /// It cannot persist.
    Memory,
    /// It is flushed as a whole.
    File,
    /// Ranges are written back from the processor's caches.
    Dax,
}

/// Returns the number of reads that were answered.
pub(super) fn play(seed: u64, medium: Medium, plan: &HostPlan) -> Result<u64> {
    let persistence = match medium {
        Medium::Memory => Persistence::PlacedOnly,
        Medium::File => Persistence::AfterFlush,
        Medium::Dax => Persistence::AfterWriteBack(Authority::Platform),
    };
    let site = Site::start_with(Networks::of_hosts(seed, UNITS, Arc::default()), plan, persistence);
    let session = connect(&site.networks, Actor::Clients);
    await_that("create-fails", || {
        let created = session.create(REGION, &RegionSpec::checkpoint(768 << 10).copies(2));
        created.map(drop).map_err(|error| error.to_string())
    });
    let options = OpenOptions {
        retry_for: Some(PATIENCE),
        ..OpenOptions::default()
    };
    let primary = session.primary(REGION, &options)?;
    let read_despite = |reset: &dyn Fn()| -> Result<()> {
        primary.append("a write")?.wait()?;
        let confirmation = primary.confirm()?;
        reset();
        match confirmation.wait_for(PATIENCE)? {
            Some(_) => Ok(()),
            None => violation("read-hangs", format!("on {medium:?}")),
        }
    };
    for step in 0..STEPS {
        read_despite(&|| {
            sleep(ROUND_TRIP * step / STEPS);
            site.networks.cut(Actor::Clients);
        })?;
        read_despite(&|| {
            site.networks
                .lose_links(Actor::Clients, BYTES * u64::from(step) / u64::from(STEPS))
        })?;
    }
    Ok(2 * u64::from(STEPS))
}
