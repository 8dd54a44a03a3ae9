//! Tells the hosts that a recovery has given up that they are replaced, should they return.
//!
//! They call only the addresses of the old site. If the recovered site has none of those, two of
//! them would elect a manager, and serve the clients that still name them.

use std::convert::Infallible;
use std::future::pending;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;

use crate::daemon::host::moving::ask_host;
use crate::election::JoinedHost;

/// Well below the second for which returning hosts wait before they elect a manager.
const PAUSE: Duration = Duration::from_millis(250);
/// After this time, their addresses are likely to belong to other machines.
const CALL_FOR: Duration = Duration::from_secs(30 * 24 * 3600);

/// Offers the list at each address until a host of this site has that address. A host that has
/// answered is called again, because it may return from a snapshot.
pub(in crate::daemon::host) async fn dismiss(host: &JoinedHost, addresses: &[String]) -> Infallible {
    let (links, epoch) = (&host.links, host.links.known.list().epoch());
    let end = Duration::from_secs(epoch.0.into()) + CALL_FOR;
    let mut addresses = addresses.to_vec();
    while !addresses.is_empty() && UNIX_EPOCH.elapsed().unwrap_or_default() < end {
        let present = links.known.list().units();
        addresses.retain(|address| !present.contains(address));
        let answers = join_all(addresses.iter().map(|address| ask_host(links, address))).await;
        let former = answers.iter().flatten().filter(|it| it.list.epoch() != epoch);
        // A rehearsal must not stop the real site.
        if let Some(original) = former.clone().find(|it| it.unit == host.unit) {
            tracing::error!(
                address = original.address,
                "this site was recovered from a copy of a host that still runs: both sites serve until you stop one"
            );
            break;
        }
        join_all(former.map(|it| links.exchange(&it.address))).await;
        tokio::time::sleep(PAUSE).await;
    }
    pending().await
}
