//! Who is refused by this manager, or does not share its authorities.
//!
//! Data connections outlast certificates. Such a process therefore seems well until it has to
//! connect again, which is when a host is lost.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use outlive_identity::{Caller, Folder, Rejected};
use outlive_proto::v1::{CertificateHolder, LiveConnection, TrustFault};

use crate::locks::lock;

/// Longest reason that a client or unit can put into a status.
const OBSTACLE_CHARS: usize = 300;
/// Most faults in each table.
const FAULTS: usize = 100;
/// A fault that lasts is found again several times within this time.
const LASTS: Duration = Duration::from_secs(15);
/// A client that is refused for this long is no command that has said why, and ended.
const PERSISTS: Duration = Duration::from_secs(2);

/// Kept in memory only: a new manager finds all of them again.
#[derive(Debug, Default)]
pub(crate) struct TrustFaults {
    lagging: Table,
    /// Apart, because anybody can fill it.
    refused: Table,
}

type Who = (CertificateHolder, String, Option<IpAddr>);

#[derive(Debug, Default)]
struct Table(Mutex<BTreeMap<Who, Found>>);

#[derive(Clone, Debug)]
struct Found {
    why: String,
    first: Instant,
    last: Instant,
}

impl TrustFaults {
    /// Records why a unit or standby does not share this manager's authorities, or that it does.
    pub(crate) fn set_server(&self, holder: CertificateHolder, address: &str, why: Option<&str>) {
        self.lagging.set((holder, address.to_owned(), None), why);
    }

    /// Records whether this manager's next start would accept its files.
    pub(crate) fn check_own(&self, trust: &Folder, needs_key: bool) {
        let why = match trust.reopen().and_then(|trust| trust.authority()) {
            Ok(None) if needs_key => Some("it lacks the authority's key".to_owned()),
            read => read.err().map(|error| error.to_string()),
        };
        self.set_server(CertificateHolder::Manager, "trust folder", why.as_deref());
    }

    /// Records why a client cannot follow a rotation.
    pub(crate) fn lags(&self, caller: &Caller, why: &str) {
        self.lagging
            .set(client(caller.name.as_str(), caller.source), Some(why));
    }

    /// Records a failed handshake whose cause was a certificate.
    pub(crate) fn rejected(&self, rejected: &Rejected) {
        let name = rejected.claimed.as_ref().map_or("", |name| name.as_str());
        self.refused(name, Some(rejected.source), &rejected.reason);
    }

    /// Call this when the manager trusts further authorities. A refusal that lasts is found again.
    pub(crate) fn forget_refusals(&self) {
        self.refused.recent().clear();
    }

    pub(super) fn refused(&self, name: &str, source: Option<SocketAddr>, why: &str) {
        self.refused.set(client(name, source), Some(why));
    }

    /// The faults that last. A refused client's name is only a claim, so it counts only if a unit
    /// has admitted it from the same address, or if the catalog lists it.
    pub(super) fn lasting(
        &self,
        is_admitted: impl Fn(&Who) -> bool,
        is_listed: impl Fn(&str) -> bool,
    ) -> Vec<TrustFault> {
        let lagging = self.lagging.recent().clone();
        let mut refused = self.refused.recent().clone();
        refused.retain(|_, found| found.last - found.first >= PERSISTS);
        let refused = refused.into_iter().filter_map(|(who, found)| {
            let is_idle = !is_admitted(&who);
            (!is_idle || is_listed(&who.1)).then(|| TrustFault {
                is_refused: true,
                is_idle,
                ..shown((who, found))
            })
        });
        lagging.into_iter().map(shown).chain(refused).collect()
    }
}

impl Table {
    fn set(&self, who: Who, why: Option<&str>) {
        let (mut table, last) = (self.recent(), Instant::now());
        let first = table.remove(&who).map_or(last, |found| found.first);
        if let Some(why) = why.map(plain).filter(|_| table.len() < FAULTS) {
            table.insert(who, Found { why, first, last });
        }
    }

    fn recent(&self) -> MutexGuard<'_, BTreeMap<Who, Found>> {
        let mut table = lock(&self.0);
        table.retain(|_, found| found.last.elapsed() < LASTS);
        table
    }
}

fn client(name: &str, source: Option<SocketAddr>) -> Who {
    (
        CertificateHolder::Client,
        name.to_owned(),
        source.map(|it| it.ip().to_canonical()),
    )
}

/// A client that distrusts the manager shows no name.
pub(super) fn is_of(connection: &LiveConnection, (_, name, host): &Who) -> bool {
    let peer = connection
        .peer
        .parse()
        .ok()
        .map(|it: SocketAddr| it.ip().to_canonical());
    peer == *host && (name.is_empty() || connection.identity == *name)
}

fn shown(((holder, name, host), found): (Who, Found)) -> TrustFault {
    TrustFault {
        holder: holder.into(),
        name,
        host: host.map(|it| it.to_string()).unwrap_or_default(),
        why: found.why,
        ..TrustFault::default()
    }
}

/// Somebody else's text, as a status can show it.
pub(super) fn plain(text: &str) -> String {
    let plain = |it: char| if it.is_ascii_graphic() { it } else { ' ' };
    text.chars().take(OBSTACLE_CHARS).map(plain).collect()
}
