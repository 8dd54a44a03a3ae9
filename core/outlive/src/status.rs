//! Status of units, regions and pairs, as the manager reports it.
//!
//! [`Session::status`](crate::Session::status) returns a [`StatusView`], which leads to each
//! [`UnitView`], [`RegionView`] and [`PairView`]. [`RegionMetadata`] is read from the unit itself.
//!
//! The views have types of their own, and not those of the protocol's messages: the protocol may
//! change, while released names stay. `Serialize` gives what `outlive status --json` prints, so the
//! serialized names are released, too.

use std::time::Duration;

use outlive_fabric::PersistMethod;
use outlive_proto::v1;
use serde::Serialize;

use crate::writing::RegionKind;
use crate::{Level, receipt};

mod archives;
mod build;
mod certificates;
mod clients;
mod condition;
mod damage;
mod held;
mod json;
mod ledger;
mod managers;
mod members;
mod pair;
mod protection;
mod purpose;
mod rdma_memory;
mod transport;

pub use archives::{ArchiveReport, ArchiveView};
pub use build::BuildView;
pub use certificates::{CertificateHolder, ExpiryView, TrustFault};
pub use clients::{ClientAccess, SecretMark};
pub use condition::Condition;
pub use damage::{DamagePlace, DamagedPart};
pub use held::{HeldState, Place};
pub use ledger::{ConsumerView, LedgerView, TimerView};
pub use managers::{ManagerView, ManagersView, StandbyView};
pub use members::{CopyDamage, CopyState, MemberMove, RegionMember, SingleCopy, ZoneRisk};
pub use outlive_fabric::RegionId;
pub use pair::{
    MemberKind, MemberReport, MemberState, MemberView, PairView, Role, SwitchoverView, TakeoverView,
};
pub use protection::{GateWaits, Protection};
pub use purpose::PurposeView;
pub use rdma_memory::{RdmaMemoryView, RdmaRegionView};
pub use transport::{TransportKind, TransportView};

/// A region as the manager knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RegionView {
    /// Its name.
    pub name: String,
    /// Its identity.
    #[serde(serialize_with = "json::text")]
    pub id: RegionId,
    /// How its bytes are used.
    #[serde(serialize_with = "json::text")]
    pub kind: RegionKind,
    /// Bytes of data.
    pub size: u64,
    /// Snapshot slots (checkpoint regions).
    pub slots: u32,
    /// Largest snapshot in bytes (checkpoint regions), when the region was created; see
    /// [`Backup::max_snapshot`](crate::Backup::max_snapshot).
    pub max_snapshot: u64,
    /// Generation of ownership.
    pub generation: u64,
    /// Advertised address or label of the owner; empty if the region is closed.
    pub owner: String,
    /// Whether the owner's write connection is alive now.
    pub owner_alive: bool,
    /// Number of extents of the medium that the region occupies.
    pub extents: u32,
    /// Number of open read connections.
    pub readers: u32,
    /// When it was created, in milliseconds since 1970.
    pub created_unix_ms: u64,
    /// Identities that may become primary.
    pub may_own: Vec<String>,
    /// Identities that may become backup. Those that may become primary may do so, too.
    pub may_read: Vec<String>,
    /// Identity of the owner; empty if the region is closed.
    pub owner_identity: String,
    /// The units that hold the region, or vote on its mirrors. Empty for a region on one unit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<RegionMember>,
    /// Full copies that it should have. While copies move, `members` can have more or fewer.
    #[serde(skip_serializing_if = "json::is_one")]
    pub copies: u32,
    /// A commit is acknowledged only when so many copies have it.
    #[serde(skip_serializing_if = "json::is_one")]
    pub min_copies: u32,
    /// Set for a region on one unit, if the manager's units are enough to mirror regions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub single_copy: Option<SingleCopy>,
    /// Set if one zone holds most of its members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone_risk: Option<ZoneRisk>,
    /// The [move](crate::Session::move_member) that is under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moving: Option<MemberMove>,
    /// What it is for.
    #[serde(skip_serializing_if = "json::is_zero")]
    pub purpose: PurposeView,
    /// The owner counts as alive only because it may still connect.
    #[serde(skip)]
    pub owner_awaited: bool,
    /// The owner of a mirrored region is connected to a unit, but does not report to the manager.
    #[serde(skip)]
    pub owner_unheard: bool,
    /// The region has no mirrors, and its unit has found its present state damaged.
    #[serde(skip_serializing_if = "json::is_false")]
    pub is_damaged: bool,
    /// Another owner that is connected to a unit. It may have a majority with units that the
    /// manager does not reach. Usually empty.
    #[serde(skip)]
    pub rival_owner: String,
    #[serde(skip)]
    pub(crate) lost_owner: String,
}

impl RegionView {
    /// Whether one of its mirrors is unreachable.
    #[must_use]
    pub fn lacks_mirror(&self) -> bool {
        self.members.iter().any(|it| !it.witness && !it.reachable)
    }

    /// The label of the last owner, if it ended without closing the region. A resync by the manager
    /// empties [`owner`](Self::owner), but keeps this for an owner that has named itself.
    #[must_use]
    pub fn lost_owner(&self) -> Option<&str> {
        let labels = [self.owner.as_str(), self.lost_owner.as_str()];
        let label = labels.into_iter().find(|label| !label.is_empty());
        label.filter(|_| !self.owner_alive)
    }
}

/// Which connections have a region mapped, where, and with which rights.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AddressContext {
    /// The region.
    pub region: RegionView,
    /// Its virtual ranges: offset and length in bytes.
    pub mappings: Vec<(u64, u64)>,
    /// The connections that have access to it.
    pub connections: Vec<Connected>,
}

/// A connection with access to a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Connected {
    /// Number of the connection at the unit.
    pub connection: u64,
    /// Address of the other side.
    pub peer: String,
    /// The identity that the manager authenticated.
    pub identity: String,
    /// Whether it may write.
    pub writable: bool,
    /// Generation in which access was granted.
    pub generation: u64,
}

/// The contents of a region's metadata page, read one-sidedly from the unit's memory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegionMetadata {
    /// Its name.
    pub name: String,
    /// Its identity.
    pub id: RegionId,
    /// How its bytes are used.
    pub kind: RegionKind,
    /// Bytes of data.
    pub size: u64,
    /// Snapshot slots (checkpoint regions).
    pub slots: u32,
    /// Largest snapshot in bytes (checkpoint regions).
    pub max_snapshot: u64,
    /// Generation of ownership.
    pub generation: u64,
    /// Advertised address or label of the owner; empty if the region is closed.
    pub owner: String,
    /// When it was created, in milliseconds since 1970.
    pub created_unix_ms: u64,
    /// Its virtual ranges: offset and length in bytes.
    pub mappings: Vec<(u64, u64)>,
    /// Access list: each identity, and whether it may write.
    pub access: Vec<(String, bool)>,
}

impl From<outlive_layout::MetadataPage> for RegionMetadata {
    fn from(page: outlive_layout::MetadataPage) -> Self {
        Self {
            name: page.name,
            id: RegionId(page.region.0),
            kind: RegionKind::from_layout(page.kind),
            size: page.size,
            slots: page.slots,
            max_snapshot: page.max_snapshot,
            generation: page.generation,
            owner: page.owner,
            created_unix_ms: page.created_ms,
            mappings: page.ranges,
            access: page
                .access
                .into_iter()
                .map(|entry| (entry.identity, entry.writable))
                .collect(),
        }
    }
}

/// Everything that the manager knows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StatusView {
    /// The units.
    pub units: Vec<UnitView>,
    /// The regions. If there are very many, the first ones and some whose copies need attention.
    pub regions: Vec<RegionView>,
    /// Number of all regions.
    pub region_count: u64,
    /// The pairs whose members report.
    pub pairs: Vec<PairView>,
    /// How often a manager has attached.
    pub manager_generation: u64,
    /// How long this manager has been collecting reports of pairs' members. At first not all
    /// members have found it. `None`: the manager does not say.
    pub listening: Option<Duration>,
    /// For administrators, if etcd keeps the manager's directory.
    pub etcd: Option<EtcdView>,
    /// For administrators, if the manager reports them.
    pub managers: Option<ManagersView>,
    /// The certificates of the site's servers, and those of clients that end soon. Only
    /// administrators see others than their own.
    pub certificates: Vec<ExpiryView>,
    /// The processes whose certificates are not trusted. Only administrators see them.
    pub trust_faults: Vec<TrustFault>,
    /// The backups that `outlive backup` has reported to this manager.
    pub archives: Vec<ArchiveView>,
    /// For administrators: what is expected of the backup of the whole site.
    pub site_purpose: PurposeView,
    /// Whether `outlive restore --all` has begun on this site, and has not ended.
    pub is_restoring: bool,
    /// The active manager's build.
    pub build: Option<BuildView>,
    /// The site's [format level](crate::Session::format_level), for display.
    pub format_level: u32,
}

/// The etcd cluster of a manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct EtcdView {
    /// The members' client URLs.
    pub endpoints: Vec<String>,
    /// Why the manager cannot reach it; empty while it can.
    pub away: String,
    /// The endpoints that did not answer the latest read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
    /// The pairs of answering members that do not reach each other, each as "URL and URL".
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unlinked: Vec<String>,
    /// etcd has members that the manager was not told of. They count as silent.
    #[serde(skip)]
    pub has_unnamed: bool,
}

/// A unit as the manager knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the counters say what they count")]
pub struct UnitView {
    /// Identity, 16 bytes.
    #[serde(serialize_with = "json::hexadecimal")]
    pub id: Vec<u8>,
    /// `host:port` of the data listener.
    pub data_address: String,
    /// Its current incarnation.
    pub incarnation: u64,
    /// Size of the medium.
    pub media_bytes: u64,
    /// Bytes that belong to no region.
    pub free_bytes: u64,
    /// Bytes by which the medium can grow, as its disk is now. `None` if it does not grow by
    /// itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub growable_bytes: Option<u64>,
    /// Description of the medium, for people.
    pub media: String,
    /// Strongest level that the medium can promise.
    #[serde(serialize_with = "json::text")]
    pub strongest: Level,
    /// Number of open data connections.
    pub connections: u32,
    pub bytes_written: u64,
    pub bytes_read: u64,
    pub writes: u64,
    pub reads: u64,
    pub persists: u64,
    pub flushes: u64,
    pub refusals: u64,
    /// Why the medium refuses every operation. Empty while it is healthy.
    pub poisoned: String,
    /// What is wrong with copies of the superblock. The other copy is in use.
    pub superblock: Vec<String>,
    /// Results of the background scrub, if the unit's process runs one.
    pub scrub: Option<BackgroundScrub>,
    /// How data that was placed over TCP becomes persistent. `None` if the medium cannot promise
    /// that.
    #[serde(serialize_with = "json::method")]
    pub method: Option<PersistMethod>,
    /// How the access of clients' RDMA adapters is bound to their connections, or why clients have
    /// no RDMA.
    #[serde(serialize_with = "json::rdma")]
    pub rdma: Result<RdmaBinding, String>,
    /// The memory that it pins in front of its medium for RDMA. `None` if it may pin none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rdma_memory: Option<RdmaMemoryView>,
    /// `host:port` of its listener for managers. This and the next fields are empty and false if
    /// the manager has no other unit.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// Where it runs.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// Its zone. Empty if that is not known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// It holds no copies of regions, and only votes about which copies are in sync.
    #[serde(skip_serializing_if = "json::is_false")]
    pub witness: bool,
    /// Its regions are being moved to other units.
    #[serde(skip_serializing_if = "json::is_false")]
    pub draining: bool,
    /// Why the manager cannot reach it; all figures are then zero. Empty while it can.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub away: String,
    /// How often a mirror on this unit was repaired since the manager started.
    #[serde(skip_serializing_if = "json::is_zero")]
    pub repairs: u64,
    /// How many milliseconds its disk takes for a small write. With fewer than three units, 0
    /// unless a flush has been running for a second.
    #[serde(skip_serializing_if = "json::is_zero")]
    pub write_ms: u64,
    /// Its build, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<BuildView>,
    /// The standby managers that it has heard from. `None` if it is unreachable, or of an earlier
    /// release.
    #[serde(skip)]
    pub standbys: Option<Vec<StandbyView>>,
    /// Another medium answers at its address than the one that the manager knows there.
    #[serde(skip)]
    pub is_foreign: bool,
}

/// How the access of an RDMA adapter is bound to its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum RdmaBinding {
    /// By memory windows, which work only on the connection's queue pair.
    Windows,
    /// By a protection domain for each connection.
    Domains,
}

impl RdmaBinding {
    fn from_proto(state: v1::RdmaState) -> Result<Self, String> {
        match state.binding() {
            v1::RdmaBinding::Windows => Ok(Self::Windows),
            v1::RdmaBinding::Domains => Ok(Self::Domains),
            v1::RdmaBinding::None => Err(state.reason),
        }
    }
}

/// Results of the background scrub.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BackgroundScrub {
    /// Number of complete rounds, each of which verified everything.
    pub rounds: u64,
    /// When the last round ended, in milliseconds since 1970; 0 before that.
    pub ended_unix_ms: u64,
    /// Sets that verified in the last round.
    pub sets: u64,
    /// Bytes read in all rounds.
    pub bytes: u64,
    /// Number of damaged places that were found, and are not known to be gone.
    pub found: u64,
    /// Descriptions of the first few of them.
    pub findings: Vec<String>,
    /// The place of each of these findings.
    #[serde(skip)]
    pub places: Vec<DamagePlace>,
    /// Why something is still unread. Such a round does not count in `rounds`.
    pub incomplete: Option<String>,
    /// Number of incomplete rounds.
    pub incomplete_rounds: u64,
    /// Number of regions in the last round that were partly overwritten before they could be
    /// verified.
    pub outrun: u64,
    /// Set until the unit has read all its regions once since its start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_round_percent: Option<u32>,
    /// Number of regions that were reported as damaged, and are not verified yet.
    #[serde(skip_serializing_if = "json::is_zero")]
    pub requested: u64,
    /// Number of damaged sets that a newer snapshot has replaced. `found` does not include them.
    #[serde(skip_serializing_if = "json::is_zero")]
    pub superseded: u64,
    /// The unit has no rounds, and verifies only regions that are reported as damaged.
    #[serde(skip_serializing_if = "json::is_false")]
    pub is_off: bool,
}

/// Ids have 16 bytes. Any other length becomes zeroes, which name no region.
pub(crate) fn region_id(bytes: &[u8]) -> RegionId {
    RegionId(bytes.try_into().unwrap_or_default())
}

impl From<v1::Region> for RegionView {
    fn from(region: v1::Region) -> Self {
        Self {
            kind: RegionKind::from_proto(region.kind()),
            // Both are 0 for a region on one unit.
            copies: region.copies.max(1),
            min_copies: region.min_copies.max(1),
            single_copy: region.single_copy.map(SingleCopy::from),
            zone_risk: region
                .zone_risk
                .map(|v1::ZoneRisk { zone, is_avoidable }| ZoneRisk { zone, is_avoidable }),
            moving: region
                .moving
                .map(|v1::MemberMove { from, to }| MemberMove { from, to }),
            purpose: region.purpose.unwrap_or_default().into(),
            id: region_id(&region.id),
            name: region.name,
            size: region.size,
            slots: region.slots,
            max_snapshot: region.max_snapshot,
            generation: region.generation,
            owner: region.owner,
            owner_alive: region.owner_alive,
            owner_awaited: region.owner_awaited,
            owner_unheard: region.owner_unheard,
            rival_owner: region.rival_owner,
            is_damaged: region.is_damaged,
            lost_owner: region.lost_owner,
            extents: region.extents,
            readers: region.readers,
            created_unix_ms: region.created_unix_ms,
            may_own: region.may_own,
            may_read: region.may_read,
            owner_identity: region.owner_identity,
            members: region.members.into_iter().map(RegionMember::from).collect(),
        }
    }
}

impl From<v1::AddressContextResponse> for AddressContext {
    fn from(answer: v1::AddressContextResponse) -> Self {
        let connected = |it: v1::ConnectionInfo| Connected {
            connection: it.connection,
            peer: it.peer,
            identity: it.identity,
            writable: it.writable,
            generation: it.generation,
        };
        Self {
            region: answer.region.unwrap_or_default().into(),
            mappings: answer
                .mappings
                .iter()
                .map(|mapping| (mapping.offset, mapping.len))
                .collect(),
            connections: answer.connections.into_iter().map(connected).collect(),
        }
    }
}

impl From<v1::StatusResponse> for StatusView {
    fn from(mut answer: v1::StatusResponse) -> Self {
        if let [only] = answer.units.as_mut_slice() {
            only.member = None;
        }
        Self {
            units: answer.units.into_iter().map(UnitView::from).collect(),
            regions: answer.regions.into_iter().map(RegionView::from).collect(),
            region_count: answer.region_count,
            build: answer.build.map(BuildView::from),
            format_level: answer.format_level,
            pairs: answer.pairs.into_iter().map(PairView::from).collect(),
            manager_generation: answer.manager_generation,
            listening: answer.listening_ms.map(Duration::from_millis),
            etcd: answer.etcd.map(|etcd| EtcdView {
                has_unnamed: etcd.has_unnamed(),
                endpoints: etcd.endpoints,
                away: etcd.away,
                silent: etcd.silent,
                unlinked: etcd.unlinked,
            }),
            managers: answer.managers.map(ManagersView::from),
            archives: answer.archives.into_iter().map(ArchiveView::from).collect(),
            is_restoring: answer
                .site_purpose
                .as_ref()
                .is_some_and(|it| it.restore_mark != 0),
            site_purpose: answer.site_purpose.unwrap_or_default().into(),
            certificates: answer.certificates.into_iter().map(ExpiryView::from).collect(),
            trust_faults: answer.trust_faults.into_iter().map(TrustFault::from).collect(),
        }
    }
}

impl From<v1::UnitStatus> for UnitView {
    fn from(mut unit: v1::UnitStatus) -> Self {
        let member = unit.member.take().unwrap_or_default();
        let is_foreign = member.id.iter().any(|byte| *byte != 0) && member.id != unit.id;
        let rdma_memory = unit.rdma.as_mut().and_then(|rdma| rdma.memory.take());
        let standbys = unit.standbys.take().map(|standbys| standbys.heard);
        Self {
            standbys: standbys.map(|heard| heard.into_iter().map(StandbyView::from).collect()),
            address: member.address,
            host: member.host,
            zone: member.zone,
            witness: member.witness,
            draining: member.draining,
            away: member.away,
            repairs: unit.repairs,
            write_ms: unit.write_ms,
            build: unit.build.take().map(BuildView::from),
            strongest: Level::from_proto(unit.strongest()),
            method: receipt::method_from_proto(unit.method()),
            rdma_memory: rdma_memory.map(RdmaMemoryView::from_proto),
            rdma: RdmaBinding::from_proto(unit.rdma.unwrap_or_default()),
            id: if is_foreign { member.id } else { unit.id },
            is_foreign,
            data_address: unit.data_address,
            incarnation: unit.incarnation,
            media_bytes: unit.media_bytes,
            free_bytes: unit.free_bytes,
            growable_bytes: unit.growable_bytes,
            media: unit.media,
            connections: unit.connections,
            bytes_written: unit.bytes_written,
            bytes_read: unit.bytes_read,
            writes: unit.writes,
            reads: unit.reads,
            persists: unit.persists,
            flushes: unit.flushes,
            refusals: unit.refusals,
            poisoned: unit.poisoned,
            superblock: unit.superblock,
            scrub: unit.scrub.map(|state| BackgroundScrub {
                rounds: state.rounds,
                ended_unix_ms: state.ended_unix_ms,
                sets: state.sets,
                bytes: state.bytes,
                found: state.found,
                places: state
                    .places
                    .clone()
                    .into_iter()
                    .map(DamagePlace::from_proto)
                    .collect(),
                findings: state.findings,
                incomplete: Some(state.incomplete).filter(|reason| !reason.is_empty()),
                incomplete_rounds: state.incomplete_rounds,
                outrun: state.outrun,
                first_round_percent: state.first_round_percent,
                requested: state.requested,
                superseded: state.superseded,
                is_off: state.is_off,
            }),
        }
    }
}

/// An identity in hexadecimal digits, for people.
pub(crate) fn hexadecimal(id: &[u8]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}
