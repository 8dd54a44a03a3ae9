//! A region grows while a mirror is absent, and again while that mirror returns. One growth is an
//! expansion, and the other one a move. In the end, that mirror alone must have everything.

use std::time::Duration;

use outlive::{Backup, Growth, OpenOptions, Primary, RegionSpec, Result, Session};
use outlive_server::health::Health;
use serde::{Deserialize, Serialize};

use crate::machine;
use crate::world::actor::{Actor, UNITS};
use crate::world::hosts::site::Site;
use crate::world::judge::violation;
use crate::world::polling::{PATIENCE, await_that, ensure};
use crate::world::unit::Left;

const REGION: &str = "growing";
const FIRST_BYTES: u64 = 96 << 10;
/// The manager grows a mirror, and the owner resyncs it, within about this time of its return.
const RETURNS_WITHIN_MS: u64 = 2500;

/// How the mirror is absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Absence {
    /// Its host loses power.
    Dead,
    /// Its unit is killed, and comes back with an empty medium.
    Blank,
    /// No manager reaches it, but it is still in the owner's view.
    ForManagers,
    /// Only the owner does not reach it.
    ForOwner,
}

pub(super) const ABSENCES: [Absence; 4] = [
    Absence::Dead,
    Absence::Blank,
    Absence::ForManagers,
    Absence::ForOwner,
];

pub(super) fn play(site: &mut Site, session: &Session, absence: Absence) -> Result<()> {
    session.finish_upgrade()?;
    let region = session.create(REGION, &RegionSpec::checkpoint(FIRST_BYTES).copies(2))?;
    let mut mirrors = Site::mirrors(&region);
    mirrors.rotate_left(usize::from(machine::below(2) == 0));
    let options = OpenOptions {
        take_over: true,
        retry_for: Some(PATIENCE),
        ..OpenOptions::default()
    };
    let mut primary = session.primary(REGION, &options)?;
    let mut reader = session.backup(REGION)?;
    let mut sets = fill(&primary)?;

    absence.set(site, mirrors[0], true);
    let expands_last = machine::below(2) == 0;
    for is_last in [false, true] {
        std::thread::sleep(Duration::from_millis(machine::below(RETURNS_WITHIN_MS)));
        let now = primary.room();
        let growth = Growth::new(3 * now.size, 2 * now.max_snapshot, 0);
        await_that("growth-stops", || {
            let grown = match is_last == expands_last {
                true => primary.extender().expand(&growth),
                false => primary.try_grow(&growth),
            };
            grown.map_err(|error| error.to_string())
        });
        check(&mut reader, &sets)?;
        sets = fill(&primary)?;
        if !is_last {
            absence.set(site, mirrors[0], false);
        }
        if machine::below(2) == 0 {
            primary = session.primary(REGION, &options)?;
        }
    }
    await_that("never-ok", || {
        let health = Health::of(&session.status().map_err(|error| error.to_string())?);
        ensure(health.is_ok(), || format!("{:?}", health.problems))
    });
    site.kill(mirrors[1]);
    check(&mut reader, &sets)?;
    site.boot(mirrors[1]);
    primary.close()?;
    await_that("delete-fails", || {
        session.delete(REGION).map_err(|error| error.to_string())
    });
    Ok(())
}

/// Commits the largest snapshot and an update, and returns their bytes.
fn fill(primary: &Primary) -> Result<[Vec<u8>; 2]> {
    let bytes = |len| vec![machine::random().to_le_bytes()[0]; usize::try_from(len).expect("it is small")];
    let sets = [primary.max_snapshot(), 1000].map(bytes);
    primary.save(sets[0].clone())?.wait()?;
    primary.append(sets[1].clone())?.wait()?;
    Ok(sets)
}

fn check(reader: &mut Backup, expected: &[Vec<u8>; 2]) -> Result<()> {
    let sets = reader.read_all()?;
    let found = sets
        .snapshot
        .iter()
        .chain(&sets.updates)
        .map(|set| &set.bytes[..]);
    if !found.eq(expected.iter().map(Vec::as_slice)) {
        violation("growth-loses", "the reader finds other sets than were committed");
    }
    Ok(())
}

impl Absence {
    fn set(self, site: &mut Site, host: u8, is_absent: bool) {
        let block = |other| {
            site.networks.block(other, Actor::Unit(host), is_absent);
            site.networks.block(Actor::Unit(host), other, is_absent);
        };
        let unit = usize::from(host);
        match (self, is_absent) {
            (Self::ForManagers, _) => (0..UNITS).map(Actor::ManagerOn).for_each(block),
            (Self::ForOwner, _) => block(Actor::Clients),
            (Self::Dead, true) => site.kill(host),
            (Self::Dead, false) => site.boot(host),
            (Self::Blank, true) => site.units[unit].kill(None),
            (Self::Blank, false) => {
                site.units[unit].replace(&Left::default());
                site.units[unit].start();
            }
        }
    }
}
