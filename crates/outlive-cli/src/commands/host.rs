//! `outlive host`: adds hosts to a site, drains them, and removes them.

mod drain;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use outlive::Session;
use outlive::status::{RegionView, UnitView};
use outlive_identity::Invited;
use outlive_server::daemon::hosts;
use outlive_server::health::managers::{self, Manager, Role};
use outlive_server::health::mirrors::Mirrored;
use serde_json::json;

use super::login::Invitation;
use super::units::{HOSTS_FOR_MIRRORS, all, find_exactly, hosts_without};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::count;
use crate::quantity::parse_any_time;

/// Interval between two looks at the regions that are being moved.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Shortest time to wait for a manager. The host that is removed may have the active one.
pub(super) const ELECTION: Duration = Duration::from_secs(30);
/// Longest wait for a removed host to end. A separate `outlive manager` there goes on.
const HOST_ENDS: Duration = Duration::from_secs(10);
/// How long a region that needs the unreachable host is waited for.
const HOST_RETURNS: Duration = Duration::from_secs(10);

/// Add hosts to a site, drain them for maintenance, and remove them
///
/// A site begins with `outlive serve --site`. To replace a host, let the new one join, and then
/// remove the old one. `outlive unit ls` lists the hosts.
#[derive(Debug, Args)]
pub(crate) struct HostCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print a token for `outlive serve --join`; it gives the key of the site's authority
    Invite(Invitation),
    /// Move all pairs and programs off a host, and say when it may go down
    ///
    /// The command hands each primary on the host over to a backup process on another one, unless
    /// its service is paused. It succeeds when it is known that the loss of the host stops nothing.
    /// Otherwise it names each obstacle, and exits with 13. The host's mirrors and backup processes
    /// stay, so there is nothing to undo afterwards. It needs an administrator's context file.
    Drain(drain::Drain),
    /// Move a host's regions to the others while they are in use, and remove it; it then ends
    #[command(visible_alias = "remove")]
    Rm(Remove),
}

#[derive(Debug, Args)]
struct Remove {
    /// The host, address or id, as `outlive unit ls` shows it
    host: String,
    /// The host is permanently lost: give up the regions that were only there
    #[arg(long)]
    accept_loss: bool,
    /// Accepted as by the other destructive commands; --accept-loss is confirmation enough
    #[arg(long = "yes", hide = true)]
    _yes: bool,
    /// For how long to wait for the regions. They go on moving afterwards
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_any_time)]
    wait: Duration,
}

impl HostCommand {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        match &self.action {
            Action::Invite(invitation) => invitation.run(&Invited::Host, false, invocation),
            Action::Drain(drain) => drain.run(invocation),
            Action::Rm(remove) => remove.run(invocation),
        }
    }
}

impl Remove {
    fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let mut patient = invocation.clone();
        patient.retry_for = patient.retry_for.max(ELECTION);
        let session = patient.session()?;
        let units = all(&session)?;
        // A machine's own name does not count, since its replacement may have the same one.
        let unit = find_exactly(units.clone(), &self.host)?;
        let others = hosts_without(&units, &unit);
        let held = mirrored_on(&session, &unit)?;
        if others == 0 || !held.is_empty() && others < HOSTS_FOR_MIRRORS {
            return Err(Failure::usage(format!(
                "{} would be left, which is too few for the site's regions: first let a new host join (`outlive host invite`)",
                count(others as u64, "host")
            )));
        }
        session.drain_unit(&unit.id)?;
        if !held.is_empty() {
            let regions = count(held.len() as u64, "region");
            invocation
                .output
                .note(&format!("moving {regions} from {}", unit.host));
        }
        self.await_removal(&session, &unit).map_err(|failure| {
            let address = &unit.address;
            failure.and(&format!(
                "repeat this command to go on, or keep the host with `outlive unit add {address}`"
            ))
        })?;
        await_end_of_manager(&session, &unit);
        let shown = json!({"removed": hex::encode(&unit.id), "host": unit.host});
        invocation
            .output
            .result(&shown, || format!("removed the host {}", unit.host))
    }

    fn await_removal(&self, session: &Session, unit: &UnitView) -> Result<(), Failure> {
        let (began, mut stuck_since) = (Instant::now(), None);
        loop {
            let held = mirrored_on(session, unit)?;
            // Also with --accept-loss, with which the manager may not wait for them.
            let obstacle = match held.first() {
                Some(region) => format!("region {:?} has not moved from {} yet", region.name, unit.host),
                None if self.try_to_remove(session, unit)? => return Ok(()),
                None => format!("{} still has copies that owners may need", unit.host),
            };
            let stuck = held.iter().find_map(|it| needs_unit(it, unit));
            stuck_since = stuck.as_ref().and(stuck_since.or(Some(Instant::now())));
            if let Some(why) = stuck.filter(|_| stuck_since.is_some_and(|at| at.elapsed() >= HOST_RETURNS)) {
                return Err(Failure::new(Exit::Unreachable, why));
            }
            if began.elapsed() >= self.wait {
                return Err(Failure::new(Exit::Unreachable, obstacle).and("`outlive status` says why"));
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }

    /// Returns whether the unit is removed.
    fn try_to_remove(&self, session: &Session, unit: &UnitView) -> Result<bool, Failure> {
        // It keeps its old copies until their owners have heard of the new ones.
        match session.try_remove_unit(&unit.id, self.accept_loss) {
            // The answer was lost, and the call was repeated.
            Err(_) if all(session)?.iter().all(|now| now.id != unit.id) => Ok(true),
            removed => Ok(removed?),
        }
    }
}

/// A removed host takes a moment to end. Until then, `status --check` would count on its manager.
fn await_end_of_manager(session: &Session, unit: &UnitView) {
    let is_there = |it: &Manager| {
        hosts::host(&it.address) == unit.host && matches!(it.role, Role::Active | Role::Standby)
    };
    let began = Instant::now();
    while began.elapsed() < HOST_ENDS
        && session
            .status()
            .is_ok_and(|status| managers::list(&status).iter().any(is_there))
    {
        std::thread::sleep(LOOK_EVERY);
    }
}

/// The regions of which the unit is one of several members.
fn mirrored_on(session: &Session, unit: &UnitView) -> Result<Vec<RegionView>, Failure> {
    let mut regions = session.regions()?;
    regions.retain(|it| it.members.len() > 1 && it.members.iter().any(|member| member.unit == unit.id));
    Ok(regions)
}

/// Why a region cannot move without this unit, which is unreachable.
fn needs_unit(region: &RegionView, unit: &UnitView) -> Option<String> {
    let mut mirrors = region.members.iter().filter(|it| !it.witness);
    mirrors.clone().find(|it| it.unit == unit.id && !it.reachable)?;
    let behind = mirrors.find(|it| it.reachable && it.state.is_some())?;
    (Mirrored::of(region)?.whole_copies() == 0).then(|| {
        let (name, host) = (&region.name, &unit.host);
        format!(
            "only {host} has the last commits of region {name}: start it, or give them up with `outlive region promote {name} --from {} --accept-loss`",
            behind.host
        )
    })
}
