//! Zones and distances, as clients, units and managers all understand them.

use std::time::Duration;

/// Longest name of a zone. The value of a Kubernetes label has the same limit.
const ZONE_BYTES: usize = 63;
/// Round trips within one zone differ by about this much, and those between zones by more.
const JITTER: Duration = Duration::from_micros(300);

/// Whether one round trip is shorter than another by more than their usual variation.
#[must_use]
pub fn is_nearer(one: Duration, other: Duration) -> bool {
    one.saturating_add(one / 2).saturating_add(JITTER) < other
}

/// Checks the name of a zone. The empty name stands for no zone.
///
/// # Errors
/// The rule that the name breaks.
pub fn parse_zone(name: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    match name.len() <= ZONE_BYTES && name.bytes().all(is_plain) {
        true => Ok(name.to_owned()),
        false => Err(format!(
            "a zone's name has at most {ZONE_BYTES} letters, digits, `-`, `_` and `.`"
        )),
    }
}
