//! The kinds of problem, each with its severity, threshold, alert and remedy.
//!
//! Names and labels are released: scripts and alert rules match them.

use std::fmt;
use std::time::Duration;

use outlive_proto::timing;

/// Members report several times a second, and reconnect to a new manager within this time.
pub(super) const MEMBERS_FIND_MANAGER: Duration = timing::MEMBERS_FIND_MANAGER;
/// A member or standby manager that is silent for this long has missed several reports.
pub(super) const SILENT: Duration = timing::REPORT_OVERDUE;
/// Clients begin to time out when a small write takes this long.
pub(super) const SLOW_WRITE: Duration = Duration::from_secs(2);
/// A backup that follows confirms even an idle region every 10 s.
pub(super) const BACKUP_OLD: Duration = Duration::from_secs(60);
/// Below 100, because a write is refused before it would reach the limit.
pub(super) const DIRECTORY_FULL_PERCENT: u64 = 98;
pub(super) const PAIR_NEARLY_FULL_PERCENT: u64 = 80;
pub(super) const UNIT_NEARLY_FULL_PERCENT: u64 = 90;

/// How bad a problem is, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Clients are not served, or data is damaged.
    Critical,
    /// The loss of a host may stop clients, or something needs a person.
    Warning,
    /// It is not known whether a host may be lost.
    Unknown,
    /// Needs attention some time. The site is still `ok`.
    Notice,
}

/// Where a problem begins, if it is a matter of degree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threshold {
    /// At this duration.
    Time(Duration),
    /// Above this share of a capacity.
    Percent(u64),
}

/// What can be wrong with a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A unit's medium has failed.
    UnitFailed,
    /// No unit works.
    NoUnit,
    /// A medium returns other bytes than were written.
    Damaged,
    /// A mirror does not verify.
    MirrorDamaged,
    /// Too few members of a region are left to decide which mirrors are in sync.
    NoMajority,
    /// No reachable mirror has everything.
    NoMirror,
    /// Fewer mirrors are in sync than a commit needs.
    NoCommits,
    /// No member of a pair serves.
    NoPrimary,
    /// A pair's state is only in its members' memory.
    Holding,
    /// A pair's state has outgrown its region.
    PairFull,
    /// A program's directory has no room left.
    DirectoryFull,
    /// The manager does not reach a unit.
    UnitUnreachable,
    /// A unit's disk is slow.
    SlowDisk,
    /// The last scrub did not read everything.
    ScrubIncomplete,
    /// A region has one copy, could have two, and no administrator has asked for one.
    Unmirrored,
    /// Only one mirror has everything.
    OneMirror,
    /// Two mirrors have everything, and a third does not.
    TwoMirrors,
    /// After one more loss a region has no majority.
    NoSpareVote,
    /// A pair has a primary and no backup.
    NoBackup,
    /// All members of a pair with a mirrored region run on one host.
    OneHost,
    /// One zone holds most members of a region, although the site has three.
    OneZone,
    /// A pair's backup may be unable to take over.
    NotReady,
    /// An operator has turned a pair's takeovers off.
    Paused,
    /// A member reports something that needs a person.
    MemberWarning,
    /// A service that is no pair has ended without closing its region.
    NoOwner,
    /// The process that kept an asynchronous copy is gone.
    CopyStopped,
    /// `outlive backup` fails, or has fallen behind a region that it follows.
    BackupOld,
    /// A stored backup has seen commits that its region has lost.
    WentBack,
    /// The restore of a whole site has begun, and has not ended.
    Restoring,
    /// Several managers are configured, and none could replace the active one.
    NoStandby,
    /// The manager does not reach most members of etcd, or etcd refuses writes.
    EtcdUnreachable,
    /// After one more loss etcd has no majority.
    EtcdNoSpare,
    /// A certificate of a manager or unit has expired.
    Expired,
    /// A running member will soon lose its access, because its certificate does not renew itself.
    AccessEnding,
    /// A process is refused, or has missed a step of the authority's rotation.
    Untrusted,
    /// A pair's primary does not report, but still owns the region.
    PrimaryUnheard,
    /// A unit has not read its data since its start, or since a report of damage.
    Unverified,
    /// The manager has not learnt something yet that `ok` depends on.
    Unknown,
    /// A member of a region is moving, and the next step can take a vote away at any moment. It
    /// has the name of [`Self::Unknown`], which released alert rules select.
    Moving,
    /// One standby manager is missing or unfit, and another one is ready.
    StandbyLost,
    /// A unit has little room for new regions.
    UnitNearlyFull,
    /// A pair's state or a program's directory nears its limit.
    PairNearlyFull,
    /// A mirror was repaired from another one.
    Repaired,
    /// A certificate ends soon, and has not renewed itself.
    Expiring,
    /// The site keeps to the formats of an earlier release.
    UpgradeUnfinished,
}

/// One row of the table of kinds.
struct Row {
    name: &'static str,
    label: &'static str,
    severity: Severity,
    threshold: Option<Threshold>,
    alert: &'static str,
    advice: &'static str,
    command: Option<&'static str>,
}

impl Kind {
    /// Every kind, in the order of declaration.
    #[rustfmt::skip]
    pub const ALL: [Self; 45] = [
        Self::UnitFailed, Self::NoUnit, Self::Damaged, Self::MirrorDamaged, Self::NoMajority,
        Self::NoMirror, Self::NoCommits, Self::NoPrimary, Self::Holding, Self::PairFull,
        Self::DirectoryFull, Self::UnitUnreachable, Self::SlowDisk, Self::ScrubIncomplete, Self::Unmirrored,
        Self::OneMirror, Self::TwoMirrors, Self::NoSpareVote, Self::NoBackup, Self::OneHost, Self::OneZone,
        Self::NotReady, Self::Paused, Self::MemberWarning, Self::NoOwner, Self::CopyStopped, Self::BackupOld,
        Self::WentBack, Self::Restoring, Self::NoStandby,
        Self::EtcdUnreachable, Self::EtcdNoSpare, Self::Expired, Self::AccessEnding,
        Self::Untrusted, Self::PrimaryUnheard,
        Self::Unverified, Self::Unknown, Self::Moving, Self::StandbyLost, Self::UnitNearlyFull,
        Self::PairNearlyFull, Self::Repaired, Self::Expiring, Self::UpgradeUnfinished,
    ];

    /// Its name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// The first word of its line in `outlive status`. Several kinds can share one.
    pub fn label(self) -> &'static str {
        self.row().label
    }

    /// How bad it is.
    pub fn severity(self) -> Severity {
        self.row().severity
    }

    /// Where it begins, if it is a matter of degree.
    pub fn threshold(self) -> Option<Threshold> {
        self.row().threshold
    }

    /// The alert in `outlive.rules.yml` that fires if it lasts.
    pub fn alert(self) -> &'static str {
        self.row().alert
    }

    /// What to do, in general.
    pub fn advice(self) -> &'static str {
        self.row().advice
    }

    /// The command that follows the advice. `NAME` stands for the problem's subject.
    pub fn command(self) -> Option<&'static str> {
        self.row().command
    }

    /// Whether its command ends the problem by giving the subject up, and repairs nothing.
    pub fn command_retires(self) -> bool {
        matches!(self, Self::NoOwner | Self::CopyStopped | Self::BackupOld)
    }

    #[rustfmt::skip]
    fn row(self) -> Row {
        use Severity::{Critical, Notice, Unknown, Warning};
        use Threshold::{Percent, Time};
        let row = |name, label, severity, alert, advice| {
            Row { name, label, severity, threshold: None, alert, advice, command: None }
        };
        match self {
            Self::UnitFailed => row("unit_failed", "FAILED", Critical, "OutliveUnitFailed",
                "If its file was deleted, copy the medium before you stop the unit. Then check it"),
            Self::NoUnit => row("no_unit", "NO UNIT", Critical, "OutliveUnitUnreachable",
                "Start a unit. Leave pairs running"),
            Self::Damaged => row("damaged", "DAMAGED", Critical, "OutliveDamage",
                "Save a new snapshot, replace the disk, and verify")
                .run("outlive scrub"),
            Self::MirrorDamaged => row("mirror_damaged", "DAMAGED", Critical, "OutliveCopyDamaged",
                "Check the disk, and verify")
                .run("outlive scrub"),
            Self::NoMajority => row("no_majority", "NO MAJORITY", Critical, "OutliveRegionStopped",
                "Start their units"),
            Self::NoMirror => row("no_mirror", "NO COPY", Critical, "OutliveRegionStopped",
                "Start its unit"),
            Self::NoCommits => row("no_commits", "NO COMMITS", Critical, "OutliveRegionCommitsWait",
                "Restore the mirror, or lower the minimum")
                .run("outlive region mirror NAME --min-copies 1"),
            Self::NoPrimary => row("no_primary", "NO PRIMARY", Critical, "OutlivePairWithoutPrimary",
                "Find the cause before you restart members")
                .run("outlive status NAME"),
            Self::Holding => row("holding", "NO PRIMARY", Critical, "OutlivePairHolding",
                "Bring the medium back, or write the state to a new one")
                .run("outlive rehome NAME"),
            Self::PairFull => row("pair_full", "FULL", Critical, "OutlivePairFull",
                "Delete data, or let the region grow"),
            Self::DirectoryFull => row("directory_full", "FULL", Critical, "OutliveDirectoryFull",
                "Delete files, or let the region grow").at(Percent(DIRECTORY_FULL_PERCENT)),
            Self::UnitUnreachable => row("unit_unreachable", "UNIT AWAY", Warning, "OutliveUnitAway",
                "Start it, or replace it"),
            Self::SlowDisk => row("slow_disk", "SLOW", Warning, "OutliveProblem",
                "Find what else uses the disk, or check the network").at(Time(SLOW_WRITE)),
            Self::ScrubIncomplete => row("scrub_incomplete", "INCOMPLETE", Warning, "OutliveScrubIncomplete",
                "Verify again")
                .run("outlive scrub"),
            Self::Unmirrored => row("unmirrored", "ONE COPY", Warning, "OutliveRegionUnmirrored",
                "Accept that with --copies 1, or add a mirror")
                .run("outlive region mirror NAME"),
            Self::OneMirror => row("one_mirror", "ONE COPY", Warning, "OutliveRegionOneCopy",
                "Start the unit, or replace it"),
            Self::TwoMirrors => row("two_mirrors", "TWO COPIES", Warning, "OutliveRegionOneCopy",
                "Start the unit, or replace it"),
            Self::NoSpareVote => row("no_spare_vote", "NO SPARE", Warning, "OutliveRegionNoSpare",
                "Start the unit, or replace it"),
            Self::NoBackup => row("no_backup", "NO BACKUP", Warning, "OutlivePairWithoutBackup",
                "Start another member with the primary's command, on another host or at an address of its own"),
            Self::OneHost => row("one_host", "ONE HOST", Warning, "OutliveProblem",
                "Start a member elsewhere"),
            Self::OneZone => row("one_zone", "ONE ZONE", Warning, "OutliveProblem",
                "Move a member to another zone")
                .run("outlive region move NAME"),
            Self::NotReady => row("not_ready", "NOT READY", Warning, "OutliveProblem",
                "If it stays, read that member's log").at(Time(SILENT)),
            Self::Paused => row("paused", "PAUSED", Warning, "OutliveProblem",
                "After the maintenance")
                .run("outlive resume NAME"),
            Self::MemberWarning => row("member_warning", "WARNING", Warning, "OutliveProblem",
                "If the warning names no step, read that member's log"),
            Self::NoOwner => row("no_owner", "NO OWNER", Warning, "OutliveProblem",
                "Start it again. Only to retire it")
                .run("outlive takeover NAME"),
            Self::CopyStopped => row("copy_stopped", "OLD COPY", Warning, "OutliveCopyStopped",
                "Start it again. Only to retire it")
                .run("outlive takeover NAME"),
            Self::BackupOld => row("backup_old", "OLD BACKUP", Warning, "OutliveBackupOld",
                "Read its log, or run it again with the same options. Only to retire it")
                .run("outlive backup forget NAME").at(Time(BACKUP_OLD)),
            Self::WentBack => row("went_back", "WENT BACK", Warning, "OutliveProblem",
                "Restore that time, or accept the loss with one run of that backup with --accept-loss"),
            Self::Restoring => row("restoring", "RESTORING", Warning, "OutliveProblem",
                "Repeat the restore if it was interrupted, and start no service before it has ended"),
            Self::NoStandby => row("no_standby", "NO STANDBY", Warning, "OutliveProblem",
                "Start another host, or a manager with every unit in --unit").at(Time(SILENT)),
            Self::EtcdUnreachable => row("etcd_unreachable", "ETCD AWAY", Warning, "OutliveEtcdAway",
                "Start its members, or end its alarm. Leave the manager running"),
            Self::EtcdNoSpare => row("etcd_no_spare", "NO SPARE", Warning, "OutliveProblem",
                "Start the missing member"),
            Self::Expired => row("expired", "EXPIRED", Warning, "OutliveCertificateExpiring",
                "Check the clock, or replace it"),
            Self::AccessEnding => row("access_ending", "EXPIRING", Warning, "OutliveProblem",
                "Give the member a new context file"),
            Self::Untrusted => row("untrusted", "UNTRUSTED", Warning, "OutliveProblem",
                "Replace its files"),
            Self::PrimaryUnheard => row("primary_unheard", "UNKNOWN", Unknown, "OutliveProblem",
                "Check the process, and its network to the manager"),
            Self::Unverified => row("unverified", "UNKNOWN", Unknown, "OutliveUnverified",
                "Wait for it. The unit's --scrub-rate sets the pace"),
            Self::Unknown => row("unknown", "UNKNOWN", Unknown, "OutliveProblem",
                "Look again").at(Time(MEMBERS_FIND_MANAGER)),
            Self::Moving => row("unknown", "MOVING", Unknown, "OutliveProblem",
                "Wait for it")
                .run("outlive region move NAME"),
            Self::StandbyLost => row("standby_lost", "STANDBY", Notice, "OutliveProblem",
                "Start it, or read its log").at(Time(SILENT)),
            Self::UnitNearlyFull => row("unit_nearly_full", "NEARLY FULL", Notice, "OutliveUnitNearlyFull",
                "Add a unit, or delete regions")
                .run("outlive region ls").at(Percent(UNIT_NEARLY_FULL_PERCENT)),
            Self::PairNearlyFull => row("pair_nearly_full", "NEARLY FULL", Notice, "OutlivePairNearlyFull",
                "Delete data, or let the region grow").at(Percent(PAIR_NEARLY_FULL_PERCENT)),
            Self::Repaired => row("repaired", "REPAIRED", Notice, "OutliveCopyRepaired",
                "Check the disk"),
            Self::Expiring => row("expiring", "EXPIRING", Notice, "OutliveCertificateExpiring",
                "Replace it, or let it renew"),
            Self::UpgradeUnfinished => row("upgrade_unfinished", "UPGRADE", Notice, "OutliveUpgradeUnfinished",
                "When all hosts and members run the new release, and will keep it")
                .run("outlive upgrade finish"),
        }
    }
}

impl Row {
    fn run(self, command: &'static str) -> Self {
        let command = Some(command);
        Self { command, ..self }
    }

    fn at(self, threshold: Threshold) -> Self {
        let threshold = Some(threshold);
        Self { threshold, ..self }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Notice => "notice",
        })
    }
}

impl fmt::Display for Threshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time(time) => write!(f, "{} s", time.as_secs_f64()),
            Self::Percent(percent) => write!(f, "{percent} %"),
        }
    }
}

/// Whether `used` is more than `percent` of `capacity`. A capacity of 0 is unknown.
pub(super) fn exceeds(used: u64, percent: u64, capacity: u64) -> bool {
    capacity > 0 && u128::from(used) * 100 > u128::from(capacity) * u128::from(percent)
}

#[cfg(test)]
mod tests;
