//! Status of pairs and their members, and what members report.

use std::fmt;
use std::time::Duration;

use outlive_proto::{is_same_boot, v1};
use serde::Serialize;

use super::{
    BuildView, ClientAccess, Condition, ExpiryView, GateWaits, LedgerView, Protection, TransportView, json,
};
use crate::Certificate;
use crate::clock::now_ns;
use crate::status::HeldState;

/// A pair as its members report it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PairView {
    /// Its name, which is also the name of its region.
    pub name: String,
    /// Its live primary and backups.
    pub members: Vec<MemberView>,
    /// The last takeover that was reported.
    pub last_takeover: Option<TakeoverView>,
    /// Members that neither serve nor follow. Their [`state`](MemberView::state) says why.
    pub others: Vec<MemberView>,
    /// No backup takes over by itself.
    pub is_paused: bool,
    /// An operator has ended the pair, and no member has reported since.
    pub is_stopped: bool,
}

/// What a member of a pair does, or how it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MemberState {
    /// Serves clients.
    Primary,
    /// Follows the primary.
    Backup,
    /// Opens the pair's region, or waits for it.
    Starting,
    /// Holds the pair's state in memory, but cannot serve it.
    Holding,
    /// Was replaced as primary, but does not know it yet.
    Fenced,
    /// Has ended, or cannot reach the manager.
    Gone,
    /// Ended by itself, or on request.
    Stopped,
}

/// What runs as a member of a pair.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MemberKind {
    /// A service that is built on the library.
    #[default]
    Service,
    /// `outlive kv`.
    KeyValue,
    /// A program under `outlive run`.
    Program,
    /// A program with a heap.
    Heap,
}

/// The role of a member in a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Follows the primary.
    Backup,
    /// Serves clients.
    Primary,
}

/// A member's last report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MemberView {
    /// Unique for each start of a member.
    #[serde(serialize_with = "json::hexadecimal")]
    pub id: Vec<u8>,
    /// Advertised address.
    pub address: String,
    /// Its current or last role.
    #[serde(skip)]
    pub role: Role,
    /// What it does now, or how it ended.
    #[serde(rename = "role", serialize_with = "json::text")]
    pub state: MemberState,
    /// What prevents it from serving, why it stopped, or why it counts as gone. Empty for a member
    /// that serves or follows. A backup that is stuck says so here.
    #[serde(serialize_with = "json::none_if_empty")]
    pub why: String,
    /// A problem that needs an operator, although the member serves or follows.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub warning: String,
    /// The certificate with which it logs in, if that ends soon and does not renew itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ending_access: Option<ExpiryView>,
    /// Generation that it serves or follows.
    pub generation: u64,
    /// Last sequence committed (primary) or applied (backup).
    pub sequence: u64,
    /// Time since its last report.
    #[serde(rename = "silent_ms", serialize_with = "json::millis")]
    pub silent: Duration,
    /// Its process id.
    pub process_id: u64,
    /// Bytes of the state in its last snapshot; 0 before the first.
    pub state_bytes: u64,
    /// Largest possible snapshot in bytes. With a larger state the pair accepts only reads, and
    /// operations that make the state smaller.
    pub max_state_bytes: u64,
    /// Bytes used in the region's journal at the time of the last requests.
    pub journal_used_bytes: u64,
    /// Capacity of the region's journal in bytes.
    pub journal_capacity_bytes: u64,
    /// The IP address from which it calls the manager. Empty if that is not known, or if the whole
    /// site is on one machine.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// The name of its machine.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host_name: String,
    /// What it is. `None` if it does not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<MemberKind>,
    /// Its build, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<BuildView>,
    /// The facts about it on which other processes act.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// How long before its report this process was last the primary. `None` for the primary
    /// itself, and for a process that is not known to have served.
    #[serde(
        rename = "served_ago_ms",
        serialize_with = "json::millis_if_any",
        skip_serializing_if = "Option::is_none"
    )]
    pub served_ago: Option<Duration>,
    /// It says that it has not been the primary since its start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_never_served: bool,
    /// The distinct ways in which its connections reach the copies of its region. Empty if it has
    /// no connection.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub transports: Vec<TransportView>,
    /// How the writes that its program acknowledges are kept. `None` if it is no program, or if it
    /// or the manager is of release 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protection: Option<Protection>,
    /// How long the packets of its program have waited.
    #[serde(skip_serializing_if = "json::is_zero")]
    pub gate: GateWaits,
    /// The timers and consumers of its typed state, if it is primary and has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ledger: Option<LedgerView>,
    /// The service's own addresses, while its host has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_addresses: Vec<String>,
    /// The settings on which its clients depend. `None` if it does not say.
    #[serde(skip)]
    pub clients: Option<ClientAccess>,
    /// The state in its memory.
    #[serde(skip)]
    pub held: Option<HeldState>,
    /// The addresses of managers and units to which it cannot connect.
    #[serde(skip)]
    pub missed: Vec<String>,
    /// Its clock at the report, in milliseconds since 1970. 0 if it does not say.
    #[serde(skip)]
    pub unix_ms: u64,
    /// By how much its clock differed from the manager's.
    #[serde(skip)]
    pub clock_skew: Duration,
    #[serde(skip)]
    boot_id: String,
    #[serde(skip)]
    network: u64,
    #[serde(skip)]
    requirements: u64,
    #[serde(skip)]
    reached: Option<Vec<Vec<u8>>>,
}

impl MemberView {
    /// Whether this is one of its [`conditions`](Self::conditions).
    #[must_use]
    pub fn has(&self, condition: Condition) -> bool {
        self.conditions.contains(&condition)
    }

    /// Whether this backup has checked itself against a program that the primary no longer runs.
    #[must_use]
    pub fn has_outdated_check(&self, primary: &Self) -> bool {
        self.requirements != 0 && primary.requirements != 0 && self.requirements != primary.requirements
    }

    /// Whether both members are known to run under one kernel, if only in different containers.
    #[must_use]
    pub fn shares_kernel_with(&self, other: &Self) -> bool {
        is_same_boot(&self.boot_id, &other.boot_id) == Some(true)
    }

    /// Whether both members are known to run on one host: under the same kernel, they call from
    /// the same address or have the same network interfaces. If a member cannot identify its
    /// kernel, the address counts unless the machines' names differ.
    #[must_use]
    pub fn shares_host_with(&self, other: &Self) -> bool {
        let shares_network =
            self.shares_kernel_with(other) && self.network != 0 && self.network == other.network;
        let names = [&self.host_name, &other.host_name];
        let may_share_name = names[0] == names[1] || names.iter().any(|name| name.is_empty());
        let shares_address =
            self.host == other.host && is_same_boot(&self.boot_id, &other.boot_id).unwrap_or(may_share_name);
        !self.host.is_empty() && (shares_network || shares_address)
    }

    /// Whether this backup says that a [member](crate::status::RegionMember::unit) of its mirrored
    /// region does not answer it.
    #[must_use]
    pub fn misses(&self, unit: &[u8]) -> bool {
        let reached = self.reached.as_ref();
        reached.is_some_and(|reached| reached.iter().all(|other| other != unit))
    }
}

/// A reported takeover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[allow(missing_docs, reason = "the same names as in `Certificate`, in microseconds")]
pub struct TakeoverView {
    pub fenced_generation: u64,
    pub generation: u64,
    pub last_sequence: u64,
    pub unread_sets: u64,
    pub unread_bytes: u64,
    pub torn_sets: u64,
    pub detect_us: u64,
    pub fence_us: u64,
    pub read_us: u64,
    pub resume_us: u64,
    pub total_us: u64,
    /// Time of the takeover, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Address of the member that took over.
    pub member: String,
}

/// A report of a pair's member to the manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberReport {
    /// The pair's name.
    pub pair: String,
    /// Unique for each start of a member.
    pub id: Vec<u8>,
    /// Advertised address.
    pub address: String,
    /// Its role.
    pub role: Role,
    /// Generation that it serves or follows.
    pub generation: u64,
    /// Last sequence committed (primary) or applied (backup).
    pub sequence: u64,
    /// Bytes of the state in its last snapshot; 0 before the first.
    pub state_bytes: u64,
    /// Largest possible snapshot in bytes. With a larger state the pair accepts only reads, and
    /// operations that make the state smaller.
    pub max_state_bytes: u64,
    /// Bytes used in the region's journal at the time of the last requests.
    pub journal_used_bytes: u64,
    /// Capacity of the region's journal in bytes.
    pub journal_capacity_bytes: u64,
    /// Set in one report only, by the member that took over.
    pub takeover: Option<TakeoverView>,
    /// The member is leaving permanently.
    pub leaving: bool,
}

/// A completed planned hand-over.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SwitchoverView {
    /// Address of the previous primary.
    pub old_primary: String,
    /// Address of the new primary.
    pub new_primary: String,
    /// Time from the request to the new primary's report.
    pub took: Duration,
}

impl From<v1::PairStatus> for PairView {
    fn from(pair: v1::PairStatus) -> Self {
        Self {
            name: pair.name,
            members: pair.members.into_iter().map(MemberView::from).collect(),
            last_takeover: pair.last_takeover.map(TakeoverView::from),
            others: pair.others.into_iter().map(MemberView::from).collect(),
            is_paused: pair.paused,
            is_stopped: pair.stopped,
        }
    }
}

impl From<v1::MemberStatus> for MemberView {
    fn from(member: v1::MemberStatus) -> Self {
        let state = MemberState::of(&member);
        Self {
            role: Role::from_proto(member.role()),
            kind: MemberKind::from_proto(member.kind()),
            protection: Protection::from_proto(member.protection()),
            gate: member.gate.map(GateWaits::from_proto).unwrap_or_default(),
            conditions: member
                .known_conditions()
                .into_iter()
                .filter_map(Condition::from_proto)
                .collect(),
            has_never_served: member.has_never_served,
            ledger: member.ledger.map(LedgerView::from),
            transports: member
                .transports
                .into_iter()
                .filter_map(TransportView::from_proto)
                .collect(),
            served_ago: member.served_ago_ms.map(Duration::from_millis),
            state,
            why: match state {
                MemberState::Primary => String::new(),
                MemberState::Backup => member.why,
                MemberState::Gone if member.why.is_empty() => Condition::Silent.words().to_owned(),
                _ if member.why.is_empty() => member.missing,
                _ => member.why,
            },
            warning: member.warning,
            ending_access: member.ending_access.map(ExpiryView::from),
            id: member.id,
            address: member.address,
            generation: member.generation,
            sequence: member.sequence,
            silent: Duration::from_millis(member.silent_ms),
            process_id: member.process_id,
            state_bytes: member.state_bytes,
            max_state_bytes: member.max_state_bytes,
            journal_used_bytes: member.journal_used_bytes,
            journal_capacity_bytes: member.journal_capacity_bytes,
            host: member.host,
            host_name: member.host_name,
            build: member.build.map(BuildView::from),
            clients: member.clients.map(ClientAccess::from),
            held: member.held.map(HeldState::from),
            missed: member.missed,
            unix_ms: member.unix_ms,
            clock_skew: Duration::from_millis(member.clock_skew_ms),
            boot_id: member.boot_id,
            network: member.network,
            requirements: member.requirements,
            service_addresses: member.service_addresses,
            reached: member.reached.map(|reached| reached.units),
        }
    }
}

impl From<v1::Takeover> for TakeoverView {
    fn from(takeover: v1::Takeover) -> Self {
        Self {
            fenced_generation: takeover.fenced_generation,
            generation: takeover.generation,
            last_sequence: takeover.last_sequence,
            unread_sets: takeover.unread_sets,
            unread_bytes: takeover.unread_bytes,
            torn_sets: takeover.torn_sets,
            detect_us: takeover.detect_us,
            fence_us: takeover.fence_us,
            read_us: takeover.read_us,
            resume_us: takeover.resume_us,
            total_us: takeover.total_us,
            unix_ms: takeover.unix_ms,
            member: takeover.member,
        }
    }
}

impl From<&Certificate> for TakeoverView {
    /// A takeover that has just ended. It names no member.
    fn from(certificate: &Certificate) -> Self {
        let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Self {
            fenced_generation: certificate.fenced_generation,
            generation: certificate.generation,
            last_sequence: certificate.last_sequence,
            unread_sets: certificate.unread_sets,
            unread_bytes: certificate.unread_bytes,
            torn_sets: certificate.torn_sets,
            detect_us: us(certificate.detect),
            fence_us: us(certificate.fence),
            read_us: us(certificate.read + certificate.persist),
            resume_us: us(certificate.resume),
            total_us: us(certificate.total()),
            unix_ms: now_ns() / 1_000_000,
            member: String::new(),
        }
    }
}

impl From<TakeoverView> for v1::Takeover {
    fn from(takeover: TakeoverView) -> Self {
        Self {
            fenced_generation: takeover.fenced_generation,
            generation: takeover.generation,
            last_sequence: takeover.last_sequence,
            unread_sets: takeover.unread_sets,
            unread_bytes: takeover.unread_bytes,
            torn_sets: takeover.torn_sets,
            detect_us: takeover.detect_us,
            fence_us: takeover.fence_us,
            read_us: takeover.read_us,
            resume_us: takeover.resume_us,
            total_us: takeover.total_us,
            unix_ms: takeover.unix_ms,
            member: takeover.member,
        }
    }
}

impl From<&MemberReport> for v1::ReportMemberRequest {
    fn from(report: &MemberReport) -> Self {
        Self {
            pair: report.pair.clone(),
            member: Some(v1::MemberStatus {
                id: report.id.clone(),
                address: report.address.clone(),
                role: report.role.to_proto().into(),
                generation: report.generation,
                sequence: report.sequence,
                silent_ms: 0,
                process_id: std::process::id().into(),
                build: Some(v1::Build::current()),
                state_bytes: report.state_bytes,
                max_state_bytes: report.max_state_bytes,
                journal_used_bytes: report.journal_used_bytes,
                journal_capacity_bytes: report.journal_capacity_bytes,
                ..v1::MemberStatus::default()
            }),
            takeover: report.takeover.clone().map(v1::Takeover::from),
            leaving: report.leaving,
            wait_ms: 0,
            asks: false,
        }
    }
}

impl MemberState {
    fn of(member: &v1::MemberStatus) -> Self {
        match member.state() {
            v1::MemberState::Primary => Self::Primary,
            v1::MemberState::Backup => Self::Backup,
            v1::MemberState::Starting => Self::Starting,
            v1::MemberState::Holding => Self::Holding,
            v1::MemberState::Fenced => Self::Fenced,
            v1::MemberState::Gone => Self::Gone,
            v1::MemberState::Stopped => Self::Stopped,
            // A state of a later release.
            v1::MemberState::Unspecified if member.role() == v1::Role::Primary => Self::Primary,
            v1::MemberState::Unspecified => Self::Backup,
        }
    }

    /// The state as a member reports it.
    pub(crate) fn to_proto(self) -> v1::MemberState {
        match self {
            Self::Primary => v1::MemberState::Primary,
            Self::Backup => v1::MemberState::Backup,
            Self::Starting => v1::MemberState::Starting,
            Self::Holding => v1::MemberState::Holding,
            Self::Fenced => v1::MemberState::Fenced,
            Self::Gone => v1::MemberState::Gone,
            Self::Stopped => v1::MemberState::Stopped,
        }
    }

    /// Whether the member's process is alive, as far as the manager knows.
    #[must_use]
    pub fn lives(self) -> bool {
        !matches!(self, Self::Gone | Self::Stopped)
    }
}

impl fmt::Display for MemberState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Primary => "primary",
            Self::Backup => "backup",
            Self::Starting => "starting",
            Self::Holding => "holding",
            Self::Fenced => "fenced",
            Self::Gone => "gone",
            Self::Stopped => "stopped",
        })
    }
}

impl MemberKind {
    fn from_proto(kind: v1::MemberKind) -> Option<Self> {
        match kind {
            v1::MemberKind::Unspecified => None,
            v1::MemberKind::Service => Some(Self::Service),
            v1::MemberKind::KeyValue => Some(Self::KeyValue),
            v1::MemberKind::Program => Some(Self::Program),
            v1::MemberKind::Heap => Some(Self::Heap),
        }
    }

    pub(crate) fn to_proto(self) -> v1::MemberKind {
        match self {
            Self::Service => v1::MemberKind::Service,
            Self::KeyValue => v1::MemberKind::KeyValue,
            Self::Program => v1::MemberKind::Program,
            Self::Heap => v1::MemberKind::Heap,
        }
    }
}

impl fmt::Display for MemberKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Service => "service",
            Self::KeyValue => "kv",
            Self::Program => "program",
            Self::Heap => "heap",
        })
    }
}

impl Serialize for MemberKind {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        json::text(self, serializer)
    }
}

impl Role {
    fn from_proto(role: v1::Role) -> Self {
        match role {
            v1::Role::Primary => Self::Primary,
            v1::Role::Backup | v1::Role::Unspecified => Self::Backup,
        }
    }

    fn to_proto(self) -> v1::Role {
        match self {
            Self::Primary => v1::Role::Primary,
            Self::Backup => v1::Role::Backup,
        }
    }
}
