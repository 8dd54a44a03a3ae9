//! Resyncs and repairs mirrored regions that no client uses.
//!
//! Only a region's owner compares its mirrors and fills a replacement. So the manager's process
//! opens such a region itself, and closes it when all mirrors are in sync. Any client can open the
//! region meanwhile, which ends the resync immediately. Readers continue.

use std::collections::HashMap;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use std::{io, thread};

use outlive::layers::Declaration;
use outlive::status::{CopyState, RegionMember};
use outlive::{Error, OpenOptions, Primary};
use outlive_manager::{Manager, Unattended};

use super::Connect;

/// Interval between two scans of all regions.
const ROUND: Duration = Duration::from_secs(5);
/// A region counts as unused after this time. Commands in a script open it again sooner.
const UNUSED: Duration = Duration::from_secs(10);
/// A region that one short owner after the other leaves in need is opened between them after this
/// time.
const OVERDUE: Duration = Duration::from_secs(15);
/// Its need is forgotten if no scan has found it without an owner for this long.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Interval for checking the progress of a resync.
const CHECK: Duration = Duration::from_millis(200);
/// Longest time for one region.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(600);
/// After each failed resync the delay is four times as long, up to this.
const LONGEST_BACKOFF: Duration = Duration::from_secs(600);
/// The owner's label. Scripts may look for it in the audit log and in `status`.
const OWNER: &str = "the manager, to mend its copies";

/// The thread that resyncs. It ends when this is dropped.
pub(super) struct ResyncThread {
    _stop: Sender<()>,
}

impl ResyncThread {
    pub(super) fn start(manager: Manager, connect: Connect) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let mut resync = Resync {
            manager,
            connect,
            seen: HashMap::new(),
            in_need: HashMap::new(),
        };
        thread::Builder::new().name("resync".to_owned()).spawn(move || {
            let pause = |time| stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            while pause(ROUND) {
                resync.scan(&pause);
            }
        })?;
        Ok(Self { _stop: stop })
    }
}

struct Resync {
    manager: Manager,
    connect: Connect,
    /// What is known of each unused region.
    seen: HashMap<String, Seen>,
    /// When each region was first and last found in need of a resync, in whatever generation.
    in_need: HashMap<String, (Instant, Instant)>,
}

struct Seen {
    generation: u64,
    /// When it was found unused, or last resynced.
    since: Instant,
    /// Time from then until the next attempt.
    delay: Duration,
    /// The last attempt did not bring all mirrors in sync.
    has_failed: bool,
    /// Whether the units of all mirrors were reachable. A change resets the backoff.
    is_reachable: bool,
}

impl Resync {
    /// `pause` waits, and returns false when the manager ends.
    fn scan(&mut self, pause: &impl Fn(Duration) -> bool) {
        let unattended = self.manager.unattended();
        self.seen.retain(|name, seen| {
            let mut same = unattended.iter();
            same.any(|region| {
                region.name == *name
                    && (region.generation, region.is_reachable) == (seen.generation, seen.is_reachable)
            })
        });
        self.in_need.retain(|_, (_, last)| last.elapsed() < REMEMBERED);
        for region in unattended {
            let in_need_for = self.note_need(&region);
            let seen = self.seen.entry(region.name.clone()).or_insert_with(|| Seen {
                generation: region.generation,
                since: Instant::now(),
                delay: UNUSED,
                has_failed: false,
                is_reachable: region.is_reachable,
            });
            let Some(in_need_for) = in_need_for else { continue };
            // Until its repair, a damaged piece may be intact on only one mirror.
            let is_urgent = region.is_damaged && !seen.has_failed;
            let is_due = is_urgent || seen.since.elapsed() >= seen.delay;
            let is_overdue = in_need_for >= OVERDUE && !seen.has_failed;
            if !(is_due || is_overdue && self.stays_unused(&region, pause)) {
                continue;
            }
            let outcome = self.resync(&region, pause);
            if let Err(error) = &outcome {
                if matches!(error, Error::Owned { .. } | Error::NoSuchRegion { .. }) {
                    tracing::debug!(region = region.name, %error, "a region needs no resync any more");
                } else {
                    self.in_need.remove(&region.name);
                    tracing::error!(region = region.name, %error, "cannot resync an unused region");
                }
            }
            // A unit that was lost meanwhile resets the backoff when it returns, however soon.
            let is_reachable = self
                .manager
                .unattended()
                .iter()
                .all(|now| now.name != region.name || now.is_reachable);
            if let Some(seen) = self.seen.get_mut(&region.name) {
                let (is_whole, generation) = outcome.unwrap_or((false, region.generation));
                *seen = Seen {
                    generation,
                    since: Instant::now(),
                    delay: match is_whole {
                        true => UNUSED,
                        false => (seen.delay * 4).min(LONGEST_BACKOFF),
                    },
                    has_failed: !is_whole,
                    is_reachable,
                };
            }
            if !pause(Duration::ZERO) {
                return;
            }
        }
    }

    /// For how long the region has needed a resync, if it does.
    fn note_need(&mut self, region: &Unattended) -> Option<Duration> {
        let now = Instant::now();
        let (first, _) = self.in_need.remove(&region.name).unwrap_or((now, now));
        (region.can_move || region.is_behind || region.is_damaged).then(|| {
            self.in_need.insert(region.name.clone(), (first, now));
            now - first
        })
    }

    /// An owner that closes a region to open it again would take the manager for its successor.
    fn stays_unused(&self, region: &Unattended, pause: &impl Fn(Duration) -> bool) -> bool {
        pause(CHECK) && self.manager.unattended().contains(region)
    }

    /// Returns whether all mirrors are in sync, and the region's last generation.
    fn resync(&self, region: &Unattended, pause: &impl Fn(Duration) -> bool) -> outlive::Result<(bool, u64)> {
        // A session that was kept would outlast its certificate, or the authority.
        let session = (self.connect)()?.declaring(Declaration::maintenance());
        // The status must keep missing a service that has left the region open.
        let options = OpenOptions {
            owner: match region.has_lost_service {
                true => region.label_in_place_of_owner(),
                false => OWNER.to_owned(),
            },
            ..OpenOptions::default()
        };
        let primary = session.primary(&region.name, &options)?;
        let generation = primary.generation();
        tracing::info!(region = region.name, "resyncing an unused region");
        // Members change only after a report, and a client may come before the regular one.
        if region.can_move && pause(CHECK) {
            primary.report_mirrors();
        }
        // Other regions must not wait for an unreachable member.
        let is_stuck = || {
            !region.can_move
                && session
                    .describe(&region.name)
                    .is_ok_and(|now| needs_unreachable(&now.members))
        };
        let is_whole = self.await_whole(&primary, &|time| pause(time) && !is_stuck());
        match primary.close() {
            // A client owns the region now, and continues the resync.
            Err(Error::Fenced { .. }) => Ok((false, generation)),
            closed => closed.map(|()| (is_whole, generation)),
        }
    }

    fn await_whole(&self, primary: &Primary, pause: &impl Fn(Duration) -> bool) -> bool {
        let began = Instant::now();
        while !self.manager.is_whole(primary.name()) {
            if primary.ended().is_some() || began.elapsed() > RESYNC_TIMEOUT || !pause(CHECK) {
                return false;
            }
        }
        true
    }
}

/// Whether a member is unreachable, and the reachable mirrors are in sync.
fn needs_unreachable(members: &[RegionMember]) -> bool {
    let mut mirrors = members
        .iter()
        .filter(|member| member.reachable && !member.witness);
    members.iter().any(|member| !member.reachable)
        && mirrors.all(|mirror| mirror.state == Some(CopyState::InSync))
}
