//! The rules for an identity's entry in the catalog.

use std::time::{SystemTime, UNIX_EPOCH};

use outlive_identity::{Issued, Name, Serial, Validity};
use outlive_layout::catalog::{CertificateSpan, IdentityEntry, MAX_SERIALS};
use outlive_proto::ControlError;

use crate::catalog::now_ms;
use crate::error::invalid;
use crate::site::certificates::{between, ms_between};
use crate::site::spans::{span, spans_of};

/// The entry that makes `name` an administrator at start, with `serial` as a valid certificate: a
/// new entry for an unknown name, or an administrator's entry with one more certificate. `None` if
/// nothing has to change. An identity that was revoked or lost the role stays so: only an
/// administrator can change that.
pub(crate) fn initial_administrator(
    known: Option<&IdentityEntry>,
    name: &Name,
    serial: Option<&Serial>,
    now_ms: u64,
) -> Option<IdentityEntry> {
    let Some(known) = known else {
        return Some(IdentityEntry {
            administrator: true,
            serials: serial.map(|serial| serial.0.clone()).into_iter().collect(),
            issued_ms: now_ms,
            ..unknown(name)
        });
    };
    let is_active = known.administrator && !known.revoked;
    let serial = serial.filter(|serial| is_active && !known.counts(&serial.0))?;
    let mut entry = known.clone();
    count(&mut entry, serial);
    Some(entry)
}

/// Checks that a certificate may be issued to `name`, whose entry is `known`.
pub(crate) fn check_issue(
    known: Option<&IdentityEntry>,
    name: &Name,
    renew: bool,
) -> Result<(), ControlError> {
    match known {
        Some(known) if known.revoked && renew => Err(invalid(format!(
            "{name} was revoked: issue it a new certificate without --renew"
        ))),
        Some(known) if !known.revoked && !renew => Err(invalid(format!(
            "{name} exists: for one more certificate, beside those it has, say --renew"
        ))),
        None if renew => Err(invalid(format!("there is no identity {name} to renew"))),
        Some(_) | None => Ok(()),
    }
}

/// The entry of an identity after one more certificate was issued to it. If every certificate of a
/// trusted authority is valid for it, that stays so.
pub(crate) fn issued_to(
    known: Option<&IdentityEntry>,
    name: &Name,
    administrator: bool,
    issued: &Issued,
) -> IdentityEntry {
    let expires_ms = ms_between(UNIX_EPOCH, issued.expires);
    let Some(active) = known.filter(|known| !known.revoked) else {
        // Certificates from before the revocation stay invalid.
        return IdentityEntry {
            administrator,
            serials: vec![issued.serial.0.clone()],
            expires_ms,
            ..unknown(name)
        };
    };
    let mut entry = IdentityEntry {
        administrator: administrator || active.administrator,
        expires_ms: expires_ms.max(active.expires_ms),
        ..active.clone()
    };
    // The new one is taken to replace those whose end is announced, or has come.
    let is_lasting = |span: &CertificateSpan| {
        between(span.from_ms, span.until_ms).is_some_and(|it| !it.is_ending(SystemTime::now()))
    };
    let (lasting, replaced): (Vec<_>, Vec<_>) = spans_of(active).into_iter().partition(is_lasting);
    entry.spans = lasting;
    entry
        .serials
        .sort_by_key(|serial| replaced.iter().all(|span| span.serial != *serial));
    if !entry.serials.is_empty() {
        count(&mut entry, &issued.serial);
    }
    let validity = Validity::of_pem(&issued.certificate_pem);
    entry.spans.extend(validity.map(|it| span(&issued.serial.0, it)));
    entry.spans.drain(..entry.spans.len().saturating_sub(MAX_SERIALS));
    entry
}

/// The entry after a certificate was renewed. Copies of one context renew one after the other, and
/// only the first changes it.
pub(crate) fn renewed(known: &IdentityEntry, serial: &Serial, validity: Validity) -> IdentityEntry {
    let is_outdated = |until_ms| {
        let worth_ms = ms_between(UNIX_EPOCH, validity.until - validity.lifetime() / 8);
        (1..worth_ms).contains(&until_ms)
    };
    let (mut entry, new) = (known.clone(), span(&serial.0, validity));
    if is_outdated(entry.expires_ms) {
        entry.expires_ms = new.until_ms;
    }
    let own = entry.spans.iter_mut().find(|span| span.serial == serial.0);
    if let Some(own) = own.filter(|own| is_outdated(own.until_ms)) {
        *own = new;
        entry.serials.sort_by_key(|known| *known == serial.0);
    }
    entry
}

/// The entry of an identity that a lost site had as `stored`, and this site has as `known`. No
/// certificate of the lost site gains a right by it. `caller` is the certificate with which this
/// very identity restores the site, and keeps its role.
pub(crate) fn restored(
    known: Option<&IdentityEntry>,
    mut stored: IdentityEntry,
    caller: Option<&Serial>,
) -> IdentityEntry {
    match (known, caller) {
        // This site has already decided which certificates count.
        (Some(known), _) if known.revoked || !known.serials.is_empty() => known.clone(),
        (Some(known), Some(serial)) if stored.revoked || !stored.administrator => IdentityEntry {
            serials: vec![serial.0.clone()],
            ..known.clone()
        },
        (Some(known), Some(serial)) => {
            if !stored.counts(&serial.0) {
                count(&mut stored, serial);
            }
            IdentityEntry {
                serials: stored.serials,
                ..known.clone()
            }
        }
        (known, _) => IdentityEntry {
            administrator: stored.administrator && known.is_none_or(|it| it.administrator),
            ..stored
        },
    }
}

/// The entry for a name that the catalog does not know.
pub(crate) fn unknown(name: &Name) -> IdentityEntry {
    IdentityEntry {
        name: name.to_string(),
        issued_ms: now_ms(),
        ..IdentityEntry::default()
    }
}

/// Whether an identity can act as administrator. It cannot if its certificates are known to have
/// expired.
pub(crate) fn is_active_administrator(entry: &IdentityEntry, now_ms: u64) -> bool {
    entry.administrator && !entry.revoked && (entry.expires_ms == 0 || entry.expires_ms > now_ms)
}

/// Makes one more certificate valid. If there are too many, it replaces the first one.
fn count(entry: &mut IdentityEntry, serial: &Serial) {
    if entry.serials.len() >= MAX_SERIALS {
        let replaced = entry.serials.remove(0);
        entry.spans.retain(|span| span.serial != replaced);
    }
    entry.serials.push(serial.0.clone());
}

#[test]
fn a_fifth_certificate_replaces_an_expired_one_before_an_older_one() {
    let name: Name = "a".parse().unwrap();
    let mut entry = unknown(&name);
    entry.serials.extend((1..=4).map(|serial| vec![serial]));
    entry.spans.push(CertificateSpan {
        serial: vec![3],
        from_ms: 1,
        until_ms: 2,
    });
    let issued = Issued {
        certificate_pem: String::new(),
        serial: Serial(vec![5]),
        expires: SystemTime::now(),
    };
    assert_eq!(
        issued_to(Some(&entry), &name, false, &issued).serials,
        [[1], [2], [4], [5]]
    );
}

#[test]
fn a_restore_lifts_no_revocation_and_keeps_its_caller() {
    let entry = |revoked: bool, serials: &[u8]| IdentityEntry {
        administrator: !revoked,
        revoked,
        serials: serials.iter().map(|serial| vec![*serial]).collect(),
        ..IdentityEntry::default()
    };
    let (any, revoked, own) = (entry(false, &[]), entry(true, &[]), Serial(vec![9]));
    for (known, stored, caller, expected) in [
        (None, &revoked, None, &revoked),
        (Some(&any), &revoked, None, &revoked),
        (Some(&revoked), &any, None, &revoked),
        (
            Some(&entry(false, &[2])),
            &entry(false, &[1]),
            None,
            &entry(false, &[2]),
        ),
        (Some(&any), &any, Some(&own), &any),
        (Some(&any), &revoked, Some(&own), &entry(false, &[9])),
        (
            Some(&any),
            &entry(false, &[1]),
            Some(&own),
            &entry(false, &[1, 9]),
        ),
    ] {
        assert_eq!(restored(known, stored.clone(), caller), *expected);
        assert_eq!(restored(Some(expected), stored.clone(), caller), *expected);
    }
}
