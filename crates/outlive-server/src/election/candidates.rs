//! The units that a manager may attach to first, and the order in which it tries them.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use outlive_identity::ConnectError;
use outlive_manager::{AttachError, Manager};
use outlive_proto::v1::ErrorCode;
use outlive_proto::{ControlError, with_causes};

use super::WaitLog;
use crate::ServerError;

/// Pause between attempts to reach a unit that is not yet running.
const PAUSE: Duration = Duration::from_millis(250);
/// After this time a manager tries another unit, because the disk of this one may hang.
const ATTACH: Duration = Duration::from_secs(4);
/// How long a start waits for further units after the first. Later ones are added in the
/// background.
const OTHERS: Duration = Duration::from_secs(10);

/// The units in other processes that a manager is started for.
#[derive(Debug)]
#[non_exhaustive]
pub struct Candidates {
    /// `host:port` of each unit's admin listener. Without etcd, at least one.
    pub addresses: Vec<String>,
    /// For a standby manager that takes over: the units without a manager, each with the generation
    /// of its last one. Only these are tried, and only once.
    pub vacant: Option<HashMap<String, u64>>,
    /// Whether attaching includes an election in etcd.
    pub is_elected_by_etcd: bool,
    /// Whether the manager adds these units to the site. A copy of the site's own list may name one
    /// that has been removed since.
    pub are_added: bool,
}

/// Why a manager cannot attach to a unit now.
#[derive(Debug)]
pub enum Obstacle {
    /// The unit may still start or return.
    Unreachable(String),
    /// Another manager has attached meanwhile, or etcd does not elect this one.
    Overtaken(ControlError),
    /// One side does not trust the other, or the catalog is damaged.
    Permanent(ServerError),
}

impl Candidates {
    /// The units of a manager that fences any other one.
    #[must_use]
    pub fn new(addresses: Vec<String>) -> Self {
        Self {
            addresses,
            vacant: None,
            is_elected_by_etcd: false,
            are_added: true,
        }
    }

    /// The units that were named, then those that only etcd lists.
    #[must_use]
    pub fn known(&self) -> Vec<String> {
        let vacant = self.vacant.iter().flat_map(HashMap::keys);
        let listed: BTreeSet<_> = vacant.filter(|unit| !self.addresses.contains(unit)).collect();
        self.addresses.iter().chain(listed).cloned().collect()
    }

    /// Attaches to the first reachable unit, and has the manager add the others. `attach_to` makes
    /// one attempt, given the unit's address and the generation of the manager to succeed.
    ///
    /// Without [`vacant`](Self::vacant), waits without a time limit, and logs for what.
    ///
    /// # Errors
    /// A [permanent](Obstacle::Permanent) obstacle of all units; [`ServerError::Superseded`]; or a
    /// [transient](ServerError::is_transient) error if a standby manager does not get the units.
    pub async fn attach(
        &self,
        mut log: WaitLog,
        attach_to: impl AsyncFn(&str, Option<u64>) -> Result<Manager, Obstacle>,
    ) -> Result<Manager, ServerError> {
        let addresses = self.known();
        let is_vacant = |address: &&String| {
            self.vacant
                .as_ref()
                .is_none_or(|vacant| vacant.contains_key(*address))
        };
        loop {
            let mut refused = Vec::new();
            let mut candidates = addresses.iter().filter(is_vacant).peekable();
            while let Some(address) = candidates.next() {
                let succeeds = self.vacant.as_ref().and_then(|vacant| vacant.get(address));
                // The last one has no timeout, since every disk may be slow. With etcd the time
                // includes the election.
                let has_choice =
                    addresses.len() >= 3 && !self.is_elected_by_etcd && candidates.peek().is_some();
                let timeout = if has_choice { ATTACH } else { Duration::MAX };
                let attached = tokio::time::timeout(timeout, attach_to(address, succeeds.copied())).await;
                let hangs = |_| {
                    Err(Obstacle::Unreachable(
                        "it does not complete the attachment".to_owned(),
                    ))
                };
                match attached.unwrap_or_else(hangs) {
                    Ok(manager) => {
                        self.add_others(&manager, log.restarted()).await;
                        return Ok(manager);
                    }
                    Err(Obstacle::Unreachable(why)) => log.record(address, why),
                    Err(Obstacle::Overtaken(why)) if self.vacant.is_some() => {
                        return Err(ServerError::ElectionLost(why));
                    }
                    Err(Obstacle::Overtaken(why)) => return Err(ServerError::Superseded(why)),
                    Err(Obstacle::Permanent(error @ ServerError::Misconfigured(_))) => return Err(error),
                    Err(Obstacle::Permanent(error)) => {
                        log.record(address, with_causes(&error));
                        refused.push(error);
                    }
                }
            }
            if refused.len() == addresses.len() {
                return Err(refused.swap_remove(0));
            }
            if self.vacant.is_some() {
                return Err(ServerError::UnitsUnreachable(addresses));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Has the manager add the units that it does not know yet, in the background. Waits for that
    /// at most [`OTHERS`]. Only with all of them can it tell whether the site is new.
    async fn add_others(&self, manager: &Manager, mut log: WaitLog) {
        if self.known().len() == 1 || !self.are_added {
            return manager.raise_format_if_new().await;
        }
        let (manager, mut missing) = (manager.clone(), self.addresses.clone());
        let adding = tokio::spawn(async move {
            loop {
                if let Ok(status) = manager.status().await {
                    // A known unit keeps its host and purpose, which an administrator may have set.
                    let known = status.units.iter().filter_map(|unit| unit.member.as_ref());
                    let known: Vec<_> = known.map(|member| member.address.as_str()).collect();
                    missing.retain(|address| !known.contains(&address.as_str()));
                    for address in std::mem::take(&mut missing) {
                        if let Err(error) = manager.add_unit(&address, "", false).await {
                            log.record(&address, error.message);
                            missing.push(address);
                        }
                    }
                }
                if missing.is_empty() {
                    return manager.raise_format_if_new().await;
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
        // After this time the task continues by itself.
        drop(tokio::time::timeout(OTHERS, adding).await);
    }
}

impl Obstacle {
    /// Classifies a failed connection to a unit.
    #[must_use]
    pub fn of_connect(error: ConnectError) -> Self {
        match error {
            ConnectError::Unreachable(why) => Self::Unreachable(why),
            error => Self::Permanent(ServerError::UnitUntrusted(error)),
        }
    }

    /// Classifies a failed attempt to attach to the unit at `address`.
    #[must_use]
    pub fn of_attach(address: &str, error: AttachError) -> Self {
        match error {
            AttachError::Directory(why) if why.code == ErrorCode::Invalid => {
                Self::Permanent(ServerError::Misconfigured(why))
            }
            AttachError::Directory(why) => Self::Overtaken(why),
            error if error.is_transient() => Self::Unreachable(with_causes(&error)),
            AttachError::Unit(why) if why.code == ErrorCode::Superseded => Self::Overtaken(why),
            AttachError::Unit(why) if why.code == ErrorCode::NoAccess => {
                let address = address.to_owned();
                Self::Permanent(ServerError::ManagerRefused { address, why })
            }
            error => Self::Permanent(ServerError::UnitUnusable(error)),
        }
    }
}
