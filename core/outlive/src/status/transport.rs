//! How the data of a member reaches the units.

use std::fmt;

use outlive_proto::v1;
use serde::Serialize;

/// One way in which a member's connections reach the copies of its region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TransportView {
    /// What carries the data.
    pub kind: TransportKind,
    /// Why that is not RDMA, for people. `None` if it is, or if the member's host has no adapter.
    pub fallback: Option<String>,
    /// The data addresses of the units that are reached this way. Empty if it is the only way.
    pub units: Vec<String>,
}

/// What carries a member's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TransportKind {
    /// The RDMA adapters of both hosts.
    Rdma,
    /// The memory of a unit on the same host, for a writer's writes or a reader's long reads.
    SharedMemory,
    /// A TCP connection.
    Tcp,
}

impl TransportView {
    /// `None` for a kind of a later release.
    pub(super) fn from_proto(transport: v1::MemberTransport) -> Option<Self> {
        Some(Self {
            kind: match transport.kind() {
                v1::TransportKind::Unspecified => return None,
                v1::TransportKind::Rdma => TransportKind::Rdma,
                v1::TransportKind::SharedMemory => TransportKind::SharedMemory,
                v1::TransportKind::Tcp => TransportKind::Tcp,
            },
            fallback: Some(transport.fallback).filter(|why| !why.is_empty()),
            units: transport.units,
        })
    }
}

impl fmt::Display for TransportKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rdma => "RDMA",
            Self::SharedMemory => "shared memory",
            Self::Tcp => "TCP",
        })
    }
}
