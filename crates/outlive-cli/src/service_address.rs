//! The option `--address` of `outlive run` and `outlive kv`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use outlive::membership::MOST_SERVICE_ADDRESSES;
use outlive_kv::Server;
use outlive_run::address::{Address, Holder, OUTLASTS_LEASE};

use crate::exit::Exit;
use crate::failure::Failure;

/// A primary of `kv` renews its addresses with this lease while its units answer.
const LEASE: Duration = Duration::from_secs(1);
/// It notices within this time that they do not.
const NOTICES_WITHIN: Duration = Duration::from_millis(1200);

#[derive(Debug, Args)]
pub(crate) struct AddressArguments {
    /// An unused IP address of the hosts' network, such as 10.0.0.100/24, which moves with the
    /// service; may be repeated
    #[arg(long, value_name = "IP/PREFIX", conflicts_with = "kubernetes_service")]
    address: Vec<Address>,
}

impl AddressArguments {
    /// Each address once.
    pub(crate) fn addresses(&self) -> Result<Vec<Address>, Failure> {
        let mut addresses = self.address.clone();
        addresses.sort_unstable();
        addresses.dedup_by_key(|it| it.ip());
        match addresses.len() > MOST_SERVICE_ADDRESSES {
            true => Err(Failure::usage(format!(
                "a service has at most {MOST_SERVICE_ADDRESSES} addresses"
            ))),
            false => Ok(addresses),
        }
    }
}

/// Gives a member of `kv` the addresses whenever it is the primary, until the result is dropped.
pub(crate) fn follow_role(
    server: &Server,
    addresses: &[Address],
    suspect_after: Duration,
) -> Result<impl Future<Output = ()> + use<>, Failure> {
    let (member, shown) = (server.member().clone(), server.member().clone());
    let holder = Holder::start(addresses, move |report| {
        shown.report_addresses(&report.held, report.warning.clone())
    });
    let holder = holder.map_err(|error| Failure::from_error(Exit::Failure, &error))?;
    let (why_not_primary, runtime) = (
        Arc::new(server.why_not_primary()),
        tokio::runtime::Handle::current(),
    );
    Ok(async move {
        let (mut changes, mut held_in) = (member.changes(), None);
        loop {
            let takeover = changes.borrow_and_update().last_takeover.clone();
            let generation = member.owned().map(|(_, generation)| generation);
            if std::mem::replace(&mut held_in, generation) != generation {
                holder.release();
                if let Some(generation) = generation {
                    // A predecessor that has fallen silent may be cut off, and cannot be asked.
                    let silence =
                        takeover.filter(|it| it.generation == generation && it.detect >= suspect_after / 2);
                    let wait =
                        silence.map(|it| (NOTICES_WITHIN + LEASE + OUTLASTS_LEASE).saturating_sub(it.total));
                    let (why_not_primary, runtime) = (Arc::clone(&why_not_primary), runtime.clone());
                    holder.hold(Instant::now() + wait.unwrap_or_default(), move || {
                        let _context = runtime.enter();
                        why_not_primary().map_or(LEASE, |_| Duration::ZERO)
                    });
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    })
}
