//! The manager's host, which starts and kills the real manager.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use outlive::Session;
use outlive::connecting::SessionOptions;
use outlive_manager::{AttachError, HostLinks, Manager, ManagerOptions, Standby, UnitNetwork};
use outlive_proto::UnitClient;
use outlive_server::repair::Repairs;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use super::actor::Actor;
use super::judge::violation;
use super::networks::{Networks, SimTransport, addresses, number_of};
use super::{ADMINISTRATOR, SECRET, election, runtime};
use crate::machine::{self, Process};

/// Pause between attempts to attach to a unit that is not running.
const PAUSE: Duration = Duration::from_millis(10);
/// How long a manager waits for a connection to a unit on another host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct ManagerHost {
    actor: Actor,
    networks: Arc<Networks>,
    /// Whether a manager has been told of all units.
    knows_units: Arc<AtomicBool>,
    process: Option<Process>,
}

impl ManagerHost {
    pub(super) fn new(networks: Arc<Networks>) -> Self {
        Self {
            actor: Actor::Manager,
            networks,
            knows_units: Arc::default(),
            process: None,
        }
    }

    /// One of several managers, on this host.
    pub(super) fn on(host: u8, networks: Arc<Networks>) -> Self {
        Self {
            actor: Actor::ManagerOn(host),
            ..Self::new(networks)
        }
    }

    pub(super) fn start(&mut self) {
        if self.process.is_none() {
            let (networks, knows_units) = (Arc::clone(&self.networks), Arc::clone(&self.knows_units));
            self.process = Some(match self.actor {
                Actor::ManagerOn(host) => machine::start(&format!("manager-{host}"), move || {
                    election::live(host, &networks)
                }),
                _ => machine::start("manager", move || serve(&networks, &knows_units)),
            });
        }
    }

    pub(super) fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            self.networks.set_listener(self.actor, None);
            machine::kill(process);
            self.networks.cut(self.actor);
        }
    }

    pub(super) fn process(&self) -> Option<Process> {
        self.process
    }
}

fn serve(networks: &Arc<Networks>, knows_units: &AtomicBool) {
    runtime().block_on(async {
        // The first attempt is at the first unit. With several, another one will do.
        let mut units = (0..networks.units).cycle();
        let manager = loop {
            let unit = units.next().expect("there are units");
            match attach(networks, Actor::Manager, unit, None, None).await {
                Ok(manager) => break manager,
                Err(AttachError::Catalog(why)) if why.contains("damaged") || why.contains("corrupt") => {
                    violation("catalog-damaged", why)
                }
                Err(error) => {
                    machine::trace(|| format!("cannot attach: {error:?}"));
                    tokio::time::sleep(PAUSE).await;
                }
            }
        };
        let generation = manager.generation();
        if generation > 0 && networks.units == 1 {
            networks.judge.manager_generation(generation);
        }
        let new = if networks.units == 1 || knows_units.load(Ordering::SeqCst) {
            0
        } else {
            networks.units
        };
        for unit in 0..new {
            let [_, admin] = addresses(unit);
            let is_witness = unit + 1 == networks.units;
            while let Err(error) = manager.add_unit(&admin, "", is_witness).await {
                machine::trace(|| format!("cannot add unit {unit}: {error:?}"));
                tokio::time::sleep(PAUSE).await;
            }
        }
        knows_units.store(true, Ordering::SeqCst);
        serve_clients(networks, Actor::Manager, &manager).await;
    });
}

/// Serves clients and repairs in the background, until the listener is closed.
pub(super) async fn serve_clients(networks: &Arc<Networks>, actor: Actor, manager: &Manager) {
    machine::trace(|| format!("serves as generation {}", manager.generation()));
    let (listener, incoming) = tokio::sync::mpsc::unbounded_channel();
    networks.set_listener(actor, Some(listener));
    let own = Arc::new(SimTransport {
        from: actor,
        networks: Arc::clone(networks),
    });
    let connect = move || {
        Session::connect_over(
            Arc::<SimTransport>::clone(&own),
            "manager:7780",
            SessionOptions::default(),
        )
    };
    let _repairs = Repairs::start(manager, Some(Arc::new(connect))).expect("the machine has threads");
    let incoming = UnboundedReceiverStream::new(incoming).map(Ok::<_, io::Error>);
    let server = tonic::transport::Server::builder().add_routes(manager.routes());
    drop(server.serve_with_incoming(incoming).await);
}

/// Attaches a manager to this unit. `succeeds` and `host_links` are as for [`UnitNetwork`].
pub(super) async fn attach(
    networks: &Arc<Networks>,
    actor: Actor,
    unit: u8,
    succeeds: Option<u64>,
    host_links: Option<HostLinks>,
) -> Result<Manager, AttachError> {
    let data = Arc::clone(networks);
    let first = UnitClient::carried_by(channel(networks, actor, unit));
    let options = ManagerOptions {
        connect: Arc::new(move |address, ticket, options| data.data(actor, address, ticket, options)),
        ..ManagerOptions::new(first, SECRET.to_vec())
            .with_administrator(ADMINISTRATOR.parse().expect("a name"))
    };
    if networks.units == 1 {
        return Manager::attach(options).await;
    }
    let [_, admin] = addresses(unit);
    let others = Arc::clone(networks);
    let connect = move |address: &str| UnitClient::carried_by(channel(&others, actor, number_of(address)));
    let mut network = UnitNetwork::new(admin, Arc::new(connect));
    (network.proof, network.succeeds) = (SECRET.to_vec(), succeeds);
    network.host_links = host_links;
    Manager::attach_in(options, network).await
}

/// The channel to a unit's admin service.
pub(super) fn channel(networks: &Arc<Networks>, from: Actor, unit: u8) -> Channel {
    channel_between(networks, from, Actor::Unit(unit))
}

pub(super) fn channel_between(networks: &Arc<Networks>, from: Actor, to: Actor) -> Channel {
    let endpoint = match networks.has_hosts {
        true => Standby::unit_endpoint(),
        false => Endpoint::from_static("http://unit.invalid"),
    };
    let calls = Arc::clone(networks);
    endpoint.connect_with_connector_lazy(service_fn(move |_: Uri| {
        let call = Arc::clone(&calls).call(from, to, CONNECT_TIMEOUT);
        async move { call.await.map(TokioIo::new) }
    }))
}
