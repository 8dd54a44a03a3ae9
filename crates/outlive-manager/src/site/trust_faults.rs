//! Who is refused by this manager, or does not share its authorities.
//!
//! Data connections outlast certificates. Such a process therefore seems well until it has to
//! connect again, which is when a host is lost.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use outlive_identity::{Caller, Folder, Rejected};
use outlive_proto::v1::{CertificateHolder, LiveConnection, ReportMemberRequest, Role, TrustFault};

use crate::access::call::Call;
use crate::site::certificates::plain;
use crate::site::units::Units;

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
        self.refused
            .set(client(name, Some(rejected.source)), Some(&rejected.reason));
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
        // Every change leaves the table valid, so a poisoned lock is harmless.
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        table.retain(|_, found| found.last.elapsed() < LASTS);
        table
    }
}

impl Units {
    /// Records a primary that calls under a name without the right, as after a new login. No report
    /// of its pair may arrive then. The fault counts only if the owner is connected from there.
    pub(crate) fn note_renamed_primary(&self, caller: &Caller, report: &ReportMemberRequest) {
        if report
            .member
            .as_ref()
            .is_some_and(|it| it.role() == Role::Primary)
            && let Some(region) = self.named(&report.pair)
            && region.owner_identity() != caller.name.as_str()
            && region.owner_is_alive()
            && self.authorise(caller, &report.want()).is_err()
        {
            let why = format!(
                "its context is for {} now, who may not own region {} without a `region grant`",
                caller.name, region.name
            );
            self.certificates
                .faults
                .refused
                .set(client(region.owner_identity(), caller.source), Some(&why));
        }
    }

    /// The faults for an administrator's status.
    pub(crate) fn trust_faults(&self) -> Vec<TrustFault> {
        let faults = &self.certificates.faults;
        let lagging = faults.lagging.recent().clone();
        let mut refused = faults.refused.recent().clone();
        refused.retain(|_, found| found.last - found.first >= PERSISTS);
        let refused = refused.into_iter().filter_map(|(who, found)| {
            // The name is only a claim. It counts if a unit has admitted it from the same address.
            let is_idle = !self.all().iter().any(|unit| unit.live.has(|it| is_of(it, &who)));
            let is_known = !is_idle || self.identity(&who.1).is_some_and(|it| !it.revoked);
            is_known.then(|| TrustFault {
                is_refused: true,
                is_idle,
                ..shown((who, found))
            })
        });
        lagging.into_iter().map(shown).chain(refused).collect()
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
fn is_of(connection: &LiveConnection, (_, name, host): &Who) -> bool {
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
