//! One of several managers: the election of `outlive manager`, over the simulated networks.

use std::sync::Arc;
use std::time::Instant;

use outlive_manager::{ElectionBackoff, Manager, Standby};
use outlive_proto::v1::{ManagerGroup, ManagerProcess};
use outlive_server::election::{self, Candidates, Obstacle, WaitLog};

use super::actor::Actor;
use super::judge::violation;
use super::manager::{attach, channel, serve_clients};
use super::networks::{Networks, addresses, number_of};
use super::runtime;
use crate::machine;

/// Runs the manager of this host until it is killed.
pub(super) fn live(host: u8, networks: &Arc<Networks>) {
    let actor = Actor::ManagerOn(host);
    let admins = (0..networks.units).map(|unit| addresses(unit)[1].clone());
    let mut candidates = Candidates::new(admins.collect());
    let attach_to = async |address: &str, succeeds| {
        let attached = attach(networks, actor, number_of(address), succeeds, None).await;
        attached.map_err(|error| Obstacle::of_attach(address, error))
    };
    let address_of = |host| format!("unit-{host}:7780");
    let process = ManagerProcess {
        instance: machine::random(),
        address: address_of(host),
        host_name: format!("unit-{host}"),
    };
    let group = ManagerGroup {
        active: Some(process.clone()),
        listed: (0..networks.units).map(address_of).collect(),
    };
    let mut backoff = ElectionBackoff::default();
    loop {
        let calls = Arc::clone(networks);
        let connect = Arc::new(move |address: &str| channel(&calls, actor, number_of(address)));
        let standby = Standby::over(connect, &candidates.addresses).known_as(process.clone());
        let vacant = runtime().block_on(standby.backing_off(backoff).wait(|_, _| {}));
        candidates.vacant = Some(vacant);
        runtime().block_on(async {
            match candidates.attach(WaitLog::default(), &attach_to).await {
                Ok(manager) => {
                    manager.belongs_to(group.clone());
                    serve(actor, networks, &manager).await;
                    backoff = backoff.replaced_at(Instant::now());
                }
                Err(error) if error.is_transient() => {
                    machine::trace(|| format!("cannot take over: {error:?}"))
                }
                // `outlive manager` would end here.
                Err(error) => violation("manager-ends", format!("{actor}: {error:?}")),
            }
        });
    }
}

/// Serves clients until another manager has replaced this one.
async fn serve(actor: Actor, networks: &Arc<Networks>, manager: &Manager) {
    tokio::select! {
        biased;
        () = election::replaced(manager, async || networks.reaches_another_manager(actor)) => {}
        () = serve_clients(networks, actor, manager) => {}
    }
    machine::trace(|| "another manager is active".to_owned());
    networks.set_listener(actor, None);
    manager.resign().await;
}
