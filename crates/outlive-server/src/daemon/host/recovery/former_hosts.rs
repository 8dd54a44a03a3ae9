//! Tells the hosts that a recovery has given up that they are replaced, should they return.
//!
//! They call only the addresses of the old site. If the recovered site has none of those, two of
//! them would elect a manager, and serve the clients that still name them.

use std::future::pending;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::try_join_all;
use outlive_proto::timing;
use tokio::time::{sleep, timeout};

use crate::daemon::host::asking::ask_host;
use crate::election::JoinedHost;

/// Well below the second for which returning hosts wait before they elect a manager.
const PAUSE: Duration = timing::FORMER_HOSTS_POLL;
/// How long a returning host is spared while another address may still reveal a rehearsal.
const GRACE: Duration = Duration::from_millis(400);
/// After this time, their addresses are likely to belong to other machines.
const CALL_FOR: Duration = Duration::from_secs(30 * 24 * 3600);

/// Offers the list at each address until a host of this site has that address. A host that has
/// answered is called again, because it may return from a snapshot.
pub(in crate::daemon::host) async fn dismiss(host: &JoinedHost, addresses: &[String]) -> ! {
    let (links, epoch) = (&host.links, host.links.known.list().epoch());
    let end = Duration::from_secs(epoch.0.into()) + CALL_FOR;
    let is_former = |address: String| async move {
        if links.known.list().units().contains(&address) {
            return Ok(false);
        }
        match ask_host(links, &address)
            .await
            .filter(|it| it.list.epoch() != epoch)
        {
            Some(answer) if answer.unit == host.unit => Err(Original(address)),
            answer => Ok(answer.is_some()),
        }
    };
    let tell = |address: String| async move { drop(links.exchange(&address).await) };
    if let Some(left) = end.checked_sub(UNIX_EPOCH.elapsed().unwrap_or_default())
        && let Ok(Err(Original(address))) = timeout(left, keep_calling(addresses, &is_former, &tell)).await
    {
        tracing::error!(
            address,
            "this site was recovered from a copy of a host that still runs: both sites serve until you stop one"
        );
    }
    pending().await
}

/// The address at which the host still runs from whose medium this site was recovered.
struct Original(String);

/// Calls each address at its own pace. A rehearsal must not stop the real site, so all addresses
/// are asked for the original first: patiently at the start, and briefly before each dismissal.
async fn keep_calling<A, T>(
    addresses: &[String],
    is_former: &impl Fn(String) -> A,
    tell: &impl Fn(String) -> T,
) -> Result<Vec<!>, Original>
where
    A: Future<Output = Result<bool, Original>>,
    T: Future<Output = ()>,
{
    let ask_all = || try_join_all(addresses.iter().cloned().map(is_former));
    ask_all().await?;
    let call = |address: String| async move {
        loop {
            if is_former(address.clone()).await? {
                if let Ok(Err(original)) = timeout(GRACE, ask_all()).await {
                    return Err(original);
                }
                tell(address.clone()).await;
            }
            sleep(PAUSE).await;
        }
    };
    try_join_all(addresses.iter().cloned().map(call)).await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::sync::Notify;

    use super::*;

    /// Whether a former host is told that returns after the first round. From then on, the other
    /// address is silent, or has the original.
    async fn is_told(has_original: bool) -> bool {
        let (calls, told) = (&Cell::new(0), &Notify::new());
        let is_former = |address: String| async move {
            match (calls.replace(calls.get() + 1), address.as_str()) {
                (0 | 1, _) => Ok(false),
                (_, "former") => Ok(true),
                _ if has_original => Err(Original(address)),
                _ => pending().await,
            }
        };
        let tell = |address: String| async move {
            assert!(address == "former" && !has_original);
            told.notify_one();
        };
        let addresses = ["former", "other"].map(str::to_owned);
        tokio::select! {
            _ = keep_calling(&addresses, &is_former, &tell) => false,
            () = told.notified() => true,
        }
    }

    #[tokio::test]
    async fn a_silent_address_holds_no_dismissal_back_but_the_original_does() {
        assert!(is_told(false).await);
        assert!(!is_told(true).await);
    }
}
