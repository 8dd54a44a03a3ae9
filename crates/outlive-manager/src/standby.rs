//! Several managers for the same units: one is at work, and the others stand by.
//!
//! Without etcd, the units decide who leads. A manager that stands by asks them whether they have a
//! manager. When most of them have been without one for a while, it attaches, which puts any
//! earlier manager out of charge. If two do that at once, each unit follows the later one, and
//! whoever has lost a unit stands by again.

use std::collections::HashMap;
use std::future::pending;
use std::time::Duration;

use outlive_identity::{ClientTls, ConnectError};
use outlive_proto::ControlError;
use outlive_proto::v1::unit_watch_client::UnitWatchClient;
use outlive_proto::v1::{ErrorCode, ManagerStateRequest, ManagerStateResponse};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::Code;
use tonic::transport::Channel;

use crate::limits;
use crate::remote::channel_to;

/// A manager that stands by.
#[derive(Debug)]
pub struct Standby {
    pub(crate) tls: ClientTls,
    pub(crate) addresses: Vec<String>,
}

/// What a unit says about its manager.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Seen {
    /// It does not answer, and why.
    Away(String),
    /// A manager is at work.
    Managed,
    /// A manager has just attached, and may not have reached the other units yet.
    Begun,
    /// It has had no manager for this time, since that of this generation.
    Vacant(Duration, u64),
}

impl Standby {
    /// Stands by for the manager of the units at `addresses` (`host:port`). `tls` is as for
    /// [`unit_at`](crate::unit_at).
    #[must_use]
    pub fn new(tls: &ClientTls, addresses: &[String]) -> Self {
        Self {
            tls: tls.clone(),
            addresses: addresses.to_vec(),
        }
    }

    /// Returns when the units need a manager: for each that has none, its address, and the
    /// generation of its last manager (see [`succeeds`](crate::UnitNetwork::succeeds)). `tell` gets
    /// the address of each unit that does not answer, and why. Call it inside a tokio runtime.
    pub async fn wait(&self, mut tell: impl FnMut(&str, &str)) -> HashMap<String, u64> {
        let nothing = || Seen::Away("not asked yet".to_owned());
        let (sender, mut seen) = watch::channel(vec![nothing(); self.addresses.len()]);
        let mut watching = JoinSet::new();
        for (index, address) in self.addresses.iter().enumerate() {
            let client = UnitWatchClient::new(channel_to(self.tls.clone(), address));
            let sender = sender.clone();
            watching.spawn(async move {
                follow(client, |news| {
                    sender.send_modify(|seen| seen[index] = news);
                })
                .await;
            });
        }
        let patience = patience();
        // This holds a sender, so the channel does not end.
        while seen.changed().await.is_ok() {
            let seen = seen.borrow_and_update();
            if is_needed(&seen, patience) {
                let vacant = self.addresses.iter().zip(&*seen);
                let vacant = vacant.filter_map(|(address, seen)| match seen {
                    Seen::Vacant(_, last) => Some((address.clone(), *last)),
                    _ => None,
                });
                return vacant.collect();
            }
            for (address, seen) in self.addresses.iter().zip(&*seen) {
                if let Seen::Away(why) = seen {
                    tell(address, why);
                }
            }
        }
        pending().await
    }
}

impl From<&ManagerStateResponse> for Seen {
    fn from(state: &ManagerStateResponse) -> Self {
        let attached = state.attached_ms.map(Duration::from_millis);
        match state.absent_ms {
            _ if attached.is_some_and(|attached| attached < limits::VACANT) => Self::Begun,
            Some(absent) => Self::Vacant(Duration::from_millis(absent), state.manager_generation),
            None => Self::Managed,
        }
    }
}

/// Asks one unit again and again.
async fn follow(mut client: UnitWatchClient<Channel>, mut tell: impl FnMut(Seen)) {
    loop {
        let answer = ask(&mut client).await;
        tell(answer.map_or_else(|why| Seen::Away(why.message), |state| Seen::from(&state)));
        tokio::time::sleep(limits::STANDBY_POLL).await;
    }
}

/// Asks a unit about its manager.
pub(crate) async fn ask(client: &mut UnitWatchClient<Channel>) -> Result<ManagerStateResponse, ControlError> {
    let asked = client.manager_state(ManagerStateRequest {});
    let why = match tokio::time::timeout(limits::UNIT_STATUS, asked).await {
        Ok(Ok(state)) => return Ok(state.into_inner()),
        Err(_) => "it does not answer".to_owned(),
        Ok(Err(status)) if status.code() == Code::Unimplemented => {
            "it is older than this manager, which cannot stand by for it: upgrade it".to_owned()
        }
        Ok(Err(status)) => {
            let mut why = crate::unit::reason(&status).message;
            if ConnectError::find(&status).is_some_and(ConnectError::is_final) {
                why.push_str("; all managers of a unit need copies of one trust folder");
            }
            why
        }
    };
    Err(ControlError::new(ErrorCode::UnitUnreachable, why))
}

/// How long the units must be without a manager. Random, so that one of several managers that stand
/// by comes first.
fn patience() -> Duration {
    let mut random = [0; 2];
    // Without randomness, two managers may have to try again.
    let _ = getrandom::fill(&mut random);
    limits::VACANT + limits::VACANT.mul_f64(f64::from(u16::from_le_bytes(random)) / f64::from(u16::MAX) / 2.0)
}

/// Whether most units have been without a manager for `patience`, and none is about to get one.
fn is_needed(seen: &[Seen], patience: Duration) -> bool {
    if seen.contains(&Seen::Begun) {
        return false;
    }
    let is_vacant = |seen: &Seen| matches!(seen, Seen::Vacant(absent, _) if *absent >= patience);
    are_most(seen, is_vacant)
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
        let away = || Seen::Away(String::new());
        let vacant = || Seen::Vacant(patience, 7);
        let young = Seen::Vacant(patience / 2, 7);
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
    fn managers_that_stand_by_do_not_all_come_at_once() {
        let drawn: Vec<_> = (0..16).map(|_| patience()).collect();
        assert!(drawn.iter().all(|patience| *patience >= limits::VACANT));
        assert!(drawn.iter().any(|patience| *patience != drawn[0]));
    }
}
