//! The rules for an identity's entry in the catalog.

use std::time::UNIX_EPOCH;

use outlive_identity::{Issued, Name, Serial};
use outlive_layout::catalog::IdentityEntry;
use outlive_proto::ControlError;

use crate::catalog::now_ms;
use crate::error::invalid;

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
    let since = issued.expires.duration_since(UNIX_EPOCH).unwrap_or_default();
    let expires_ms = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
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
    if !entry.serials.is_empty() {
        count(&mut entry, &issued.serial);
    }
    entry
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

/// Makes one more certificate valid. It replaces the oldest one if there are too many.
fn count(entry: &mut IdentityEntry, serial: &Serial) {
    if entry.serials.len() >= outlive_layout::catalog::MAX_SERIALS {
        entry.serials.remove(0);
    }
    entry.serials.push(serial.0.clone());
}
