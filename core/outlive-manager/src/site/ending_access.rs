//! Finds out whether the certificate with which a member reports will end without a renewal.
//!
//! The certificate counts, not its identity: issuing another one does not help a member until its
//! context file is replaced. The member then connects again with the new one.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant, SystemTime};

use outlive_identity::{Caller, NOTICE, fixed_end};
use outlive_proto::v1::{CertificateEnd, CertificateHolder};

use super::certificates::{InUse, REPORTS, between};
use super::spans::spans_of;
use super::units::Units;
use crate::locks::lock;

/// A member tries a login every minute, and repeats its report then. An older report is about a
/// file that has been replaced since.
const REPORT_LASTS: Duration = Duration::from_secs(3 * 60);

/// Identity, serial number and host. Copies of a context file on other hosts renew separately.
type Key = (String, Vec<u8>, Option<IpAddr>);

/// The certificates that clients have recently failed to renew.
#[derive(Debug, Default)]
pub(super) struct Unrenewed(BTreeMap<Key, (InUse, Instant)>);

impl Units {
    /// See `MemberStatus.ending_access`.
    pub(crate) fn ending_access(&self, member: &Caller) -> Option<CertificateEnd> {
        let reported = lock(&self.certificates.unrenewed).find(member, Instant::now());
        let certificate = reported.or_else(|| self.fixed_certificate(member))?;
        let now = SystemTime::now();
        is_urgent(&certificate, now)
            .then(|| certificate.end(CertificateHolder::Client, member.name.as_str(), now))
    }

    /// The catalog shows a fixed end to a new manager before the member has repeated its report.
    fn fixed_certificate(&self, member: &Caller) -> Option<InUse> {
        if !fixed_end::is_in_serial(&member.serial.0) {
            return None;
        }
        let spans = spans_of(&self.identity(member.name.as_str())?);
        let span = spans.iter().find(|it| it.serial == member.serial.0)?;
        Some(InUse::new(between(span.from_ms, span.until_ms)?, "").fixed_if(true))
    }
}

impl Unrenewed {
    pub(super) fn record(&mut self, caller: &Caller, certificate: InUse, now: Instant) {
        self.remove(caller);
        self.0.retain(|_, (_, at)| now < *at + REPORT_LASTS);
        if self.0.len() < REPORTS {
            self.0.insert(key(caller), (certificate, now));
        }
    }

    pub(super) fn remove(&mut self, caller: &Caller) {
        self.0.remove(&key(caller));
    }

    fn find(&self, caller: &Caller, now: Instant) -> Option<InUse> {
        let (certificate, at) = self.0.get(&key(caller))?;
        (now < *at + REPORT_LASTS).then(|| certificate.clone())
    }
}

fn key(caller: &Caller) -> Key {
    let host = caller.source.map(|source| source.ip());
    (caller.name.to_string(), caller.serial.0.clone(), host)
}

/// Other tools commonly replace a certificate when a third of its life is left, which is when its
/// notice begins. So one without a fixed end gets half of that time before it is urgent.
fn is_urgent(certificate: &InUse, now: SystemTime) -> bool {
    let validity = certificate.validity;
    match certificate.has_fixed_end {
        true => validity.is_ending(now),
        false => validity.until <= now + NOTICE.min(validity.lifetime() / 3) / 2,
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use outlive_identity::{Serial, Validity};

    use super::*;

    fn day(number: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(number * 86_400)
    }

    fn for_ninety_days() -> InUse {
        InUse::new(
            Validity {
                from: day(0),
                until: day(90),
            },
            "it is read-only",
        )
    }

    #[test]
    fn another_tool_has_time_to_replace_a_certificate_without_a_fixed_end() {
        let urgency =
            |is_fixed| [59, 61, 74, 76].map(|it| is_urgent(&for_ninety_days().fixed_if(is_fixed), day(it)));
        assert_eq!(urgency(false), [false, false, false, true]);
        assert_eq!(urgency(true), [false, true, true, true]);
    }

    #[test]
    fn a_report_counts_for_one_certificate_on_one_host_while_it_is_repeated() {
        let caller = |serial, source: &str| Caller {
            name: "shop".parse().unwrap(),
            serial: Serial(vec![serial]),
            source: source.parse().ok(),
        };
        let (mut reports, now) = (Unrenewed::default(), Instant::now());
        reports.record(&caller(1, "127.0.0.1:1"), for_ninety_days(), now);
        let member = caller(1, "127.0.0.1:2");
        assert_eq!(reports.find(&member, now), Some(for_ninety_days()));
        assert_eq!(reports.find(&member, now + REPORT_LASTS), None);
        assert_eq!(reports.find(&caller(2, "127.0.0.1:2"), now), None);
        assert_eq!(reports.find(&caller(1, "127.0.0.2:2"), now), None);
    }
}
