//! Deliberate bugs of the product, which show that the simulation catches such bugs.

use crate::campaign::Bug;

#[cfg(feature = "deliberate-bugs")]
pub(super) use outlive_layout::bugs::make;

/// A normal build has no deliberate bugs.
#[cfg(not(feature = "deliberate-bugs"))]
pub(super) fn make(_: &str) {}

#[cfg(not(feature = "deliberate-bugs"))]
pub(super) const BUGS: &[Bug] = &[];

/// Each bug has a seed that caught it. The search for one begins there, since every change of the
/// product changes what the seeds do.
#[cfg(feature = "deliberate-bugs")]
pub(super) const BUGS: &[Bug] = &[
    Bug {
        name: "grant-before-fence",
        what: "a new owner is let in while the one before still writes",
        seed: 10,
    },
    Bug {
        name: "fence-stops-nobody",
        what: "the unit confirms a fence and stops no connection",
        seed: 5,
    },
    Bug {
        name: "tickets-outlive-fence",
        what: "a ticket of a fenced generation lets in",
        seed: 950,
    },
    Bug {
        name: "catalog-reply-before-persist",
        what: "the manager answers before the catalog is persistent",
        seed: 165,
    },
    Bug {
        name: "incarnation-not-persistent",
        what: "incarnation and manager generation are only placed",
        seed: 23,
    },
    Bug {
        name: "commit-before-persist",
        what: "a set counts as persistent when it is placed",
        seed: 1,
    },
    Bug {
        name: "reconnect-rewrites-nothing",
        what: "what an incarnation of the unit lost is not written again",
        seed: 26,
    },
    Bug {
        name: "takeover-without-persist",
        what: "what a new owner found is not made persistent before it goes on",
        seed: 80,
    },
    Bug {
        name: "clear-is-missed",
        what: "a follower misses what comes while it looks for a snapshot that was cleared",
        seed: 15,
    },
    Bug {
        name: "floor-ahead",
        what: "a set's floor is above what is committed",
        seed: 2,
    },
    Bug {
        name: "reclaim-at-once",
        what: "the journal is reused before the snapshot that covers it is there",
        seed: 924,
    },
    Bug {
        name: "no-second-look",
        what: "a reader does not look again at a set that was overwritten meanwhile",
        seed: 11,
    },
    Bug {
        name: "seal-without-generation",
        what: "sets are sealed as those of the owner before are",
        seed: 3,
    },
    Bug {
        name: "reply-before-commit",
        what: "a reply of the pair leaves before its set is committed",
        seed: 188,
    },
    Bug {
        name: "replies-forgotten",
        what: "snapshots of the pair leave the remembered replies out",
        seed: 65,
    },
    Bug {
        name: "read-unconfirmed",
        what: "the pair answers reads without asking whether it still owns the region",
        seed: 157,
    },
    Bug {
        name: "older-copy-served",
        what: "a pair goes on with what an older copy of the medium holds",
        seed: 21,
    },
    Bug {
        name: "placed-snapshot-is-not-flushed",
        what: "a snapshot that is only placed overwrites the last durable state",
        seed: 27,
    },
    Bug {
        name: "placed-is-never-flushed",
        what: "the unit leaves placed commits to the page cache",
        seed: 54,
    },
    Bug {
        name: "written-is-not-copied",
        what: "what an RDMA client wrote stays in pinned memory, and never reaches the medium",
        seed: 804,
    },
];

/// As [`BUGS`], for regions with several copies.
#[cfg(not(feature = "deliberate-bugs"))]
pub(super) const OF_MIRRORS: &[Bug] = &[];

/// As [`BUGS`], for regions with several copies.
#[cfg(feature = "deliberate-bugs")]
pub(super) const OF_MIRRORS: &[Bug] = &[
    Bug {
        name: "stale-mirror-serves",
        what: "a new owner goes on from a mirror that is not in sync",
        seed: 1,
    },
    Bug {
        name: "mirror-not-awaited",
        what: "a commit is acknowledged before all mirrors in sync have it",
        seed: 953,
    },
    Bug {
        name: "mended-without-comparing",
        what: "a mirror that was unreachable counts as in sync without a resync",
        seed: 1,
    },
    Bug {
        name: "old-medium-is-trusted",
        what: "a restarted member is not compared with the others",
        seed: 2,
    },
];

/// As [`BUGS`], for power cuts while copies change.
#[cfg(not(feature = "deliberate-bugs"))]
pub(super) const OF_COPY_CHANGES: &[Bug] = &[];

/// As [`BUGS`], for power cuts while copies change.
#[cfg(feature = "deliberate-bugs")]
pub(super) const OF_COPY_CHANGES: &[Bug] = &[
    Bug {
        name: "view-before-persist",
        what: "a member counts as having a view that is only placed",
        seed: 176,
    },
    Bug {
        name: "catalog-reply-before-persist",
        what: "the manager answers before the catalog is persistent",
        seed: 1337,
    },
];

/// As [`BUGS`], for faults of hosts.
#[cfg(not(feature = "deliberate-bugs"))]
pub(super) const OF_HOSTS: &[Bug] = &[];

/// As [`BUGS`], for faults of hosts.
#[cfg(feature = "deliberate-bugs")]
pub(super) const OF_HOSTS: &[Bug] = &[
    Bug {
        name: "open-names-one-mirror",
        what: "a new owner begins with one mirror, and resyncs the other",
        seed: 110,
    },
    Bug {
        name: "slow-mirror-is-left-out",
        what: "a slow mirror is left out although the other one is on the owner's host",
        seed: 111,
    },
    Bug {
        name: "deaf-owner-shrinks-view",
        what: "an owner that hears nothing names only the mirror on its own host",
        seed: 63,
    },
    Bug {
        name: "reader-awaits-silent-member",
        what: "a backup waits for a unit on a dead host",
        seed: 139,
    },
    Bug {
        name: "takeover-reads-snapshot",
        what: "a takeover verifies the newest snapshot, however large",
        seed: 82,
    },
    Bug {
        name: "manager-awaits-silent-unit",
        what: "the manager waits for a silent unit although most have answered",
        seed: 109,
    },
    Bug {
        name: "upkeep-keeps-lock",
        what: "a region stays locked while the manager waits for a silent unit",
        seed: 175,
    },
    Bug {
        name: "successor-has-one-ticket",
        what: "a backup that has lost a race needs a manager for the next one",
        seed: 4,
    },
    Bug {
        name: "names-only-on-their-units",
        what: "a new manager does not know the names on a unit that is unreachable",
        seed: 65,
    },
    Bug {
        name: "resync-spreads-damage",
        what: "a resync overwrites bytes that verify with bytes that do not",
        seed: 9,
    },
    Bug {
        name: "reader-stays-on-damage",
        what: "a reader that meets damage does not turn to another mirror",
        seed: 49,
    },
    Bug {
        name: "election-voids-tickets",
        what: "a backup needs new tickets from the next manager",
        seed: 112,
    },
    Bug {
        name: "cut-off-owner-probes",
        what: "an owner without a majority looks alive on the mirror that it reaches",
        seed: 58,
    },
    Bug {
        name: "race-is-split",
        what: "two backups that race each get one of the mirrors",
        seed: 77,
    },
    Bug {
        name: "standby-hears-one-mirror",
        what: "a backup ignores the heartbeats that reach other members",
        seed: 21,
    },
    Bug {
        name: "stalls-are-not-counted",
        what: "the timeouts stay short on a lossy network",
        seed: 37,
    },
];
