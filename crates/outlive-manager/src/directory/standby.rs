//! Several managers for the same units: one is active, and the others are standbys.
//!
//! Without etcd, the units decide who leads. A standby manager asks them whether they have a
//! manager. When most of them have been without one for a while, it attaches, which supersedes any
//! earlier manager. If two do that concurrently, each unit follows the later one, and a manager
//! that has lost a unit becomes a standby again.

use std::collections::HashMap;
use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outlive_identity::{ClientTls, ConnectError};
use outlive_proto::v1::unit_watch_client::UnitWatchClient;
use outlive_proto::v1::{ManagerProcess, ManagerStateRequest, ManagerStateResponse, StandbyManager};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use crate::limits::{self, UNMANAGED};
use crate::unit::remote::{channel_to, unit_endpoint};

/// Makes a channel to the unit at an address.
type Connect = Arc<dyn Fn(&str) -> Channel + Send + Sync>;

/// A standby manager.
pub struct Standby {
    pub(crate) connect: Connect,
    pub(crate) addresses: Vec<String>,
    /// How it introduces itself to the units, which pass that on to the active manager.
    process: Option<ManagerProcess>,
    /// Whether its latest call to etcd has failed.
    pub(crate) lacks_etcd: Arc<AtomicBool>,
}

impl fmt::Debug for Standby {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Standby")
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

/// What a unit says about its manager.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Seen {
    /// It does not answer.
    Unreachable,
    /// A manager is active.
    Managed,
    /// A manager has just attached, and may not have reached the other units yet.
    Begun,
    /// It has had no manager for this time.
    Vacant(Duration),
}

impl Standby {
    /// A standby for the manager of the units at `addresses` (`host:port`). `tls` is as for
    /// [`unit_at`](crate::unit_at).
    #[must_use]
    pub fn new(tls: &ClientTls, addresses: &[String]) -> Self {
        let tls = tls.clone();
        Self::over(
            Arc::new(move |address| channel_to(tls.clone(), address)),
            addresses,
        )
    }

    /// As [`new`](Self::new), over channels that `connect` makes: for the simulation.
    #[doc(hidden)]
    #[must_use]
    pub fn over(connect: Connect, addresses: &[String]) -> Self {
        let addresses = addresses.to_vec();
        Self {
            connect,
            addresses,
            process: None,
            lacks_etcd: Arc::default(),
        }
    }

    /// Lets the active manager's status show this one as `process`.
    #[doc(hidden)]
    #[must_use]
    pub fn known_as(mut self, process: ManagerProcess) -> Self {
        self.process = Some(process);
        self
    }

    /// The settings of every channel to a unit, for [`over`](Self::over).
    #[doc(hidden)]
    pub fn unit_endpoint() -> Endpoint {
        unit_endpoint()
    }

    /// Returns when the units need a manager: for each that has none, its address, and the
    /// generation of its last manager (see [`succeeds`](crate::UnitNetwork::succeeds)). `tell` gets
    /// the address of each unit that does not answer, and why. Call it inside a tokio runtime.
    pub async fn wait(&self, mut tell: impl FnMut(&str, &str)) -> HashMap<String, u64> {
        let mut asked = Asked::begin(self, &self.addresses);
        let patience = patience();
        loop {
            asked.changed().await;
            if asked.need_manager(patience) {
                // A unit whose host has just fallen silent can have said so once, but not for long.
                return asked.generations(|state| is_vacant(&Seen::from(state), UNMANAGED));
            }
            asked.report_unreachable(&mut tell);
        }
    }
}

/// Units that are asked concurrently and repeatedly, until this is dropped.
pub(crate) struct Asked {
    pub(crate) addresses: Vec<String>,
    /// Each unit's last answer, or why there is none: empty until the first call has ended.
    answers: watch::Receiver<Vec<Result<ManagerStateResponse, String>>>,
    _asking: JoinSet<()>,
}

impl Asked {
    pub(crate) fn begin(standby: &Standby, addresses: &[String]) -> Self {
        let (sender, answers) = watch::channel(vec![Err(String::new()); addresses.len()]);
        let mut asking = JoinSet::new();
        for (index, address) in addresses.iter().enumerate() {
            let mut client = UnitWatchClient::new((standby.connect)(address));
            let (process, lacks_etcd) = (standby.process.clone(), Arc::clone(&standby.lacks_etcd));
            let sender = sender.clone();
            asking.spawn(async move {
                loop {
                    let standby = process.clone().map(|process| StandbyManager {
                        lacks_etcd: lacks_etcd.load(Ordering::Relaxed),
                        ..introduction(process, &sender.borrow())
                    });
                    let answer = ask(&mut client, ManagerStateRequest { standby }).await;
                    sender.send_modify(|answers| answers[index] = answer);
                    tokio::time::sleep(limits::STANDBY_POLL).await;
                }
            });
        }
        Self {
            addresses: addresses.to_vec(),
            answers,
            _asking: asking,
        }
    }

    /// Waits for the next answer of any unit.
    async fn changed(&mut self) {
        if self.answers.changed().await.is_err() {
            // There are no units.
            pending::<()>().await;
        }
    }

    /// Whether most units have been without a manager for `patience`, and none is about to get one.
    pub(crate) fn need_manager(&self, patience: Duration) -> bool {
        let seen = |answer: &Result<_, _>| answer.as_ref().map_or(Seen::Unreachable, Seen::from);
        let seen: Vec<_> = self.answers.borrow().iter().map(seen).collect();
        is_needed(&seen, patience)
    }

    /// The units of which something holds, each with the generation of its last manager.
    pub(crate) fn generations(&self, holds: impl Fn(&ManagerStateResponse) -> bool) -> HashMap<String, u64> {
        let answers = self.answers.borrow();
        let units = self.addresses.iter().zip(&*answers);
        let found = units.filter_map(|(address, answer)| {
            let state = answer.as_ref().ok().filter(|state| holds(state))?;
            Some((address.clone(), state.manager_generation))
        });
        found.collect()
    }

    /// Gives `tell` the address of each unit that does not answer, and why.
    pub(crate) fn report_unreachable(&self, tell: &mut impl FnMut(&str, &str)) {
        for (address, answer) in self.addresses.iter().zip(&*self.answers.borrow()) {
            if let Err(why) = answer
                && !why.is_empty()
            {
                tell(address, why);
            }
        }
    }
}

impl From<&ManagerStateResponse> for Seen {
    fn from(state: &ManagerStateResponse) -> Self {
        let attached = state.attached_ms.map(Duration::from_millis);
        match state.absent_ms {
            _ if attached.is_some_and(|attached| attached < limits::VACANT) => Self::Begun,
            Some(absent) => Self::Vacant(Duration::from_millis(absent)),
            None => Self::Managed,
        }
    }
}

/// What a standby manager says about itself, given the last answer of each unit.
fn introduction(process: ManagerProcess, answers: &[Result<ManagerStateResponse, String>]) -> StandbyManager {
    let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    StandbyManager {
        process: Some(process),
        units: number(answers.len()),
        reached_units: number(answers.iter().flatten().count()),
        ..StandbyManager::default()
    }
}

/// Asks a unit about its manager. The error says why it does not answer.
async fn ask(
    client: &mut UnitWatchClient<Channel>,
    request: ManagerStateRequest,
) -> Result<ManagerStateResponse, String> {
    let asked = client.manager_state(request);
    let why = match tokio::time::timeout(limits::UNIT_STATUS, asked).await {
        Ok(Ok(state)) => return Ok(state.into_inner()),
        Err(_) => "it does not answer".to_owned(),
        Ok(Err(status)) if status.code() == Code::Unimplemented => {
            "it is older than this manager, which cannot be a standby for it: upgrade it".to_owned()
        }
        Ok(Err(status)) => {
            let mut why = crate::unit::link::reason(&status).message;
            if ConnectError::find(&status).is_some_and(ConnectError::is_final) {
                why.push_str("; all managers of a unit need copies of one trust folder");
            }
            why
        }
    };
    Err(why)
}

/// How long the units must be without a manager. Random, so that one of several standbys comes
/// first.
pub(crate) fn patience() -> Duration {
    let mut random = [0; 2];
    // Without randomness, two managers may have to try again.
    let _ = getrandom::fill(&mut random);
    UNMANAGED + UNMANAGED.mul_f64(f64::from(u16::from_le_bytes(random)) / f64::from(u16::MAX) / 2.0)
}

/// Whether most units have been without a manager for `patience`, and none is about to get one.
fn is_needed(seen: &[Seen], patience: Duration) -> bool {
    if seen.contains(&Seen::Begun) {
        return false;
    }
    are_most(seen, |seen| is_vacant(seen, patience))
}

fn is_vacant(seen: &Seen, patience: Duration) -> bool {
    matches!(seen, Seen::Vacant(absent) if *absent >= patience)
}

/// Whether something holds for most units. Of two, the first one decides, as in everything that
/// they do together.
pub(crate) fn are_most<T>(units: &[T], holds: impl Fn(&T) -> bool) -> bool {
    match units {
        [first] | [first, _] => holds(first),
        all => 2 * all.iter().filter(|unit| holds(unit)).count() > all.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_units_must_have_been_without_a_manager_for_a_while() {
        let patience = Duration::from_secs(2);
        let away = || Seen::Unreachable;
        let vacant = || Seen::Vacant(patience);
        let young = Seen::Vacant(patience / 2);
        for (seen, expected) in [
            (vec![vacant()], true),
            (vec![young.clone()], false),
            (vec![Seen::Managed], false),
            (vec![vacant(), away()], true),
            (vec![away(), vacant()], false),
            (vec![away(), vacant(), vacant()], true),
            (vec![Seen::Managed, vacant(), vacant()], true),
            (vec![away(), away(), vacant()], false),
            (vec![Seen::Managed, young, vacant()], false),
            (vec![Seen::Begun, vacant(), vacant()], false),
            (vec![vacant(), vacant(), Seen::Managed, away()], false),
        ] {
            assert_eq!(is_needed(&seen, patience), expected, "{seen:?}");
        }
    }

    #[test]
    fn standby_managers_wait_for_different_times() {
        let drawn: Vec<_> = (0..16).map(|_| patience()).collect();
        assert!(drawn.iter().all(|patience| *patience >= UNMANAGED));
        assert!(drawn.iter().any(|patience| *patience != drawn[0]));
    }
}
