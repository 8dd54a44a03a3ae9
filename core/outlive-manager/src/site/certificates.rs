//! What the manager knows about certificates: who signs them, and when those in use end.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use outlive_identity::{
    Authority, Caller, Folder, IdentityError, Party, Predecessors, ServerTls, Validity, authority_marks,
    fixed_end, follow_authorities, marks_differ,
};
use outlive_layout::UnitId;
use outlive_layout::catalog::{IdentityEntry, UnitEntry};
use outlive_proto::v1::{CertificateEnd, CertificateHolder, PairStatus, StandbyManagers};

use crate::locks::lock;
use crate::site::ending_access::Unrenewed;
use crate::site::trust_faults::{TrustFaults, plain};

/// Most clients in a status; those that end first.
const CLIENTS_SHOWN: usize = 100;
/// Clients accept six intermediate certificates, and each restore adds two. So those of an earlier
/// predecessor must move on before the next restore.
const RECENT_PREDECESSORS: usize = 2;
/// Most clients whose reports are kept. Further ones still warn in their own logs.
pub(super) const REPORTS: usize = 1_000;
/// A client that cannot renew reports that every hour. After this time it counts as gone.
const REPORT_LASTS: Duration = Duration::from_secs(3 * 3600);
/// A standby that has been silent for this long counts as gone.
const STANDBY_LASTS: Duration = Duration::from_secs(10);
/// An older report of a standby may have been followed by one to another unit.
const STANDBY_CURRENT: Duration = Duration::from_secs(1);

/// The authority that signs, and all that are trusted.
#[derive(Debug)]
pub(crate) struct Signer {
    pub(crate) authority: Arc<Authority>,
    pub(crate) trusted_pem: String,
    /// What a new client is to trust: during a rotation, both authorities. Those that the operator
    /// added vouch only for clients.
    pub(crate) for_clients_pem: String,
    /// See [`outlive_proto::AUTHORITIES_HEADER`].
    pub(crate) marks: String,
}

impl Signer {
    pub(crate) fn new(authority: Arc<Authority>, trusted_pem: String) -> Result<Self, IdentityError> {
        Ok(Self {
            marks: authority_marks(authority.certificate_pem(), &trusted_pem)?,
            for_clients_pem: follow_authorities(authority.certificate_pem(), &trusted_pem)?,
            authority,
            trusted_pem,
        })
    }
}

/// A certificate in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InUse {
    pub(crate) validity: Validity,
    /// Why it is not renewed; empty if no reason is known.
    pub(crate) obstacle: String,
    pub(super) has_fixed_end: bool,
}

impl InUse {
    pub(crate) fn new(validity: Validity, obstacle: &str) -> Self {
        let obstacle = plain(obstacle);
        Self {
            validity,
            obstacle,
            has_fixed_end: false,
        }
    }

    /// A fixed end comes before any other obstacle.
    pub(super) fn fixed_if(self, has_fixed_end: bool) -> Self {
        match has_fixed_end {
            true => Self {
                has_fixed_end,
                ..Self::new(self.validity, fixed_end::REASON)
            },
            false => self,
        }
    }

    pub(super) fn end(&self, holder: CertificateHolder, name: &str, now: SystemTime) -> CertificateEnd {
        let until = self.validity.until;
        CertificateEnd {
            holder: holder.into(),
            name: name.to_owned(),
            expires_unix_ms: ms_between(UNIX_EPOCH, until),
            left_ms: ms_between(now, until),
            is_ending: self.validity.is_ending(now),
            obstacle: self.obstacle.clone(),
            has_fixed_end: self.has_fixed_end,
        }
    }
}

/// Kept in memory only: a new manager learns all of it again.
#[derive(Debug, Default)]
pub(crate) struct Certificates {
    known: Mutex<Known>,
    pub(crate) faults: TrustFaults,
    pub(super) unrenewed: Mutex<Unrenewed>,
    /// The control listener's settings.
    pub(crate) listener: OnceLock<ServerTls>,
}

#[derive(Debug, Default)]
struct Known {
    signer: Option<Arc<Signer>>,
    /// The files of this manager's trust folder.
    files: Vec<(String, InUse)>,
    for_etcd: BTreeMap<String, InUse>,
    units: BTreeMap<UnitId, InUse>,
    standbys: BTreeMap<String, (InUse, Instant)>,
    /// Clients that cannot renew. Hosts that share an identity report one by one.
    reports: BTreeMap<(String, Option<IpAddr>), (InUse, Instant)>,
    /// The latest renewal of identities in the catalog, which does not record lifetimes.
    renewals: BTreeMap<String, Validity>,
}

impl Certificates {
    /// `None` if this manager has no authority's key.
    pub(crate) fn signer(&self) -> Option<Arc<Signer>> {
        lock(&self.known).signer.clone()
    }

    pub(crate) fn predecessors(&self) -> Predecessors {
        self.listener
            .get()
            .map(ServerTls::predecessors)
            .unwrap_or_default()
    }

    /// The marks of the predecessors whose clients need not renew their certificates yet.
    pub(crate) fn recent_predecessors(&self) -> String {
        let marks = self.predecessors().marks();
        marks
            .rsplit(',')
            .take(RECENT_PREDECESSORS)
            .collect::<Vec<_>>()
            .join(",")
    }

    pub(crate) fn sign_with(&self, signer: Option<Signer>) {
        lock(&self.known).signer = signer.map(Arc::new);
    }

    /// Reads the manager's trust folder. After an error, the previous authority still signs.
    pub(crate) fn read(&self, trust: &Folder) -> Result<(), IdentityError> {
        let signer = trust.authority().and_then(|authority| {
            let signer = authority.map(|authority| Signer::new(Arc::new(authority), trust.roots_pem()?));
            signer.transpose()
        });
        let obstacle = match &signer {
            Ok(None) => "the trust folder lacks the authority's key".to_owned(),
            Ok(Some(_)) => String::new(),
            Err(error) => error.to_string(),
        };
        // The administrator's certificate is a client's, which reports it if it is in use.
        let files = trust.validities(&[Party::Server, Party::Manager]).into_iter();
        let files = files
            .map(|it| (it.file, InUse::new(it.validity, &obstacle)))
            .collect();
        lock(&self.known).files = files;
        self.sign_with(signer?);
        Ok(())
    }

    /// Records a certificate that sessions with etcd need. Without `validity`, what is known stays.
    #[cfg(feature = "etcd")]
    pub(crate) fn set_for_etcd(&self, name: &str, validity: Option<Validity>, obstacle: &str) {
        let found = validity.map(|it| (name.to_owned(), InUse::new(it, obstacle)));
        lock(&self.known).for_etcd.extend(found);
    }

    /// Records a unit's certificate. Returns whether that is news.
    pub(crate) fn set_unit(&self, unit: UnitId, certificate: InUse) -> bool {
        lock(&self.known).units.insert(unit, certificate.clone()) != Some(certificate)
    }

    /// Records what standby managers have told a unit.
    pub(crate) fn heard(&self, standbys: &StandbyManagers) {
        let mut known = lock(&self.known);
        known.standbys.retain(|_, (_, at)| at.elapsed() < STANDBY_LASTS);
        for standby in &standbys.heard {
            if let (Some(process), Some(signer)) = (&standby.process, &known.signer)
                && Duration::from_millis(standby.silent_ms) < STANDBY_CURRENT
                && !standby.authority_marks.is_empty()
            {
                let why = marks_differ(&standby.authority_marks, &signer.marks);
                self.faults
                    .set_server(CertificateHolder::Standby, &process.address, why);
            }
            let is_recent = Duration::from_millis(standby.silent_ms) < STANDBY_LASTS;
            if let Some(process) = &standby.process
                && let Some(validity) = between(standby.valid_from_unix_ms, standby.valid_until_unix_ms)
                && is_recent
            {
                let heard = (InUse::new(validity, ""), Instant::now());
                known.standbys.insert(process.address.clone(), heard);
            }
        }
    }

    /// Records that a client cannot renew its certificate.
    pub(crate) fn reported(&self, caller: &Caller, certificate: InUse) {
        let certificate = certificate.fixed_if(fixed_end::is_in_serial(&caller.serial.0));
        lock(&self.unrenewed).record(caller, certificate.clone(), Instant::now());
        let reports = &mut lock(&self.known).reports;
        reports.retain(|key, (_, at)| at.elapsed() < REPORT_LASTS && *key != client(caller));
        if reports.len() < REPORTS {
            reports.insert(client(caller), (certificate, Instant::now()));
        }
    }

    /// Records a client's renewal. `is_listed`: the catalog has its identity.
    pub(crate) fn renewed(&self, caller: &Caller, validity: Validity, is_listed: bool) {
        lock(&self.unrenewed).remove(caller);
        let mut known = lock(&self.known);
        known.reports.remove(&client(caller));
        if is_listed {
            known.renewals.insert(caller.name.to_string(), validity);
        }
    }

    /// Forgets what an identity has reported, because it was revoked or has a new certificate.
    pub(crate) fn forget(&self, identity: &str) {
        let mut known = lock(&self.known);
        known.reports.retain(|(name, _), _| name != identity);
        known.renewals.remove(identity);
    }

    /// The certificates of one identity that end soon.
    pub(super) fn ends_of(&self, name: &str, listed: &[IdentityEntry]) -> Vec<CertificateEnd> {
        lock(&self.known).clients(listed, Some(name), SystemTime::now())
    }

    /// The certificates of all servers, and those of clients that end soon.
    pub(super) fn ends(&self, units: &[UnitEntry], identities: &[IdentityEntry]) -> Vec<CertificateEnd> {
        let now = SystemTime::now();
        let known = lock(&self.known);
        let files = known.files.iter();
        let files = files.map(|(file, it)| it.end(CertificateHolder::Manager, file, now));
        let for_etcd = known.for_etcd.iter();
        let files = files.chain(for_etcd.map(|(name, it)| it.end(CertificateHolder::Manager, name, now)));
        let standbys = known
            .standbys
            .iter()
            .filter(|(_, (_, at))| at.elapsed() < STANDBY_LASTS);
        let standbys = standbys.map(|(address, (it, _))| it.end(CertificateHolder::Standby, address, now));
        let units = units.iter().filter_map(|unit| {
            Some(
                known
                    .units
                    .get(&unit.unit)?
                    .end(CertificateHolder::Unit, &unit.address, now),
            )
        });
        let clients = known.clients(identities, None, now);
        files.chain(standbys).chain(units).chain(clients).collect()
    }
}

impl Known {
    /// The clients that end soon, the first to end first. One that has expired is refused with that
    /// reason, and is no longer the site's problem.
    fn clients(
        &self,
        identities: &[IdentityEntry],
        only: Option<&str>,
        now: SystemTime,
    ) -> Vec<CertificateEnd> {
        let reports = self
            .reports
            .iter()
            .filter(|(_, (_, at))| at.elapsed() < REPORT_LASTS);
        let reports = reports.map(|((name, _), (certificate, _))| (name, certificate.clone()));
        let active = identities.iter().filter(|it| !it.revoked);
        // While one certificate renews, another one of the identity may lie idle.
        let several = active.clone().flat_map(|identity| {
            let spans = identity
                .spans
                .iter()
                .filter(|it| it.until_ms < identity.expires_ms);
            spans.filter_map(|span| {
                let serial = hex::encode(&span.serial);
                let why = format!(
                    "the context file with its serial number {serial} is idle: use it, if you need it"
                );
                Some((
                    &identity.name,
                    InUse::new(between(span.from_ms, span.until_ms)?, &why)
                        .fixed_if(fixed_end::is_in_serial(&span.serial)),
                ))
            })
        });
        let listed = active.filter_map(|identity| {
            let recorded = between(identity.issued_ms, identity.expires_ms)?;
            let renewed = self
                .renewals
                .get(&identity.name)
                .filter(|it| it.until >= recorded.until);
            let certificate = InUse::new(*renewed.unwrap_or(&recorded), "");
            Some((
                &identity.name,
                certificate.fixed_if(fixed_end::is_in_all(&identity.serials)),
            ))
        });
        let mut ends = BTreeMap::new();
        for (name, certificate) in reports.chain(listed).chain(several) {
            let is_shown = only.is_none_or(|only| only == name) && now < certificate.validity.until;
            if is_shown && certificate.validity.is_ending(now) {
                ends.entry(name)
                    .or_insert_with(|| certificate.end(CertificateHolder::Client, name, now));
            }
        }
        let mut ends: Vec<_> = ends.into_values().collect();
        ends.sort_by_key(|end| end.left_ms);
        ends.truncate(CLIENTS_SHOWN);
        ends
    }
}

/// The certificates that members of `pairs` show to their clients. A member itself warns of one
/// that has expired.
pub(crate) fn member_ends(pairs: &[PairStatus]) -> Vec<CertificateEnd> {
    let (now, mut ends) = (SystemTime::now(), BTreeMap::new());
    for pair in pairs {
        for member in &pair.members {
            let validity = between(member.valid_from_unix_ms, member.valid_until_unix_ms);
            if let Some(validity) = validity.filter(|it| now < it.until) {
                let name = format!("{} on {}", pair.name, member.address);
                let certificate =
                    InUse::new(validity, "it is read only at the start: restart with a new one");
                ends.insert(
                    name.clone(),
                    certificate.end(CertificateHolder::Member, &name, now),
                );
            }
        }
    }
    ends.into_values().collect()
}

fn client(caller: &Caller) -> (String, Option<IpAddr>) {
    (caller.name.to_string(), caller.source.map(|source| source.ip()))
}

/// `None` if the end is not known.
pub(crate) fn between(from_unix_ms: u64, until_unix_ms: u64) -> Option<Validity> {
    let at = |ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms));
    Some(Validity {
        from: at(from_unix_ms)?,
        until: at(until_unix_ms).filter(|_| until_unix_ms > 0)?,
    })
}

/// 0 if `later` is earlier.
pub(crate) fn ms_between(earlier: SystemTime, later: SystemTime) -> u64 {
    u64::try_from(later.duration_since(earlier).unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}
