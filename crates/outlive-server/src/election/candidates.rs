//! The units of a manager that run in other processes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive_identity::{ClientTls, ConnectError, Folder, Name, Party};
use outlive_manager::{AttachError, EtcdOptions, Manager, UnitNetwork, try_unit, unit_at};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use super::manager::ControlOptions;
use super::unit_folders;
use crate::exit::Exit;
use crate::failure::Failure;

/// Pause between attempts to reach a unit that is not yet running.
const PAUSE: Duration = Duration::from_millis(250);
/// After this time the manager logs that it is waiting for a unit.
const LATE: Duration = Duration::from_secs(2);
/// After this time a manager begins with another unit. The disk of this one may hang.
const ATTACH: Duration = Duration::from_secs(4);
/// How long a start waits for further units once there is one. They are added as soon as they are
/// there, also later.
const OTHERS: Duration = Duration::from_secs(10);

/// How a manager and the units in other processes know each other.
#[derive(Clone)]
pub(super) struct UnitTrust {
    /// The manager's trust folder.
    folder: Folder,
    /// The identity that the certificates of the units must have.
    name: Name,
}

impl UnitTrust {
    pub(super) fn new(folder: &Folder, name: Name) -> Self {
        Self {
            folder: folder.clone(),
            name,
        }
    }

    /// How the manager of the unit at `first` reaches others. `first` is empty for a unit in the
    /// manager's own process.
    pub(super) fn network(&self, first: &str) -> UnitNetwork {
        let trust = self.clone();
        let connect = move |address: &str| {
            trust.prepare(address);
            unit_at(trust.tls(), address)
        };
        UnitNetwork::new(first, Arc::new(connect))
    }

    /// Creates what the manager and the unit need to trust each other, if that is missing. Without
    /// it the connection fails, and says why.
    fn prepare(&self, address: &str) {
        if let Err(failure) = unit_folders::prepare(&self.folder, address) {
            tracing::error!(
                unit = address,
                reason = failure.message,
                "cannot make the unit's certificate"
            );
        }
    }

    /// `succeeds` and `etcd` are as for [`UnitNetwork`].
    async fn attach_to(
        &self,
        address: &str,
        succeeds: Option<u64>,
        etcd: Option<EtcdOptions>,
        options: &ControlOptions,
    ) -> Result<Manager, Obstacle> {
        try_unit(self.tls(), address).await.map_err(|error| match error {
            ConnectError::Unreachable(why) => Obstacle::Away(why),
            error => Obstacle::Final(Failure::from_error(Exit::NoAccess, &error)),
        })?;
        // No secret is needed: the manager's certificate proves its identity.
        let options = options.manager(unit_at(self.tls(), address), Vec::new());
        let mut network = self.network(address);
        (network.succeeds, network.etcd) = (succeeds, etcd);
        let attached = Manager::attach_in(options, network).await;
        attached.map_err(|error| match error {
            AttachError::Directory(error) if error.code == ErrorCode::Invalid => {
                Obstacle::Final(Failure::usage(error.message))
            }
            AttachError::Directory(error) => Obstacle::Overtaken(error),
            error if error.is_passing() => {
                Obstacle::Away(Failure::from_error(Exit::Unreachable, &error).message)
            }
            AttachError::Unit(error) if error.code == ErrorCode::Superseded => Obstacle::Overtaken(error),
            AttachError::Unit(error) if error.code == ErrorCode::NoAccess => {
                let message = format!("the unit at {address} does not take us: {}", error.message);
                Obstacle::Final(Failure::new(Exit::NoAccess, message))
            }
            error => Obstacle::Final(Failure::from_error(Exit::MediaFailed, &error)),
        })
    }

    fn tls(&self) -> ClientTls {
        self.folder
            .client_tls(Party::Manager)
            .expecting(self.name.clone())
    }
}

/// The units that a manager is started for.
pub(crate) struct RemoteUnits {
    /// `host:port` of each unit's admin listener. Without etcd, at least one.
    pub(crate) addresses: Vec<String>,
    /// The identity that their certificates must have.
    pub(crate) name: Name,
    /// For one of several managers: the units that have no manager, each with the generation of its
    /// last one. It takes the place of those, and does not wait for a unit.
    pub(crate) vacant: Option<HashMap<String, u64>>,
    pub(crate) etcd: Option<EtcdOptions>,
}

/// Why a unit cannot be attached to now.
enum Obstacle {
    /// It may come yet.
    Away(String),
    /// Another manager has attached meanwhile, or etcd does not elect this one.
    Overtaken(ControlError),
    /// One side does not trust the other, or the catalog is damaged.
    Final(Failure),
}

impl RemoteUnits {
    /// The units that were named, then those that only etcd lists.
    pub(crate) fn known(&self) -> Vec<String> {
        let vacant = self.vacant.iter().flat_map(HashMap::keys);
        let listed: BTreeSet<_> = vacant.filter(|unit| !self.addresses.contains(unit)).collect();
        self.addresses.iter().chain(listed).cloned().collect()
    }

    /// Creates what the manager and several units need to trust each other, if that is missing.
    /// Returns how to reach them.
    pub(super) fn prepare(&self, trust: &Folder) -> (ClientTls, Waiting) {
        let trust = UnitTrust::new(trust, self.name.clone());
        let mut waiting = Waiting::default();
        if self.addresses.len() > 1 {
            self.addresses.iter().for_each(|address| trust.prepare(address));
            waiting.folders = Some(trust.folder.clone());
        }
        (trust.tls(), waiting)
    }

    /// Attaches to the first unit that can be reached, and has the manager add the others. Waits
    /// without a time limit, and logs for what. Fails at once if waiting would not help.
    pub(super) async fn attach(&self, options: &ControlOptions) -> Result<Manager, Failure> {
        let trust = UnitTrust::new(&options.trust, self.name.clone());
        let (_, mut waiting) = self.prepare(&options.trust);
        let addresses = self.known();
        loop {
            let mut refused = Vec::new();
            let is_vacant = |address: &&String| {
                self.vacant
                    .as_ref()
                    .is_none_or(|vacant| vacant.contains_key(*address))
            };
            let mut candidates = addresses.iter().filter(is_vacant).peekable();
            while let Some(address) = candidates.next() {
                let succeeds = self.vacant.as_ref().and_then(|vacant| vacant.get(address));
                // The last one has all the time, since every disk may be slow. With etcd the time
                // includes the election.
                let has_choice = addresses.len() >= 3 && self.etcd.is_none() && candidates.peek().is_some();
                let patience = if has_choice { ATTACH } else { Duration::MAX };
                let attaching = trust.attach_to(address, succeeds.copied(), self.etcd.clone(), options);
                let attached = tokio::time::timeout(patience, attaching).await;
                let hangs = |_| Err(Obstacle::Away("it does not complete the attachment".to_owned()));
                match attached.unwrap_or_else(hangs) {
                    Ok(manager) => {
                        self.add_others(&manager, &options.trust).await;
                        return Ok(manager);
                    }
                    Err(Obstacle::Away(why)) => waiting.tell(address, why),
                    Err(Obstacle::Overtaken(error)) => {
                        let exit = match &self.vacant {
                            None => Exit::MediaFailed,
                            Some(_) => Exit::Unreachable,
                        };
                        return Err(Failure::new(
                            exit,
                            format!("cannot attach to the unit: {}", error.message),
                        ));
                    }
                    Err(Obstacle::Final(failure)) if failure.exit == Exit::Usage => return Err(failure),
                    Err(Obstacle::Final(failure)) => {
                        waiting.tell(address, failure.message.clone());
                        refused.push(failure);
                    }
                }
            }
            if refused.len() == addresses.len() {
                return Err(refused.swap_remove(0));
            }
            if self.vacant.is_some() {
                let message = format!("none of the units at {} can be reached", addresses.join(", "));
                return Err(Failure::new(Exit::Unreachable, message));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Has the manager add the units that it does not know yet, in the background. Waits for that,
    /// but not for long.
    async fn add_others(&self, manager: &Manager, trust: &Folder) {
        if self.known().len() == 1 {
            return;
        }
        let (manager, mut missing) = (manager.clone(), self.addresses.clone());
        let mut waiting = Waiting {
            folders: Some(trust.clone()),
            ..Waiting::default()
        };
        let adding = tokio::spawn(async move {
            loop {
                if let Ok(status) = manager.status().await {
                    // A known unit keeps its host and purpose, which an administrator may have set.
                    let known = status.units.iter().filter_map(|unit| unit.member.as_ref());
                    let known: Vec<_> = known.map(|member| member.address.as_str()).collect();
                    missing.retain(|address| !known.contains(&address.as_str()));
                    for address in std::mem::take(&mut missing) {
                        if let Err(error) = manager.add_unit(&address, "", false).await {
                            waiting.tell(&address, error.message);
                            missing.push(address);
                        }
                    }
                }
                if missing.is_empty() {
                    return;
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
        // After this time the task goes on by itself.
        drop(tokio::time::timeout(OTHERS, adding).await);
    }
}

/// Logs for which units a manager waits, and why: once for each reason.
pub(super) struct Waiting {
    began: Instant,
    /// The trust folder that holds a folder for each unit.
    folders: Option<Folder>,
    told: Vec<(String, String)>,
}

impl Default for Waiting {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            folders: None,
            told: Vec::new(),
        }
    }
}

impl Waiting {
    /// Units that are started together with the manager may be ready slightly later. Such a short
    /// wait is not logged.
    pub(super) fn tell(&mut self, address: &str, why: String) {
        let news = (address.to_owned(), why);
        if self.began.elapsed() <= LATE || self.told.contains(&news) {
            return;
        }
        if address == "etcd" {
            tracing::error!(why = news.1, "waiting for etcd");
        } else {
            let folder = self.folders.as_ref();
            let folder = folder.map(|trust| trust.path().join(unit_folders::folder_of(address)));
            tracing::error!(
                unit = address,
                why = news.1,
                its_trust_folder = folder.map(|folder| folder.display().to_string()),
                "waiting for the unit"
            );
        }
        self.told.retain(|(told, _)| told != address);
        self.told.push(news);
    }
}
