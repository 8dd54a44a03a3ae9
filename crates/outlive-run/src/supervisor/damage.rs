//! Tells the owner that its region is damaged. It never reads the region itself, so it learns that
//! from the scrub, or from a host that cannot join.

use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use outlive::{MemberState, StatusView};

use super::report::spawn;
use super::{Supervisor, SupervisorError};

/// Interval between two questions to the manager.
const ASK_EVERY: Duration = Duration::from_secs(3);

/// Begins what a host reports while it waits for the repair of a snapshot.
pub(super) const AWAITS_REPAIR: &str = "it waits for a repair";

impl Supervisor<'_> {
    /// Says after each question whether there is new damage, until the receiver is dropped.
    pub(super) fn watch_for_damage(&self) -> Result<Receiver<bool>, SupervisorError> {
        let (session, name) = (self.session.clone(), self.options.name.clone());
        let (tell, told) = sync_channel(1);
        spawn("run-damage", move || {
            let mut known = Vec::new();
            loop {
                let found = session
                    .status()
                    .map_or_else(|_| known.clone(), |status| reports(status, &name));
                if tell
                    .send(found.iter().any(|report| !known.contains(report)))
                    .is_err()
                {
                    return;
                }
                known = found;
                thread::sleep(ASK_EVERY);
            }
        })?;
        Ok(told)
    }
}

/// What is reported of damage in this region, in words.
fn reports(status: StatusView, name: &str) -> Vec<String> {
    let of_region = format!("{name}: ");
    let scrubs = status.units.into_iter().filter_map(|unit| unit.scrub);
    let found = scrubs
        .flat_map(|scrub| scrub.findings)
        .filter(|finding| finding.starts_with(&of_region));
    let pairs = status.pairs.into_iter().filter(|pair| pair.name == name);
    let joining = pairs
        .flat_map(|pair| pair.others)
        .filter(|member| member.state == MemberState::Starting);
    let met = joining
        .map(|member| member.why)
        .filter(|why| why.starts_with(AWAITS_REPAIR));
    found.chain(met).collect()
}
