//! Signs of life of a region's writer, as the target sees them.

/// Bytes of a pulse on the wire.
pub const PULSE_BYTES: usize = 16;

/// Whether the writer of a region is alive, as its target sees it.
///
/// While the target's device is busy, a writer's data is received but not placed, and its heartbeat
/// with it. So a reader that sees the heartbeat stop asks for the pulse. It tells a silent writer
/// from one that waits for the device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pulse {
    /// Changes whenever something arrives from the writer; only a change has a meaning, not the
    /// value. Each writer has its own.
    pub received: u64,
    /// A number for the work that the target does for the writer at the moment, and for which the
    /// writer may be waiting. 0 while there is none.
    pub waits_for: u64,
}

impl Pulse {
    /// Encodes the pulse for the wire.
    pub fn encode(&self) -> [u8; PULSE_BYTES] {
        let mut bytes = [0; PULSE_BYTES];
        bytes[..8].copy_from_slice(&self.received.to_le_bytes());
        bytes[8..].copy_from_slice(&self.waits_for.to_le_bytes());
        bytes
    }

    /// Decodes a pulse from the wire. `None` if the length is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (received, waits_for) = bytes.split_first_chunk()?;
        Some(Self {
            received: u64::from_le_bytes(*received),
            waits_for: u64::from_le_bytes(waits_for.try_into().ok()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pulse_survives_the_wire() {
        for pulse in [
            Pulse::default(),
            Pulse {
                received: u64::MAX - 7,
                waits_for: 3,
            },
        ] {
            assert_eq!(Pulse::decode(&pulse.encode()), Some(pulse));
        }
        assert_eq!(Pulse::decode(&[0; 8]), None);
    }
}
