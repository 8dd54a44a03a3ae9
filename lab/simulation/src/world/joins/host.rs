//! A joined host: its unit, its manager, and what it stores in place of a trust folder.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use outlive_manager::{HostLinks, Manager, Standby};
use outlive_media::Persistence;
use outlive_proto::KnownHosts;
use outlive_proto::v1::site_client::SiteClient;
use outlive_proto::v1::{AddHostRequest, Host, HostList, ManagerGroup, ManagerProcess};
use outlive_server::ServerError;
use outlive_server::election::{self, Ended, JoinedHost, Obstacle, Roles};
use tokio::runtime::Runtime;

use crate::machine::{self, Process};
use crate::world::actor::Actor;
use crate::world::judge::violation;
use crate::world::manager::{attach, channel, channel_between, serve_clients};
use crate::world::networks::{Networks, addresses, number_of};
use crate::world::plan::survival;
use crate::world::runtime;
use crate::world::unit::{Left, UnitHost};

/// Pause between two attempts to join.
const PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Machine {
    number: u8,
    networks: Arc<Networks>,
    unit: UnitHost,
    folder: Folder,
    process: Option<Process>,
}

/// What `site.json` says.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    pub(super) stage: Stage,
    pub(super) list: HostList,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Joining,
    Member,
    /// The host has ended, because the list does not name it.
    Removed,
}

/// Holds the record through power cuts. Like a renamed file, it changes in one step.
#[derive(Clone, Default)]
struct Folder(Arc<Mutex<Record>>);

impl Folder {
    fn with<T>(&self, act: impl FnOnce(&mut Record) -> T) -> T {
        machine::uninterrupted(|| act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}

impl Machine {
    pub(super) fn new(number: u8, networks: &Arc<Networks>) -> Self {
        Self {
            number,
            networks: Arc::clone(networks),
            unit: UnitHost::new(
                number,
                Arc::clone(networks),
                Arc::default(),
                Persistence::AfterFlush,
            ),
            folder: Folder::default(),
            process: None,
        }
    }

    pub(super) fn record(&self) -> Record {
        self.folder.with(|record| record.clone())
    }

    pub(super) fn enrol(&self, stage: Stage, list: HostList) {
        self.folder.with(|record| *record = Record { stage, list });
    }

    pub(super) fn runs(&self) -> bool {
        self.process.is_some()
    }

    pub(super) fn boot(&mut self) {
        let (number, networks, folder) = (self.number, Arc::clone(&self.networks), self.folder.clone());
        machine::trace(|| format!("host {number} boots"));
        networks.reset(number);
        networks.cut_off(number, true, true);
        let known = KnownHosts::new(self.record().list);
        self.unit.start_knowing(known.clone());
        let live = move || Server::start(number, networks, known, folder).live();
        self.process = Some(machine::start(&format!("host-{number}"), live));
    }

    pub(super) fn cut_power(&mut self) {
        let Some(process) = self.process.take() else {
            return;
        };
        machine::trace(|| format!("host {} dies", self.number));
        self.networks.cut_off(self.number, false, false);
        self.networks.fall_silent(self.number);
        machine::kill(process);
        self.networks.set_listener(Actor::ManagerOn(self.number), None);
        self.unit.kill(Some(survival(machine::random())));
    }

    /// The host must be off.
    pub(super) fn replace_medium(&mut self) {
        self.unit.replace(&Left::default());
    }
}

pub(super) fn addresses_of(number: u8) -> Host {
    let [_, unit] = addresses(number);
    Host {
        unit,
        manager: format!("unit-{number}:7780"),
        ..Host::default()
    }
}

/// The part of `outlive serve` that runs beside the unit.
struct Server {
    actor: Actor,
    networks: Arc<Networks>,
    host: JoinedHost,
    process: ManagerProcess,
    folder: Folder,
}

impl Server {
    /// Returns when the host's unit listens.
    fn start(number: u8, networks: Arc<Networks>, known: KnownHosts, folder: Folder) -> Arc<Self> {
        let (actor, own, calls) = (
            Actor::ManagerOn(number),
            addresses_of(number),
            Arc::clone(&networks),
        );
        let connect = Arc::new(move |address: &str| channel(&calls, actor, number_of(address)));
        let links = HostLinks { known, connect };
        let unit = loop {
            if let Ok(id) = runtime().block_on(links.exchange(&own.unit)) {
                break id.try_into().expect("a unit's id");
            }
        };
        let process = ManagerProcess {
            instance: machine::random(),
            address: own.manager.clone(),
            host_name: format!("unit-{number}"),
        };
        let host = JoinedHost { own, unit, links };
        Arc::new(Self {
            actor,
            networks,
            host,
            process,
            folder,
        })
    }

    fn live(self: Arc<Self>) {
        if self.folder.with(|record| record.stage) == Stage::Joining {
            let call = async |managers, request| self.add_host(managers, request).await.ok_or(());
            while runtime().block_on(self.host.join(&call)).is_err() {
                std::thread::sleep(PAUSE);
            }
            self.save(Some(Stage::Member));
        }
        let follower = Arc::clone(&self);
        std::thread::spawn(move || runtime().block_on(follower.host.follow(|| follower.save(None))));
        match self.host.manage(&*self) {
            Ok(()) => self.save(Some(Stage::Removed)),
            Err(error) => violation("host-ends", format!("{}: {error:?}", self.actor)),
        }
    }

    async fn add_host(&self, managers: Vec<String>, request: AddHostRequest) -> Option<HostList> {
        for manager in managers {
            let to = Actor::ManagerOn(number_of(&manager));
            let mut site = SiteClient::new(channel_between(&self.networks, self.actor, to));
            match site.add_host(request.clone()).await {
                Ok(list) => return Some(list.into_inner()),
                Err(status) => machine::trace(|| format!("{to} does not add it: {}", status.message())),
            }
        }
        None
    }

    fn save(&self, stage: Option<Stage>) {
        let list = self.host.links.known.list();
        self.folder.with(|record| {
            let stage = stage.unwrap_or(record.stage);
            *record = Record { stage, list };
        });
    }
}

impl Roles<ServerError> for Server {
    type Active = (Runtime, Manager);

    fn stand_by(
        &self,
        list: &HostList,
        interrupted: impl Future<Output = ()>,
    ) -> Result<Option<HashMap<String, u64>>, ServerError> {
        let standby = Standby::over(Arc::clone(&self.host.links.connect), &list.units());
        let standby = standby.known_as(self.process.clone());
        Ok(runtime().block_on(async {
            tokio::select! {
                vacant = standby.wait(|_, _| {}) => Some(vacant),
                () = interrupted => None,
            }
        }))
    }

    fn take_over(&self, list: &HostList, vacant: HashMap<String, u64>) -> Result<Self::Active, ServerError> {
        let attach_to = async |address: &str, succeeds| {
            let links = Some(self.host.links.clone());
            let attached = attach(&self.networks, self.actor, number_of(address), succeeds, links).await;
            attached.map_err(|error| Obstacle::of_attach(address, error))
        };
        let runtime = runtime();
        let manager = runtime.block_on(self.host.attach(list, vacant, attach_to))?;
        manager.belongs_to(ManagerGroup {
            active: Some(self.process.clone()),
            listed: list.managers(),
        });
        Ok((runtime, manager))
    }

    fn serve(&self, (runtime, manager): Self::Active) -> Result<Ended, ServerError> {
        let replaced = self.host.lead(async |_: &HostList| {
            election::replaced(&manager, async || {
                self.networks.reaches_another_manager(self.actor)
            })
            .await;
            Ok::<_, ServerError>(())
        });
        runtime.block_on(async {
            tokio::select! {
                outcome = replaced => outcome?,
                () = serve_clients(&self.networks, self.actor, &manager) => {}
            }
            self.networks.set_listener(self.actor, None);
            manager.resign().await;
            Ok(Ended::Replaced)
        })
    }
}
