//! A model of one run of a command or of a Compose project, with the thread that watches a project.

use std::time::Duration;

use super::region::Record;
use super::world::{Disk, Host, READY_WITHIN, Site, TICK};
use crate::machine::doubt::{Doubts, Newcomer};
use crate::machine::parts::{CheckState, Liveness, Parts, Verdict, is_listed_wrongly};
use crate::machine::restarts::Failure;
use crate::machine::volume_move::{End as MoveEnd, Goal, Stage, Step};
use crate::machine::{End, RunView, StartError};

const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Run {
    phase: Phase,
    /// When the guard freezes it.
    pub(super) leased_until: Duration,
    pub(super) versions: [u32; 2],
    /// The main process, or the project's web server, is alive.
    is_server_up: bool,
    /// So are the project's other containers.
    are_others_up: bool,
    liveness: Liveness,
    check: CheckState,
    checked_at: Duration,
    doubts: Doubts,
    inspection: Option<Inspection>,
    is_inspection_due: bool,
    /// What the supervisor has not seen yet.
    view: RunView,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Preparing,
    Copying { until: Duration },
    Starting { until: Duration },
    Up { since: Duration },
    Stopping { until: Duration },
    Ended,
}

/// A question to the engine, which describes the containers as they were when it began.
struct Inspection {
    until: Duration,
    versions: [u32; 2],
    doubts: Doubts,
}

/// Why a host must not start the project.
pub(super) fn lack(site: &Site, host: &Host) -> Option<&'static str> {
    let record = site.region.record;
    match () {
        () if !site.plan.is_project => None,
        () if host.folders.awaits(&site.region.volume) && !host.accepts_changes => {
            Some("a volume has not arrived")
        }
        () => differs(record, host).then_some("its containers differ"),
    }
}

fn differs(record: Record, host: &Host) -> bool {
    record.host.is_some_and(|it| it != host.id) && (record.is_in_doubt || record.versions != host.versions)
}

impl Run {
    pub(super) fn new(site: &Site, host: &Host, leased_until: Duration) -> Self {
        Self {
            phase: if site.plan.is_project {
                Phase::Preparing
            } else {
                Phase::Starting { until: site.now }
            },
            leased_until,
            versions: host.versions,
            is_server_up: false,
            are_others_up: false,
            liveness: Liveness::new(site.now, READY_WITHIN),
            check: if site.plan.has_check {
                CheckState::Pending
            } else {
                CheckState::Absent
            },
            checked_at: site.now,
            doubts: Doubts::default(),
            inspection: None,
            is_inspection_due: false,
            view: RunView::default(),
        }
    }

    pub(super) fn answers(&self, now: Duration) -> bool {
        self.is_server_up && now < self.leased_until
    }

    pub(super) fn has_served_for(&self, time: Duration, now: Duration) -> bool {
        matches!(self.phase, Phase::Up { since } if now >= since + time) && self.answers(now)
    }

    pub(super) fn take_view(&mut self, site: &Site) -> RunView {
        let is_starting =
            site.plan.is_project && !matches!(self.phase, Phase::Up { .. } | Phase::Stopping { .. });
        self.view.starting = is_starting.then_some("its manager is starting it");
        std::mem::take(&mut self.view)
    }

    pub(super) fn signal(&mut self) {
        self.view.signalled = Some(Ok(()));
    }

    pub(super) fn stop(&mut self, site: &mut Site, host: &Host) {
        if self.phase != Phase::Ended {
            let until = site.now + engine_time(site, host);
            self.phase = Phase::Stopping { until };
        }
    }

    /// Docker cannot store on a full disk that its containers have stopped.
    pub(super) fn kill(&mut self, site: &Site, host: &mut Host) {
        host.is_list_stale |= site.plan.is_project && self.are_others_up && host.disk == Disk::Full;
        (self.phase, self.is_server_up, self.are_others_up) = (Phase::Ended, false, false);
    }

    pub(super) fn note_writer(&mut self, site: &mut Site, newcomer: Newcomer) {
        site.region.record.is_in_doubt |= self.doubts.note_writer(newcomer);
    }

    pub(super) fn inspect_soon(&mut self) {
        self.is_inspection_due = true;
    }

    /// Whatever changes the directory waits unless this host `can_commit`.
    pub(super) fn pass_time(&mut self, site: &mut Site, host: &mut Host, can_commit: bool) {
        let (now, is_frozen) = (site.now, self.leased_until <= site.now);
        let can_run = !host.is_broken && host.disk != Disk::Full;
        match self.phase {
            Phase::Preparing if can_commit => self.prepare(site, host),
            Phase::Copying { until } if can_commit && until <= now => {
                host.folders.finish_copy(&mut site.region.volume);
                self.phase = Phase::Preparing;
            }
            Phase::Starting { until } if until <= now && !is_frozen => {
                host.is_list_stale &=
                    !is_listed_wrongly(host.is_list_stale, false) || host.disk == Disk::Full;
                (self.is_server_up, self.are_others_up) = (!host.is_list_stale, !host.is_list_stale);
                (self.phase, self.liveness) = (Phase::Up { since: now }, Liveness::new(now, READY_WITHIN));
            }
            Phase::Up { since } if !is_frozen => {
                if now >= since + TICK * 3 {
                    let is_restarted =
                        site.plan.is_project && site.plan.has_restart_policy && self.are_others_up;
                    self.is_server_up =
                        (self.is_server_up || is_restarted) && can_run && !site.is_database_away;
                    // A project on a full disk runs until it is stopped.
                    self.are_others_up &= !host.is_broken;
                }
                match site.plan.is_project {
                    true => self.watch_project(site, host, can_commit),
                    false if self.is_server_up => {}
                    false => self.end(site, host, Some(Failure::Code(1))),
                }
            }
            Phase::Stopping { until } if until <= now && !is_frozen => self.end(site, host, None),
            _ => {}
        }
        if site.plan.has_check && now >= self.checked_at + CHECK_EVERY {
            let passes = self.answers(now) && self.has_served_for(TICK * 5, now);
            self.view
                .checks
                .push((now, passes.then_some(()).ok_or_else(|| "it is silent".to_owned())));
            (self.check, self.checked_at) = (self.check.after(passes), now);
        }
    }

    /// Takes one step of a volume's move, or starts the containers.
    fn prepare(&mut self, site: &mut Site, host: &mut Host) {
        let failure = lack(site, host).map(|it| StartError::Lack(it.to_owned()));
        let full = || (host.disk == Disk::Full).then(|| StartError::Manager("no space is left".to_owned()));
        if let Some(error) = failure.or_else(full) {
            self.kill(site, host);
            return self.view.end = Some(End::NotStarted(error));
        }
        if host.folders.awaits(&site.region.volume) {
            site.region.volume.abandon();
        }
        // A host follows the record of another one, which may lack the volume.
        host.folders.is_declared &= site.region.record.host == Some(host.id);
        plan_move(site, host);
        let goal = if site.region.needs_volume || host.folders.is_declared {
            Goal::Commit
        } else {
            Goal::Cancel
        };
        if host.folders.pending.is_none() {
            self.versions = host.versions;
            self.publish(site, host, self.versions, self.doubts);
            return self.phase = Phase::Starting {
                until: site.now + engine_time(site, host),
            };
        }
        match host.folders.facts(&site.region.volume).next(goal) {
            Ok(step) => {
                site.trace(format_args!("host {}: {step:?}", host.id));
                host.folders.carry_out(step, &mut site.region.volume);
                if step == Step::Copy {
                    self.phase = Phase::Copying {
                        until: site.now + site.plan.copy_takes,
                    };
                }
            }
            Err(MoveEnd::Done) => host.folders.pending = None,
            Err(end) => panic!("a host that lacks nothing has ended a move with {end:?}"),
        }
    }

    fn watch_project(&mut self, site: &mut Site, host: &mut Host, can_commit: bool) {
        let now = site.now;
        if self.inspection.is_none() && (std::mem::take(&mut self.is_inspection_due) || self.doubts.is_open())
        {
            let (until, versions, doubts) = (now + engine_time(site, host), self.versions, self.doubts);
            self.inspection = Some(Inspection {
                until,
                versions,
                doubts,
            });
        }
        if let Some(Inspection { versions, doubts, .. }) =
            self.inspection.take_if(|it| can_commit && it.until <= now)
        {
            plan_move(site, host);
            if let Ok(step @ Step::Record(Stage::Copying)) =
                host.folders.facts(&site.region.volume).next(Goal::Commit)
                && host.folders.pending.is_some()
            {
                host.folders.carry_out(step, &mut site.region.volume);
            }
            self.publish(site, host, versions, doubts);
            if host.folders.pending.is_some() {
                self.kill(site, host);
                return self.phase = Phase::Preparing;
            }
        }
        let parts = Parts {
            are_running: self.are_others_up,
            has_restarting: site.is_sidecar_failing || !self.is_server_up && site.plan.has_restart_policy,
            has_stopped: !self.is_server_up && !site.plan.has_restart_policy,
            ..Parts::default()
        };
        match self.liveness.judge(parts, self.check, now, now) {
            Verdict::StartStopped => self.is_server_up = !site.is_database_away,
            Verdict::Failed => self.end(site, host, Some(Failure::Code(1))),
            Verdict::Up | Verdict::Changing | Verdict::Down => {}
        }
    }

    fn publish(&mut self, site: &mut Site, host: &mut Host, versions: [u32; 2], before: Doubts) {
        self.doubts.end(before);
        site.region.record = Record {
            host: Some(host.id),
            versions,
            is_in_doubt: self.doubts.is_open(),
        };
        site.region.needs_volume |= host.folders.is_linked() || host.folders.pending.is_some();
        host.accepts_changes = false;
    }

    fn end(&mut self, site: &Site, host: &mut Host, failure: Option<Failure>) {
        self.kill(site, host);
        self.view.end = Some(End::Exited {
            failure,
            detail: None,
            killed: None,
        });
    }
}

fn plan_move(site: &Site, host: &mut Host) {
    if !host.folders.is_linked() && (site.region.needs_volume || host.folders.is_declared) {
        host.folders.pending = Some(host.id);
    }
}

fn engine_time(site: &mut Site, host: &Host) -> Duration {
    let is_slow = site.plan.is_project && host.is_engine_slow;
    site.within(TICK * if is_slow { 150 } else { 10 })
}
