//! Every limit of the manager, with its reason.

use std::time::Duration;

use outlive_proto::timing;

/// Regions of one unit. Each costs about 200 bytes here and in the catalog's snapshot.
pub const REGIONS: usize = 200_000;

/// Bytes of one request: enough for a signing request of 16 KiB, or for complete access lists of a
/// region. A caller can make the manager hold this much for each of its calls in progress.
pub const REQUEST_BYTES: usize = 64 << 10;

/// Bytes of a region's name: the maximum of the catalog's format.
pub const NAME_BYTES: usize = outlive_layout::catalog::MAX_NAME_BYTES;

/// Bytes of an owner's advertised address or label: the maximum of the catalog's format.
pub const OWNER_BYTES: usize = outlive_layout::catalog::MAX_OWNER_BYTES;

/// Regions in a status answer, which people read.
pub const STATUS_REGIONS: usize = 1_000;

/// Regions beyond those that a status names because their mirrors need attention.
pub const STATUS_REGIONS_IN_NEED: usize = 100;

/// Regions whose views one call reads from a unit: about 250 KiB in the answer.
pub const VIEWS_AT_ONCE: usize = 1_000;

/// Reports of damage per second of one identity. Each can make an owner verify a mirror.
pub const DAMAGE_REPORTS_PER_SECOND: u32 = 10;

/// Reports of damage in a burst: a scrub can find many regions on one failing disk.
pub const DAMAGE_REPORT_BURST: u32 = 1_000;

/// Bytes of a report of damage that go to the log: a sentence or two.
pub const DAMAGE_TEXT_BYTES: usize = 300;

/// How long a ticket stays valid until its connection: a slow client's connection set-up, with
/// reserve.
pub const TICKET_VALID: Duration = timing::TICKET_VALID;

/// How long a successor can take a region over without its manager: well beyond an hour without
/// any. A successor that has gone occupies a place at the unit for as long.
pub const SUCCESSOR_VALID: Duration = timing::SUCCESSOR_VALID;

/// After this time a successor gets another ticket.
pub const SUCCESSOR_RENEWAL: Duration = Duration::from_secs(300);

/// Generations that a successor has tickets for. After a lost race it needs the second one, and the
/// third one if no successor has won that race.
pub(crate) const SUCCESSOR_GENERATIONS: u64 = 3;

/// First pause before a successor's tickets are issued again because a unit gave none; doubled up
/// to [`SUCCESSOR_RENEWAL`].
pub(crate) const SUCCESSOR_RETRY: Duration = Duration::from_millis(100);

/// Regions that a unit which is about to end is told to wait for. It asks again for the others.
pub(crate) const AWAITED_REGIONS: usize = 8;

/// How long a successor that has just taken a region over has the machine to itself before the
/// catalog records it. On two cores, its first commit then comes a fifth sooner. Calls for that
/// region do not wait for this.
pub const HEADSTART: Duration = Duration::from_millis(2);

/// How long a call waits for other calls that work on the same region. It is longer than a fence
/// that is not confirmed, or a few flushes of a slow disk. It is short enough that the callers of a
/// stuck region do not use up [`CALLS_IN_PROGRESS`].
pub const REGION_WAIT: Duration = Duration::from_secs(30);

/// How long an owner counts as expected while access is granted to it: the time for the calls to
/// the unit that a grant needs.
pub const GRANT: Duration = UNIT_CALL.saturating_mul(5);

/// Opens, reconnects and takeovers per second, all clients together. Each may cost a flush of the
/// catalog and a fence. (The unit bounds the outstanding tickets.)
pub const OPENS_PER_SECOND: u32 = 1_000;

/// Opens in a burst after a quiet time: a restarted unit has many clients to reconnect.
pub const OPEN_BURST: u32 = 2_000;

/// One identity may use this fraction (one in `PART_OF_ONE`) of each shared limit. An identity that
/// misbehaves leaves most of it to the others, and the services of a small site can still share one
/// identity.
const PART_OF_ONE: u32 = 4;

/// Opens, reconnects and takeovers per second of one identity, so that no identity uses up the
/// shared limit. This also bounds the outstanding tickets of one identity: [`IDENTITY_OPEN_BURST`]
/// plus [`TICKET_VALID`] times this rate, which is less than half of what a unit holds.
pub const IDENTITY_OPENS_PER_SECOND: u32 = OPENS_PER_SECOND / PART_OF_ONE;

/// Opens of one identity in a burst after a quiet time.
pub const IDENTITY_OPEN_BURST: u32 = OPEN_BURST / PART_OF_ONE;

/// Identities, and sources, whose rates are tracked, each at about 150 bytes. A new one replaces
/// the one that was quiet longest.
pub const RATES: usize = 4_096;

/// Refused calls per second of one source (an identity at one address) that are told the reason.
/// Further calls are only told to wait.
pub const REFUSALS_PER_SECOND: u32 = 10;

/// Refused calls of one source that are told the reason in a burst: enough for a user who tries
/// things out.
pub const REFUSAL_BURST: u32 = 100;

/// Failed calls per second of one source that get their own lines in the audit log. The next line
/// counts the others.
pub const FAILURES_PER_SECOND: u32 = 10;

/// Failed calls of one source that get their own lines in a burst.
pub const FAILURE_BURST: u32 = 1_000;

/// How long after an attachment an owner that was recorded as alive may take to reconnect before it
/// counts as gone. Clients notice the lost connection immediately and retry within 500 ms.
pub const RECONNECT_GRACE: Duration = timing::RECONNECT_GRACE;

/// An owner whose host has answered no unit for this time gives way to a process that opens its
/// region. Its connections last longer, so a pause of the network costs it nothing otherwise.
pub(crate) const OWNER_HOST_SILENT: Duration = Duration::from_secs(3);

/// The members of a pair have reported to a new manager after this time.
pub(crate) const MEMBERS_REPORT: Duration = timing::MEMBERS_FIND_MANAGER;

/// How long an owner may take to confirm another minimum of copies. It asks for news every three
/// seconds, and reports a second later.
pub(crate) const OWNER_CONFIRMS: Duration = timing::MIRROR_REPORT_OVERDUE;

/// Generations that one owner may skip: more than any region has had, and so few that no owner can
/// exhaust them.
pub const GENERATIONS_SKIPPED: u64 = 1 << 32;

/// Streams that watch regions, all callers together. Each holds a task and a stream of a
/// connection.
pub const WATCHERS: usize = 4_096;

/// Streams with which one identity watches regions, so that no identity uses up all of them.
pub const WATCHERS_PER_IDENTITY: usize = WATCHERS / PART_OF_ONE as usize;

/// Events that a slow watcher may lag behind. Beyond that it gets the current state instead of each
/// event.
pub const WATCH_LAG: usize = 16;

/// Concurrent calls. Further calls are refused immediately instead of queued without bound.
pub const CALLS_IN_PROGRESS: usize = 1_024;

/// Calls in progress of one identity, so that no identity uses up all of them.
pub const CALLS_PER_IDENTITY: usize = CALLS_IN_PROGRESS / PART_OF_ONE as usize;

/// Calls in progress, and streams, that are reserved for administrators: they must get in to stop
/// what others do.
pub const KEPT_FOR_ADMINISTRATORS: usize = 64;

/// Long polls in which members of pairs wait for a request, all together. Each holds a stream of a
/// connection.
pub const LONG_POLLS: usize = 16_384;

/// Long polls of one identity, so that no identity uses up all of them.
pub const LONG_POLLS_PER_IDENTITY: usize = LONG_POLLS / PART_OF_ONE as usize;

/// Catalog changes that wait for the writer. Each belongs to a call in progress.
pub const CATALOG_QUEUE: usize = CALLS_IN_PROGRESS;

/// How long the rest of a region's units may take after a majority of them has answered. This is
/// longer than a flush of a slow disk, and shorter than a pair takes to suspect its primary.
pub const REST_OF_UNITS: Duration = Duration::from_millis(50);

/// How much longer a mirror may take in an owner's grant. Without it the owner begins on one
/// mirror, so a slow disk is worth waiting for. A host that has just died delays the grant this
/// long.
pub const REST_OF_MIRRORS: Duration = Duration::from_secs(1);
// Standbys outwait a grant to an owner that replaces its connection.
const _: () = assert!(2 * timing::ms(REST_OF_MIRRORS) < timing::ms(timing::PAUSE_ALLOWANCE));

/// A unit whose disk takes this long for a write counts as unreachable, if the others can do
/// without it. An owner waits as long for a slow mirror.
pub(crate) const STALLED_WRITE: Duration = Duration::from_secs(10);

/// How long an administrative act waits for the flush of its line in the audit log.
pub(crate) const AUDIT_FLUSH: Duration = Duration::from_secs(20);

/// How long a status waits for the figures of one unit, where there are several.
pub const UNIT_STATUS: Duration = Duration::from_secs(2);

/// How long a mirror may be unreachable before another unit takes its place: longer than a restart
/// of its host, because a new mirror is sent whole.
pub const MIRROR_AWAY: Duration = Duration::from_secs(15 * 60);

/// How long a member that only votes may be unreachable before another unit takes its place.
pub const WITNESS_AWAY: Duration = Duration::from_secs(30);

/// How often the units are compared with each other, if nothing gives a reason to do so earlier.
pub const UPKEEP: Duration = Duration::from_secs(2);

/// How long one call to the unit may take. It is longer than the unit waits for connections to
/// confirm their stop, and than the flushes that an attachment waits for on a slow disk. A dead
/// unit is noticed sooner, because its connection is probed.
pub const UNIT_CALL: Duration = Duration::from_secs(60);

/// How long zeroing and initialising a region's extents may take, per GiB begun. Usually it takes
/// almost no time. Where every zero must be written, a slow disk writes 5 MB/s.
pub const PREPARE_PER_GIB: Duration = Duration::from_secs(200);

/// How long one catalog operation may make no progress before its outcome counts as unknown. A
/// flush may wait for others on a slow disk. The connection itself detects a unit that is silent
/// meanwhile.
pub const CATALOG_OP: Duration = Duration::from_secs(60);

/// How often the catalog's writer checks whether a full disk has room again. Each check may cost a
/// transaction of the unit's file system.
pub const LOOK_FOR_ROOM: Duration = Duration::from_secs(1);

/// How long a change waits before it is refused while the disk is full.
pub const LOOK_FOR_CHANGES: Duration = Duration::from_millis(20);

/// How long a call waits for an unreachable unit before it answers `UNIT_UNREACHABLE`.
pub const UNIT_AWAY: Duration = Duration::from_secs(5);

/// First pause between attempts to attach again; doubled up to [`ATTACH_PAUSE_MAX`].
pub const ATTACH_PAUSE_MIN: Duration = Duration::from_millis(20);

/// Longest pause between attempts to attach again: a restarted unit is found within this time.
pub const ATTACH_PAUSE_MAX: Duration = timing::ATTACH_PAUSE;

/// Pairs that may report their state, which is kept in memory only.
pub const PAIRS: usize = 10_000;

/// Members of one pair that are kept: the primary, the backup, and earlier members.
pub const MEMBERS_PER_PAIR: usize = 8;

/// Bytes of a member's report on what it lacks: a sentence or two.
pub const MISSING_BYTES: usize = 1_024;

/// Bytes of all addresses that a member reports as missed.
pub(crate) const MISSED_BYTES: usize = 4_096;

/// Bytes of a digest in a member's report.
pub(crate) const DIGEST_BYTES: usize = 32;

/// Bytes of the id of a member's running kernel: a UUID in text, with reserve.
pub(crate) const BOOT_ID_BYTES: usize = 64;

/// The longest host name that Linux allows.
pub(crate) const HOST_NAME_BYTES: usize = 64;
/// Longest version that a member reports: enough for a release's number and a commit.
pub(crate) const VERSION_BYTES: usize = 64;

/// When there are [`PAIRS`] already, a new pair replaces one whose members were all silent for this
/// long.
pub const MEMBER_SILENT: Duration = Duration::from_secs(60);

/// How long an ended member is shown while its pair is served, or after it left on request.
pub const MEMBER_ENDED: Duration = Duration::from_secs(60 * 60);

/// How long any other ended member is shown. After a weekend, an operator can still see why no
/// member serves the pair.
pub const MEMBER_LOST: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Longest wait of a member's long poll: well below the time after which proxies and clients
/// consider a connection dead.
pub const MEMBER_WAIT: Duration = timing::LONG_POLL;

/// Longest time that a caller may wait for a switchover.
pub const SWITCHOVER: Duration = Duration::from_secs(300);

/// How long most units must have been without a manager before a standby takes its place. A manager
/// that has lost its connections attaches again within [`ATTACH_PAUSE_MAX`].
pub(crate) const UNMANAGED: Duration = timing::UNMANAGED;

/// How long a manager that has attached to one unit has for the others, and how long one that has
/// lost etcd's seat has to take it again. No standby manager takes its place meanwhile.
pub const VACANT: Duration = Duration::from_secs(2);

/// How often a standby manager asks a unit while all is well. That delays no election, because the
/// unit itself times the vacancy, which must last for [`UNMANAGED`].
pub(crate) const QUIET_STANDBY_POLL: Duration = timing::QUIET_STANDBY_POLL;

/// How often a standby manager asks a unit otherwise.
pub const STANDBY_POLL: Duration = Duration::from_millis(100);

/// How often a manager tries the data port of each unit, and how often the active one asks the
/// units for standbys.
pub(crate) const FITNESS_POLL: Duration = Duration::from_secs(1);

/// How long an unfit standby manager waits for a fit one to take over, and how long the active
/// manager must be unfit before it gives way.
pub(crate) const GIVE_WAY: Duration = Duration::from_secs(3);

/// How long one member of etcd has for a call, before the next one is asked.
pub const ETCD_CALL: Duration = Duration::from_secs(1);

/// The same for reading all keys: one for each of [`REGIONS`].
pub const ETCD_LISTING: Duration = Duration::from_secs(30);

/// How long a change waits for etcd in all.
pub const ETCD_CHANGE: Duration = Duration::from_secs(10);

/// After this time without a renewal, etcd lets another manager have the seat. It outlasts a
/// renewal that first asks a silent member.
pub const ETCD_LEASE: Duration = Duration::from_secs(3);

/// Time between two renewals of that lease.
pub const ETCD_RENEWAL: Duration = Duration::from_millis(500);

/// Time between two checks whether etcd takes writes. Each costs its members a flush.
#[cfg(feature = "etcd")]
pub(crate) const ETCD_WRITE_PROBE: Duration = Duration::from_secs(2);

/// Time between two looks at the links among etcd's members. Each has them render their metrics.
#[cfg(feature = "etcd")]
pub(crate) const ETCD_LINKS: Duration = Duration::from_secs(3);

/// Time between two looks at the certificates of etcd's members.
#[cfg(feature = "etcd")]
pub(crate) const ETCD_CERTIFICATES: Duration = Duration::from_secs(60);

/// A manager that has not reached most of its units for this time gives etcd's seat up.
pub const ETCD_CUT_OFF: Duration = Duration::from_secs(10);

/// Regions whose backups a status shows: as many as it shows regions.
pub(crate) const ARCHIVED_REGIONS: usize = 1000;
/// Longest reason why a backup has failed.
pub(crate) const ARCHIVE_FAILURE_BYTES: usize = 500;
