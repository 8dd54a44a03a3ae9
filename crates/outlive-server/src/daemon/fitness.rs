//! Whether a manager could serve clients. A standby checks that all the time, so that a fault does
//! not show only when it is needed.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use outlive_identity::{ClientTls, ConnectError, ListenOptions, ServerTls, Validity, connector, listen};
use tokio::net::TcpListener;

use crate::locks::lock;

/// A standby counts as unreachable after this time without a probe. It is longer than the units
/// take to notice that the active manager's host is silent.
const UNPROBED: Duration = Duration::from_secs(4);
/// Longest time for a handshake with this process itself.
const HANDSHAKE: Duration = Duration::from_secs(1);

/// A clock that is behind refuses new certificates, and one that is ahead refuses short-lived ones.
const CLOCK_SKEW: Duration = Duration::from_secs(300);

/// Each ability's bit in a probe, and what a standby lacks if only the active manager has it. Up to
/// release 0.4.0, the bit 2 said that owners may grow their regions.
const LACKS: [(u8, &str); 3] = [
    (
        1,
        "its trust folder lacks authority.key.pem, which the active manager has",
    ),
    (8, "it runs without --owners-grow=SIZE, unlike the active manager"),
    (4, "it runs without --etcd, unlike the active manager"),
];

/// A manager's abilities, as a probe carries them.
pub(super) fn abilities(signs: bool, limits_owners: bool, uses_etcd: bool) -> u8 {
    let all = [signs, limits_owners, uses_etcd].into_iter().zip(LACKS);
    all.filter_map(|(has, (bit, _))| has.then_some(bit)).sum()
}

/// The latest findings about this manager. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Fitness(Arc<Mutex<Findings>>);

#[derive(Default)]
struct Findings {
    /// What is wrong with its files.
    flaw: Option<String>,
    abilities: u8,
    /// That of its certificate that ends first.
    validity: Option<Validity>,
    /// See [`outlive_identity::authority_marks`]. Empty if it signs nothing.
    marks: String,
    /// When the active manager last probed it, and that manager's abilities.
    probe: Option<(Instant, u8)>,
    /// See [`outlive_identity::Folder::revocation_mark`].
    revocations: u64,
    /// The same of the active manager.
    needed_revocations: u64,
    /// How far its clock is from that manager's.
    clock_skew: Duration,
    /// While it is active: whether each standby that answers can connect to it.
    callbacks: HashMap<String, bool>,
}

impl Fitness {
    /// Records a check of this manager's files. Logs a new flaw.
    pub(super) fn checked(&self, flaw: Option<String>, abilities: u8) {
        let before = {
            let mut findings = self.lock();
            findings.abilities = abilities;
            std::mem::replace(&mut findings.flaw, flaw.clone())
        };
        if flaw.is_some() && flaw != before {
            tracing::error!(reason = flaw, "this manager cannot serve clients");
        }
    }

    /// Records the validity of its certificate that ends first.
    pub(super) fn set_validity(&self, validity: Option<Validity>) {
        self.lock().validity = validity;
    }

    pub(super) fn validity(&self) -> Option<Validity> {
        self.lock().validity
    }

    pub(super) fn set_marks(&self, marks: String) {
        self.lock().marks = marks;
    }

    pub(super) fn marks(&self) -> String {
        self.lock().marks.clone()
    }

    /// Records a probe of the active manager.
    pub(super) fn probed(&self, abilities: u8) {
        self.lock().probe = Some((Instant::now(), abilities));
    }

    pub(super) fn set_revocations(&self, mark: u64) {
        self.lock().revocations = mark;
    }

    pub(super) fn revocations(&self) -> u64 {
        self.lock().revocations
    }

    pub(super) fn set_needed_revocations(&self, mark: u64) {
        self.lock().needed_revocations = mark;
    }

    pub(super) fn set_clock_skew(&self, skew: Duration) {
        self.lock().clock_skew = skew;
    }

    /// Records whether a standby could connect to this manager, if that is known.
    pub(super) fn called_back(&self, standby: &str, has_connected: Option<bool>) {
        let callbacks = &mut self.lock().callbacks;
        callbacks.remove(standby);
        callbacks.extend(has_connected.map(|it| (standby.to_owned(), it)));
    }

    /// Why the active manager cannot serve clients.
    pub(super) fn obstacle_while_active(&self) -> Option<String> {
        let findings = self.lock();
        let is_closed = findings.callbacks.values().max() == Some(&false);
        let closed = is_closed.then(|| {
            "no standby can connect to its control port: check firewalls and name resolution".to_owned()
        });
        findings.flaw.clone().or(closed)
    }

    /// What the latest check has found.
    pub(super) fn flaw(&self) -> Option<String> {
        self.lock().flaw.clone()
    }

    /// Why a listed standby could not replace the active manager. No probe is due during the
    /// `vacancy`, in which the units have had no manager.
    pub(super) fn obstacle(&self, vacancy: Duration) -> Option<String> {
        let findings = self.lock();
        let probe = findings
            .probe
            .filter(|(at, _)| at.elapsed().saturating_sub(vacancy) < UNPROBED);
        let lack = match probe {
            None => Some(
                "the active manager does not reach it: if that stays, check firewalls, its --site or --control, and any --manager list",
            ),
            Some(_) if findings.clock_skew > CLOCK_SKEW => Some(
                "its clock and the active manager's differ by over 5 minutes, so one of them may refuse valid certificates",
            ),
            Some(_) if ![0, findings.revocations].contains(&findings.needed_revocations) => Some(
                "its revoked.pem is missing or differs from the active manager's, so it might admit revoked certificates",
            ),
            Some((_, needed)) => {
                let lacking = needed & !findings.abilities;
                LACKS
                    .into_iter()
                    .find_map(|(bit, lack)| (lacking & bit != 0).then_some(lack))
            }
        };
        findings.flaw.clone().or_else(|| lack.map(str::to_owned))
    }

    fn lock(&self) -> MutexGuard<'_, Findings> {
        lock(&self.0)
    }
}

/// Makes a handshake between `client` and `server` over loopback, so that both certificates are
/// verified as in use: authority, validity, host name and revocation. Returns why one is refused.
pub(super) async fn refusal(server: ServerTls, client: ClientTls) -> Option<ConnectError> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.ok()?;
    let address = listener.local_addr().ok()?.to_string();
    let mut incoming = listen(listener, server, ListenOptions::default(), |_| {}).ok()?;
    let connector = connector(client, address, HANDSHAKE);
    tokio::select! {
        connected = connector.connect() => connected.err().filter(ConnectError::is_final),
        _accepted = incoming.next() => None,
    }
}

/// A [`refusal`] in words, without the address that only the check has used.
pub(super) fn explain(refusal: ConnectError) -> String {
    match refusal {
        ConnectError::Untrusted { problem, .. } => {
            format!("clients would not trust its server.pem: {problem}")
        }
        ConnectError::Refused { said, .. } => format!("its manager.pem would be refused: {said}"),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_needs_a_recent_probe_and_the_abilities_of_the_active_manager() {
        let fitness = Fitness::default();
        let said = |vacancy| fitness.obstacle(vacancy).unwrap_or_default();
        fitness.checked(None, abilities(false, true, false));
        assert!(said(Duration::MAX).contains("does not reach it"));
        for (active, expected) in [
            (abilities(false, false, false), ""),
            (abilities(true, true, false), LACKS[0].1),
            (abilities(false, true, true), LACKS[2].1),
            (2, ""),
        ] {
            fitness.probed(active);
            assert_eq!(said(Duration::MAX), expected);
        }
        fitness.lock().probe = Instant::now().checked_sub(UNPROBED).map(|at| (at, 0));
        assert!(said(Duration::ZERO).contains("does not reach it"));
        assert_eq!(said(Duration::MAX), "");
    }
}
