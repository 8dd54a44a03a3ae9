//! Tells the hosts that a recovery has given up that they are replaced, should they return.
//!
//! They call only the addresses of the old site. If the recovered site has none of those, two of
//! them would elect a manager, and serve the clients that still name them.

use std::convert::Infallible;
use std::future::pending;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use outlive_manager::HostLinks;

/// Well below the second for which returning hosts wait before they elect a manager.
const PAUSE: Duration = Duration::from_millis(250);
/// After this time, their addresses are likely to belong to other machines.
const CALL_FOR: Duration = Duration::from_secs(30 * 24 * 3600);

/// Offers the list at each address until a host of this site has that address. A host that has
/// answered is called again, because it may return from a snapshot.
pub(in crate::daemon::host) async fn dismiss(links: &HostLinks, addresses: &[String]) -> Infallible {
    let end = Duration::from_secs(links.known.list().epoch().0.into()) + CALL_FOR;
    let call = async |address: &String| {
        while UNIX_EPOCH.elapsed().unwrap_or_default() < end && !links.known.list().units().contains(address)
        {
            drop(links.exchange(address).await);
            tokio::time::sleep(PAUSE).await;
        }
    };
    join_all(addresses.iter().map(call)).await;
    pending().await
}
