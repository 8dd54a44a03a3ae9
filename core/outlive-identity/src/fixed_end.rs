//! Client certificates whose end was chosen, and which are never extended.
//!
//! The serial number carries the mark. It is signed, it survives a change of the authority, and
//! the catalog lists it already.

use std::time::Duration;

use crate::DEFAULT_VALIDITY;
use crate::outline::Outline;

/// Begins the serial number, before its 16 random bytes.
pub(crate) const MARK: &[u8] = b"ends";
const SERIAL_BYTES: usize = 20;

/// Why such a certificate is not renewed, for messages.
pub const REASON: &str = "it was issued for a fixed time";

/// Whether the certificate with this serial number has a fixed end.
#[must_use]
pub fn is_in_serial(serial: &[u8]) -> bool {
    serial.len() == SERIAL_BYTES && serial.starts_with(MARK)
}

/// Whether an identity with these serial numbers ends. Without any, all its certificates count.
#[must_use]
pub fn is_in_all(serials: &[Vec<u8>]) -> bool {
    !serials.is_empty() && serials.iter().all(|serial| is_in_serial(serial))
}

/// Whether the first certificate of `pem` has a fixed end.
#[must_use]
pub fn is_in_certificate(pem: &str) -> bool {
    Outline::first(pem).is_ok_and(|it| is_in_serial(&it.serial))
}

/// The fixed lifetime that a request for so many seconds asks for. Exactly a year asks for none,
/// because the command of version 0.1 sends that by default.
#[must_use]
pub fn from_request(seconds: u64) -> Option<Duration> {
    Some(Duration::from_secs(seconds)).filter(|it| !it.is_zero() && *it != DEFAULT_VALIDITY)
}

/// The seconds with which a request asks for this fixed lifetime. A year loses one.
#[must_use]
pub fn to_request(lifetime: Duration) -> u64 {
    let seconds = lifetime.as_secs().max(1);
    seconds - u64::from(seconds == DEFAULT_VALIDITY.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_chosen_lifetime_is_fixed_and_no_default_is() {
        for chosen in [Duration::ZERO, DEFAULT_VALIDITY, Duration::MAX] {
            assert!(from_request(to_request(chosen)).is_some(), "{chosen:?}");
        }
        assert_eq!([0, DEFAULT_VALIDITY.as_secs()].map(from_request), [None; 2]);
    }
}
