//! One of several managers: it stands by until the units need it, as `outlive manager` does.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use outlive_manager::{Manager, Standby};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::actor::Actor;
use super::manager::{attach, channel};
use super::networks::{Networks, addresses, number_of};
use super::runtime;
use crate::machine;

/// Pause between attempts to add a unit.
const PAUSE: Duration = Duration::from_millis(250);
/// How often the manager at work checks whether it still reaches its units.
const CHECK: Duration = Duration::from_millis(250);
/// After this many checks without most of its units, it gives way to another manager.
const CUT_OFF_CHECKS: u32 = 4;

/// Runs the manager of this host until it is killed.
pub(super) fn live(host: u8, networks: &Arc<Networks>) {
    let actor = Actor::ManagerOn(host);
    let admins: Vec<String> = (0..networks.units)
        .map(|unit| addresses(unit)[1].clone())
        .collect();
    loop {
        let calls = Arc::clone(networks);
        let connect = Arc::new(move |address: &str| channel(&calls, actor, number_of(address)));
        let vacant = runtime().block_on(Standby::over(connect, &admins).wait(|_, _| {}));
        runtime().block_on(async {
            if let Some(manager) = succeed(actor, networks, &admins, &vacant).await {
                serve(actor, networks, &admins, &manager).await;
                networks.set_listener(actor, None);
                manager.resign().await;
            }
        });
    }
}

async fn succeed(
    actor: Actor,
    networks: &Arc<Networks>,
    admins: &[String],
    vacant: &HashMap<String, u64>,
) -> Option<Manager> {
    for admin in admins {
        let Some(last) = vacant.get(admin) else { continue };
        match attach(networks, actor, number_of(admin), Some(*last)).await {
            Ok(manager) => return Some(manager),
            Err(error) => {
                machine::trace(|| format!("cannot attach to {admin}: {error:?}"));
                if !error.is_passing() {
                    break;
                }
            }
        }
    }
    None
}

/// Serves clients until another manager has taken this one's place.
async fn serve(actor: Actor, networks: &Networks, admins: &[String], manager: &Manager) {
    // Only the first manager of a site has to be told of the other units.
    while let Ok(status) = manager.status().await
        && status.units.len() < admins.len()
    {
        for admin in admins {
            if let Err(error) = manager.add_unit(admin, "", false).await {
                machine::trace(|| format!("cannot add {admin}: {error:?}"));
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
    machine::trace(|| format!("serves as generation {}", manager.generation()));
    let (listener, incoming) = tokio::sync::mpsc::unbounded_channel();
    networks.set_listener(actor, Some(listener));
    let incoming = UnboundedReceiverStream::new(incoming).map(Ok::<_, io::Error>);
    let server = tonic::transport::Server::builder().add_routes(manager.routes());
    let is_cut_off = async {
        let mut failed = 0;
        while failed < CUT_OFF_CHECKS || !networks.reaches_another_manager(actor) {
            tokio::time::sleep(CHECK).await;
            failed = if manager.reaches_units() { 0 } else { failed + 1 };
        }
    };
    tokio::select! {
        biased;
        _ = manager.superseded() => {}
        () = is_cut_off => {}
        _ = server.serve_with_incoming(incoming) => {}
    }
    machine::trace(|| "another manager is at work".to_owned());
}
