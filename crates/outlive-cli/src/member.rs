//! What `kv` and `run` share as members of a pair.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use outlive::status::{Condition, MemberState, MemberView};
use outlive::{Error, Session};
use outlive_server::health::fails_clients;
use outlive_server::health::views::members;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::pod::Probes;
use crate::quantity::parse_size;
use crate::{service, spool};

/// Pause between two attempts to reach the manager.
const PAUSE: Duration = Duration::from_millis(200);
/// Interval between two looks of a preferred member at its pair.
const LOOK: Duration = Duration::from_secs(1);
/// How long it must have been a backup. A host that has just booted may fail again.
const STEADY: Duration = Duration::from_secs(5);
/// A preferred member has asked for its switchover after this time as a steady backup.
pub(crate) const CLAIMS_WITHIN: Duration = STEADY.saturating_add(LOOK.saturating_mul(3));
/// How long its switchover may take.
const SWITCHOVER: Duration = Duration::from_secs(60);

/// Options of a member.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Member {
    /// The size up to which the region grows by itself; default: as far as its units have room
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(crate) max_size: Option<u64>,
    /// Take over once after this start, as soon as this host has followed for 5 s without a warning
    #[arg(long)]
    prefer: bool,
}

impl Member {
    /// Asks for a switchover to the member at `address`, if it is preferred. It asks only once, so
    /// that it neither undoes an operator's switchover nor takes back what fails here.
    pub(crate) fn claim_if_preferred(self, session: &Session, pair: &str, address: &str) {
        if !self.prefer {
            return;
        }
        let (session, pair, address) = (session.clone(), pair.to_owned(), address.to_owned());
        thread::spawn(move || {
            if await_steady_backup(&session, &pair, &address)
                && let Err(error) = session.switchover_to(&pair, &address, SWITCHOVER)
            {
                tracing::error!(%error, "this host is preferred, but could not take over");
            }
        });
    }
}

/// Returns false if the member has become primary instead.
fn await_steady_backup(session: &Session, name: &str, address: &str) -> bool {
    let mut since = Instant::now();
    while since.elapsed() < STEADY {
        thread::sleep(LOOK);
        let pairs = session.status().map(|status| status.pairs).unwrap_or_default();
        let pair = pairs
            .into_iter()
            .find(|pair| pair.name == name && !pair.is_paused);
        let members = pair.map(|pair| pair.members).unwrap_or_default();
        let primary = members.iter().find(|member| member.state == MemberState::Primary);
        let is_alike = |me| primary.is_some_and(|primary| fails_clients(me, primary).is_none());
        match members.iter().find(|member| member.address == address) {
            Some(me) if me.state == MemberState::Primary => return false,
            Some(me) if is_alike(me) && me.sequence > 0 && me.why.is_empty() && me.warning.is_empty() => {}
            _ => since = Instant::now(),
        }
    }
    true
}

/// Waits for the manager without a time limit: a member may start before its unit does. A member
/// that answers probes also waits for a region that it may not create, since `/ready` shows that.
pub(crate) fn connect(invocation: &Invocation, region: &str, probes: Probes) -> Result<Session, Failure> {
    let session = wait_for(&[Exit::Unreachable], || invocation.session())?;
    if probes.are_wanted() {
        let awaited = [Exit::Unreachable, Exit::NoSuchRegion];
        wait_for(&awaited, || check_region(&session, region))?;
    }
    Ok(session)
}

/// Fails with [`Exit::NoSuchRegion`] until an administrator has provided the region.
fn check_region(session: &Session, region: &str) -> Result<(), Failure> {
    let identity = session.who_am_i()?;
    match session.describe(region) {
        Err(Error::NoSuchRegion { .. } | Error::NoAccess { .. }) if !identity.administrator => {
            let name = identity.name;
            let message = format!(
                "there is no region {region} that {name} may use: an administrator creates it with `--owner {name}`"
            );
            Err(Failure::new(Exit::NoSuchRegion, message))
        }
        Err(error @ Error::Unreachable { .. }) => Err(error.into()),
        // The member handles all else.
        _ => Ok(()),
    }
}

/// Repeats the attempt while it fails in one of the `awaited` ways, and says so once for each.
pub(crate) fn wait_for<T>(awaited: &[Exit], attempt: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
    let mut said = None;
    loop {
        match attempt() {
            Err(failure) if awaited.contains(&failure.exit) => {
                if said.replace(failure.exit) != Some(failure.exit) {
                    spool::say(&format!("outlive: {}; waiting for it", failure.message));
                    service::status(&format!("waiting: {}", failure.message));
                }
                // An attempt already retries for `--retry-for`; the pause matters if that is zero.
                thread::sleep(PAUSE);
            }
            outcome => return outcome,
        }
    }
}

/// The manager's answer is the same for an unknown name and for a pair that `lacks` a member.
pub(crate) fn explain_absence(session: &Session, pair: &str, lacks: &str, error: Error) -> Failure {
    if matches!(error, Error::NoSuchPair { .. }) && session.describe(pair).is_ok() {
        let message = format!("region {pair} exists, but has no {lacks}: see `outlive status {pair}`");
        return Failure::new(Exit::NoSuchRegion, message);
    }
    error.into()
}

/// The members of a pair after an order. `done` says what has happened.
pub(crate) fn members_after(session: &Session, pair: &str, done: &str) -> Result<Vec<MemberView>, Failure> {
    let unknown = |error| Failure::from(error).and(&format!("{done}, but how that went is unknown"));
    let pairs = session.status().map_err(unknown)?.pairs;
    let all = pairs.iter().filter(|it| it.name == pair).flat_map(members);
    Ok(all.cloned().collect())
}

/// An order is no success if the member that has obeyed it had to kill its program. `done` says
/// what has happened all the same.
pub(crate) fn refuse_killed(members: &[MemberView], address: &str, done: &str) -> Result<(), Failure> {
    let same = members.iter().filter(|it| it.address == address);
    let latest = same.min_by_key(|it| it.silent);
    if !latest.is_some_and(|it| it.has(Condition::Killed)) {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Failure,
        format!(
            "{done}, but the program did not end in time on {address}, and was killed. Its files are kept, and what it had only in memory is lost: check --stop-signal, or give it more time with --stop-within and in its unit or container"
        ),
    ))
}
