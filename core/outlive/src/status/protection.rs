//! How `outlive run` keeps the writes that a program has acknowledged, and what that costs.

use std::fmt;
use std::time::Duration;

use outlive_proto::v1;
use serde::Serialize;

use super::json;

/// How `outlive run` keeps the writes that a program has acknowledged. It is displayed as its name
/// in JSON and in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Protection {
    /// The output gate holds each packet until the earlier writes are committed.
    Gate,
    /// Each write waits for its commit. No gate can be installed, or an outside process is
    /// connected to a Unix socket of the service.
    WaitingWrites,
    /// Only what the program syncs is safe, as `--trust-syncs` asks.
    TrustedSyncs,
}

/// The packets that have passed a program's output gate since its host took over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct GateWaits {
    /// All of these packets.
    pub packets: u64,
    /// Those that waited for a commit.
    pub held: u64,
    /// The sum of their waits.
    #[serde(rename = "waited_us", serialize_with = "json::micros")]
    pub waited: Duration,
    /// The mean wait of the packets held in about the last ten seconds. Zero if none was held.
    #[serde(rename = "recent_us", serialize_with = "json::micros")]
    pub recent: Duration,
}

impl Protection {
    pub(super) fn from_proto(protection: v1::Protection) -> Option<Self> {
        match protection {
            v1::Protection::Unspecified => None,
            v1::Protection::Gate => Some(Self::Gate),
            v1::Protection::WaitingWrites => Some(Self::WaitingWrites),
            v1::Protection::TrustedSyncs => Some(Self::TrustedSyncs),
        }
    }

    pub(crate) fn to_proto(self) -> v1::Protection {
        match self {
            Self::Gate => v1::Protection::Gate,
            Self::WaitingWrites => v1::Protection::WaitingWrites,
            Self::TrustedSyncs => v1::Protection::TrustedSyncs,
        }
    }
}

impl fmt::Display for Protection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gate => "gate",
            Self::WaitingWrites => "waiting_writes",
            Self::TrustedSyncs => "trusted_syncs",
        })
    }
}

impl Serialize for Protection {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        json::text(self, serializer)
    }
}

impl GateWaits {
    pub(super) fn from_proto(gate: v1::GateWaits) -> Self {
        Self {
            packets: gate.packets,
            held: gate.held,
            waited: Duration::from_micros(gate.waited_us),
            recent: Duration::from_micros(gate.recent_us),
        }
    }

    /// `None` until a packet has passed.
    pub(crate) fn to_proto(self) -> Option<v1::GateWaits> {
        let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        (self != Self::default()).then(|| v1::GateWaits {
            packets: self.packets,
            held: self.held,
            waited_us: us(self.waited),
            recent_us: us(self.recent),
        })
    }
}
