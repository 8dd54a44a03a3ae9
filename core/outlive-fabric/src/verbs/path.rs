//! The settings of a connection between two adapters.

use std::ffi::c_int;
use std::io;
use std::time::Duration;

/// An adapter repeats a packet after 4.096 µs times two to this power, which is 67 ms. That is less
/// than the silence after which a client gives a unit up. The kernel's default for RoCE is 0.5 s
/// or more. A lower value would end connections in short outages, since there are only 7 retries.
pub(super) const ACK_TIMEOUT: u8 = 14;
/// Reads that may be in flight on one connection, in either role.
const READ_DEPTH: u8 = 16;
/// The variable that selects an initiator's traffic class.
const TRAFFIC_CLASS: &str = "OUTLIVE_RDMA_TRAFFIC_CLASS";

/// The settings of a connection, as its adapter reports them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PathSettings {
    /// How long the adapter waits before it repeats a packet.
    pub ack_timeout: Duration,
    /// How many reads may be in flight.
    pub read_depth: u8,
    /// The type-of-service byte of its packets.
    pub traffic_class: u8,
}

/// The depth to ask for. librdmacm refuses one above the adapter's `limit`.
pub(super) fn read_depth(limit: c_int) -> u8 {
    u8::try_from(limit).map_or(READ_DEPTH, |limit| limit.min(READ_DEPTH))
}

/// The traffic class that the environment selects. `None` leaves it to the system.
///
/// # Errors
/// If the variable holds no number from 0 to 255.
pub fn traffic_class() -> io::Result<Option<u8>> {
    parse_class(
        &std::env::var_os(TRAFFIC_CLASS)
            .unwrap_or_default()
            .to_string_lossy(),
    )
}

fn parse_class(text: &str) -> io::Result<Option<u8>> {
    let number = Some(text.trim()).filter(|text| !text.is_empty()).map(str::parse);
    number.transpose().map_err(|_| {
        io::Error::other(format!(
            "{TRAFFIC_CLASS} is {text:?}: set it to a number from 0 to 255"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_read_depth_stays_within_the_limit_of_the_adapter() {
        assert_eq!([1, 8, 16, 128, 256].map(read_depth), [1, 8, 16, 16, 16]);
    }

    #[test]
    fn a_traffic_class_is_one_byte() {
        assert_eq!(parse_class("").unwrap(), None);
        assert_eq!(parse_class("106").unwrap(), Some(106));
        for wrong in ["256", "-1", "lossless"] {
            assert!(
                parse_class(wrong)
                    .unwrap_err()
                    .to_string()
                    .contains(TRAFFIC_CLASS)
            );
        }
    }
}
