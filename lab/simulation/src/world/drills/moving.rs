//! A mirror of the pair's region and its witness change places, while the pair serves.

use std::sync::atomic::Ordering;
use std::time::Duration;

use outlive::status::RegionView;
use outlive::{Result, Session};
use serde::{Deserialize, Serialize};

use crate::machine;
use crate::world::Victim;
use crate::world::actor::UNITS;
use crate::world::hosts::site::Site;
use crate::world::judge::violation;
use crate::world::pair::PAIR;
use crate::world::polling::{await_that, ensure};

/// A move changes the members this often.
const STEPS: u64 = 4;
/// An owner follows a change within about this time.
const FOLLOWS_WITHIN_MS: u64 = 1500;

/// What happens during the move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Interruption {
    /// The active manager is killed after every step.
    Managers,
    /// The primary is killed after one step.
    Primary,
    /// A host loses power after one step, and returns.
    Host,
    /// The operator cancels the move after one step.
    Cancel,
}

pub(super) const INTERRUPTIONS: [Interruption; 4] = [
    Interruption::Managers,
    Interruption::Primary,
    Interruption::Host,
    Interruption::Cancel,
];

pub(super) fn play(site: &mut Site, session: &Session, interruption: Interruption) -> Result<()> {
    session.finish_upgrade()?;
    let mut members = session.describe(PAIR)?.members;
    members.sort_by_key(|member| member.witness);
    let (from, to) = (
        &members[usize::from(machine::below(2) == 0)].unit,
        &members[2].unit,
    );
    let views_of_one = site.networks.views_of_one.load(Ordering::SeqCst);
    let mut region = session.move_member(PAIR, Some(from), Some(to))?;
    let chosen = machine::below(STEPS);
    for step in 0..STEPS {
        await_region(session, |now| {
            now.moving.is_none() || now.members.len() != region.members.len()
        });
        region = session.describe(PAIR)?;
        if step == chosen || interruption == Interruption::Managers {
            std::thread::sleep(Duration::from_millis(machine::below(FOLLOWS_WITHIN_MS)));
            interruption.strike(site, session)?;
        }
    }
    await_region(session, |now| {
        let witness = now.members.iter().find(|member| member.witness);
        now.moving.is_none()
            && witness.is_some_and(|it| it.unit == *from || interruption == Interruption::Cancel)
    });
    let is_harmless = matches!(interruption, Interruption::Managers | Interruption::Cancel);
    if is_harmless && site.networks.views_of_one.load(Ordering::SeqCst) > views_of_one {
        violation("move-costs-a-copy", "a view has named only one mirror as in sync");
    }
    Ok(())
}

/// Also checks that the region keeps two mirrors.
fn await_region(session: &Session, holds: impl Fn(&RegionView) -> bool) {
    await_that("move-stops", || {
        let region = session.describe(PAIR).map_err(|error| error.to_string())?;
        if Site::mirrors(&region).len() < 2 {
            violation("move-costs-a-copy", format!("{:?}", region.members));
        }
        ensure(holds(&region), || format!("{region:?}"))
    });
}

impl Interruption {
    fn strike(self, site: &mut Site, session: &Session) -> Result<()> {
        match self {
            Self::Managers => {
                let host = usize::from(site.host_of(Victim::Manager));
                site.managers[host].kill();
                site.managers[host].start();
            }
            Self::Primary => {
                let host = site.host_of(Victim::Primary);
                site.pair.kill(host);
                site.pair.start(host);
            }
            Self::Host => {
                let host = machine::random().to_le_bytes()[0] % UNITS;
                site.kill(host);
                std::thread::sleep(Duration::from_millis(FOLLOWS_WITHIN_MS));
                site.boot(host);
            }
            Self::Cancel => drop(session.cancel_move(PAIR)?),
        }
        Ok(())
    }
}
