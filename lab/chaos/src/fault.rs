//! Faults of processes, hosts and the disk, and the plan that a seed gives.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use fastrand::Rng;
use serde::Serialize;

use crate::random::{permille, seeded};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// SIGKILL to a member of the pair, which is restarted later.
    KillMember,
    /// SIGTERM to a member of the pair, which causes a planned switchover.
    StopMember,
    /// SIGSTOP to a member of the pair, and SIGCONT later, usually after the other members suspect
    /// it.
    PauseMember,
    /// SIGKILL to the unit.
    KillUnit,
    /// SIGTERM to the unit.
    StopUnit,
    /// SIGSTOP to the unit.
    PauseUnit,
    /// SIGKILL to the manager.
    KillManager,
    /// SIGTERM to the manager.
    StopManager,
    /// SIGSTOP to the manager.
    PauseManager,
    /// SIGKILL to the command that saves or appends a checkpoint.
    KillWriter,
    /// The file system of the medium, audit log and trust folder is full to the last byte.
    DiskFull,
    /// Each flush of the unit's disk is slow: up to five seconds.
    SlowDisk,
    /// The unit restarts without its medium, which returns later or stays lost.
    LostMedium,
    /// A unit restarts with an older copy of its medium.
    OlderMedium,
    /// A host's frames are delayed in both directions, each by a different time, so they are
    /// reordered.
    Delay,
    /// Some of a host's frames are lost.
    Loss,
    /// Some of a host's frames arrive twice.
    Twice,
    /// The hosts are split into two parts that cannot reach each other.
    Partition,
    /// Two hosts cannot reach each other.
    Break,
    /// One host's frames do not reach another host. The opposite direction works.
    OneWay,
    /// One host can only receive, or only send.
    HalfDeaf,
    /// Other work keeps all processors busy.
    Busy,
    /// SIGKILL to one member of etcd, or to all of them.
    KillEtcd,
    /// SIGSTOP to a member of etcd.
    PauseEtcd,
    /// A host with a unit, a manager and a member falls silent, and boots later.
    HostDeath,
    /// Such a host can only receive, or only send.
    HostOneWay,
    /// The disk of another host is slow for a moment, and then the primary's host dies.
    Hiccup,
    /// The hosts are rebooted one after another, each as soon as `outlive status` says `ok`.
    RollingReboot,
    /// A byte rots on one mirror, and the unit of another one is restarted.
    Rot,
}

/// One fault of a plan, with its beginning and its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Planned {
    /// When it begins, in milliseconds after the beginning of the plan.
    pub at_ms: u64,
    /// How long it lasts, in milliseconds. A killed process stays down for this time.
    pub for_ms: u64,
    /// The kind of fault.
    pub kind: Kind,
    /// The member or host that it hits, from 0.
    pub which: usize,
    /// The other host. For a partition: a bit mask of the hosts in one part.
    pub other: usize,
    /// Severity, from 1 to 100. Above 40, a fault of a member hits the current primary, whatever
    /// `which` says.
    pub degree: u32,
}

/// What the plan's faults can hit.
#[derive(Clone, Copy, Debug)]
pub struct Targets {
    /// Members of the pair.
    pub members: usize,
    /// Hosts on the network; 0 without a network of its own.
    pub hosts: usize,
    /// Units of one manager.
    pub units: usize,
    /// Whether the manager is a process of its own.
    pub separate_manager: bool,
    /// Whether the disk can be filled.
    pub disk: bool,
    /// Whether etcd keeps the directory.
    pub etcd: bool,
}

/// Time of each flush on a slow disk, for each degree of severity.
const FLUSH_MS: u64 = 50;

/// After this many faults there is [a pause](CALM_MS), so that all processes return and do some
/// work.
const FAULTS_IN_A_ROW: usize = 7;
const CALM_MS: u64 = 2500;

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 29] = [
        Self::KillMember,
        Self::StopMember,
        Self::PauseMember,
        Self::KillUnit,
        Self::StopUnit,
        Self::PauseUnit,
        Self::KillManager,
        Self::StopManager,
        Self::PauseManager,
        Self::KillWriter,
        Self::DiskFull,
        Self::SlowDisk,
        Self::LostMedium,
        Self::OlderMedium,
        Self::Delay,
        Self::Loss,
        Self::Twice,
        Self::Partition,
        Self::Break,
        Self::OneWay,
        Self::HalfDeaf,
        Self::Busy,
        Self::KillEtcd,
        Self::PauseEtcd,
        Self::HostDeath,
        Self::HostOneWay,
        Self::Hiccup,
        Self::RollingReboot,
        Self::Rot,
    ];

    /// The faults of whole hosts, after which the pair must serve again within a bound.
    pub const OF_HOSTS: [Self; 4] = [
        Self::HostDeath,
        Self::HostOneWay,
        Self::Hiccup,
        Self::RollingReboot,
    ];

    /// The name that `--faults` takes.
    pub fn name(self) -> &'static str {
        match self {
            Self::KillMember => "kill-member",
            Self::StopMember => "stop-member",
            Self::PauseMember => "pause-member",
            Self::KillUnit => "kill-unit",
            Self::StopUnit => "stop-unit",
            Self::PauseUnit => "pause-unit",
            Self::KillManager => "kill-manager",
            Self::StopManager => "stop-manager",
            Self::PauseManager => "pause-manager",
            Self::KillWriter => "kill-writer",
            Self::DiskFull => "disk-full",
            Self::SlowDisk => "slow-disk",
            Self::LostMedium => "lost-medium",
            Self::OlderMedium => "older-medium",
            Self::Delay => "delay",
            Self::Loss => "loss",
            Self::Twice => "twice",
            Self::Partition => "partition",
            Self::Break => "break",
            Self::OneWay => "one-way",
            Self::HalfDeaf => "half-deaf",
            Self::Busy => "busy",
            Self::KillEtcd => "kill-etcd",
            Self::PauseEtcd => "pause-etcd",
            Self::HostDeath => "host-death",
            Self::HostOneWay => "host-one-way",
            Self::Hiccup => "hiccup",
            Self::RollingReboot => "rolling-reboot",
            Self::Rot => "rot",
        }
    }

    /// Whether this system has a target for it.
    pub fn is_possible(self, targets: &Targets) -> bool {
        match self {
            Self::KillManager | Self::StopManager | Self::PauseManager => targets.separate_manager,
            Self::KillEtcd | Self::PauseEtcd => targets.etcd,
            Self::DiskFull => targets.disk,
            Self::HostDeath | Self::Hiccup | Self::RollingReboot | Self::Rot => targets.units > 1,
            Self::HostOneWay => targets.units > 1 && targets.hosts > 1,
            Self::Delay
            | Self::Loss
            | Self::Twice
            | Self::Partition
            | Self::Break
            | Self::OneWay
            | Self::HalfDeaf => targets.hosts > 1,
            _ => true,
        }
    }

    /// Relative frequency. Faults that stop the pair's primary are the most frequent, since they
    /// reveal the most.
    fn weight(self) -> u64 {
        match self {
            Self::KillMember | Self::PauseMember | Self::Partition | Self::Break => 4,
            Self::KillUnit | Self::OneWay | Self::HalfDeaf | Self::KillWriter => 3,
            Self::Busy | Self::DiskFull | Self::LostMedium | Self::OlderMedium => 1,
            Self::Hiccup | Self::RollingReboot | Self::Rot => 1,
            _ => 2,
        }
    }

    /// Length of the fault, in milliseconds.
    fn duration_ms(self, random: &mut Rng) -> u64 {
        match self {
            // Back immediately, or after the other processes have noticed.
            Self::KillMember | Self::StopMember | Self::KillManager | Self::StopManager => {
                if permille(random, 500) {
                    random.u64(0..=300)
                } else {
                    random.u64(300..=3000)
                }
            }
            Self::KillUnit | Self::StopUnit | Self::RollingReboot | Self::Rot => {
                if permille(random, 700) {
                    random.u64(0..=500)
                } else {
                    random.u64(500..=4000)
                }
            }
            // Close to the time after which it is suspected, or far longer.
            Self::PauseMember | Self::PauseUnit | Self::PauseManager => {
                if permille(random, 300) {
                    random.u64(50..=400)
                } else {
                    random.u64(400..=4000)
                }
            }
            Self::KillWriter => random.u64(0..=60),
            Self::Busy => random.u64(500..=2500),
            Self::DiskFull => random.u64(500..=4000),
            // Some end before the first flush ends.
            Self::SlowDisk => random.u64(1000..=6000),
            // The time without a medium, or the age of its copy.
            Self::LostMedium | Self::OlderMedium => random.u64(100..=2500),
            _ => random.u64(200..=5000),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL
            .into_iter()
            .find(|kind| kind.name() == text)
            .ok_or_else(|| {
                let names = Self::ALL.map(Self::name).join(", ");
                format!("no such fault; there are: {names}")
            })
    }
}

impl Planned {
    /// When it ends, in milliseconds after the beginning of the plan.
    pub fn ends_ms(&self) -> u64 {
        self.at_ms + self.for_ms
    }

    /// Whether no other fault may overlap with it. A pair without its medium has its state only in
    /// the memory of its members, and a slow disk must not cause a takeover. Neither can be checked
    /// while other faults happen, nor can the time that a host's fault costs.
    pub fn is_alone(&self) -> bool {
        match self.kind {
            Kind::LostMedium | Kind::OlderMedium | Kind::Rot => true,
            Kind::SlowDisk => self.degree.is_multiple_of(2),
            kind => Kind::OF_HOSTS.contains(&kind),
        }
    }

    /// Whether a kill of etcd hits all its members.
    pub(crate) fn kills_all(&self) -> bool {
        self.degree > 60
    }

    /// Whether a lost medium returns. If not, the unit starts with an empty one.
    pub(crate) fn comes_back(&self) -> bool {
        self.degree <= 30
    }

    /// The disk's speed, in the form that `--rehearse-disk` takes.
    pub(crate) fn disk_speed(&self) -> String {
        let flush_ms = FLUSH_MS * u64::from(self.degree);
        let stores = if self.which.is_multiple_of(2) {
            ""
        } else {
            " stores-wait"
        };
        format!("flush={flush_ms}ms rate=20MB/s{stores}")
    }
}

/// The plan of faults for this time. It depends only on the seed, the kinds and the targets. A plan
/// for a longer time begins with the same faults.
pub fn plan(seed: u64, time: Duration, kinds: &[Kind], targets: &Targets) -> Vec<Planned> {
    let mut possible: Vec<Kind> = kinds
        .iter()
        .copied()
        .filter(|kind| kind.is_possible(targets))
        .collect();
    possible.sort_unstable();
    possible.dedup();
    let mut planned = Vec::new();
    if possible.is_empty() {
        return planned;
    }
    let weights: u64 = possible.iter().map(|kind| kind.weight()).sum();
    let time_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let mut random = seeded(seed, u64::from_le_bytes(*b"faults\0\0"));
    let mut at_ms = 0;
    loop {
        at_ms += if permille(&mut random, 250) {
            random.u64(0..=100)
        } else {
            random.u64(100..=2000)
        };
        if planned.len() % FAULTS_IN_A_ROW == FAULTS_IN_A_ROW - 1 {
            at_ms += CALM_MS;
        }
        if at_ms >= time_ms {
            return planned;
        }
        let mut chosen = random.u64(..weights);
        let kind = *possible
            .iter()
            .find(|kind| match chosen.checked_sub(kind.weight()) {
                Some(rest) => {
                    chosen = rest;
                    false
                }
                None => true,
            })
            .expect("the weights' sum is above what was drawn");
        let fault = one(kind, at_ms, targets, &mut random);
        if fault.is_alone() {
            at_ms = fault.ends_ms();
        }
        planned.push(fault);
    }
}

fn one(kind: Kind, at_ms: u64, targets: &Targets, random: &mut Rng) -> Planned {
    let for_ms = kind.duration_ms(random);
    let hosts = targets.hosts.max(2);
    let (which, other) = match kind {
        Kind::KillMember | Kind::StopMember | Kind::PauseMember => (random.usize(..targets.members), 0),
        // Neither part may be empty.
        Kind::Partition => (0, random.usize(..(1 << (hosts - 1)) - 1) + 1),
        _ => {
            let which = random.usize(..hosts);
            (which, (which + 1 + random.usize(..hosts - 1)) % hosts)
        }
    };
    let degree = random.u32(1..=100);
    Planned {
        at_ms,
        for_ms,
        kind,
        which,
        other,
        degree,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGETS: Targets = Targets {
        members: 3,
        hosts: 7,
        units: 1,
        separate_manager: true,
        disk: true,
        etcd: true,
    };

    #[test]
    fn a_plan_is_a_function_of_its_seed() {
        let minute = Duration::from_secs(60);
        let first = plan(1, minute, &Kind::ALL, &TARGETS);
        assert_eq!(first, plan(1, minute, &Kind::ALL, &TARGETS));
        assert_ne!(first, plan(2, minute, &Kind::ALL, &TARGETS));
        let longer = plan(1, minute * 2, &Kind::ALL, &TARGETS);
        assert_eq!(longer[..first.len()], first);
    }

    #[test]
    fn every_kind_comes_and_hits_what_there_is() {
        let hour = Duration::from_secs(3600);
        let [planned, mirrored] =
            [1, 3].map(|units| plan(3, hour, &Kind::ALL, &Targets { units, ..TARGETS }));
        for kind in Kind::ALL {
            let of_kind: Vec<&Planned> = planned
                .iter()
                .chain(&mirrored)
                .filter(|planned| planned.kind == kind)
                .collect();
            assert!(!of_kind.is_empty(), "{kind}");
            for planned in of_kind {
                match kind {
                    Kind::KillMember | Kind::StopMember | Kind::PauseMember => assert!(planned.which < 3),
                    Kind::Partition => assert!((1..(1 << 7) - 1).contains(&planned.other)),
                    _ => assert!(planned.which < 7 && planned.other < 7 && planned.which != planned.other),
                }
            }
        }
        assert!(planned.is_sorted_by_key(|planned| planned.at_ms));
    }

    #[test]
    fn nothing_else_begins_during_a_fault_that_comes_alone() {
        let planned = plan(5, Duration::from_secs(3600), &Kind::ALL, &TARGETS);
        assert!(planned.iter().any(|fault| fault.is_alone()));
        for pair in planned.windows(2) {
            assert!(
                !pair[0].is_alone() || pair[0].ends_ms() <= pair[1].at_ms,
                "{pair:?}"
            );
        }
    }

    #[test]
    fn what_cannot_be_done_is_not_planned() {
        let few = Targets {
            members: 2,
            hosts: 0,
            units: 3,
            separate_manager: false,
            disk: false,
            etcd: false,
        };
        let planned = plan(1, Duration::from_secs(600), &Kind::ALL, &few);
        assert!(!planned.is_empty());
        assert!(planned.iter().all(|planned| planned.kind.is_possible(&few)));
        let never = [Kind::Partition, Kind::DiskFull];
        assert!(!planned.iter().any(|planned| never.contains(&planned.kind)));
        assert_eq!(plan(1, Duration::from_secs(600), &[], &TARGETS), []);
    }

    #[test]
    fn names_are_read_back() {
        for kind in Kind::ALL {
            assert_eq!(kind.name().parse(), Ok(kind));
            assert_eq!(serde_json::to_value(kind).ok(), Some(kind.name().into()));
        }
        assert!(
            "nonsense"
                .parse::<Kind>()
                .is_err_and(|why| why.contains("kill-member"))
        );
    }
}
