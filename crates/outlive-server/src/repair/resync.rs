//! Mends and repairs mirrored regions that nobody uses.
//!
//! Only a region's owner compares its copies, and fills one that takes the place of another. So the
//! manager's process opens such a region itself, and closes it when all copies have everything. The
//! manager lets everybody else open the region meanwhile, which ends this at once. Readers go on.

use std::collections::HashMap;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use outlive::{Context, CopyState, Error, OpenOptions, Primary, Rdma, RegionMember, Session, SessionOptions};
use outlive_identity::{Folder, Party};
use outlive_manager::{Manager, Unattended};
use tokio::task::JoinSet;

use super::scrub_worker::worker;

/// Interval between two looks at all regions.
const ROUND: Duration = Duration::from_secs(5);
/// Interval between two looks at the units' disks.
const DISK_CHECK: Duration = Duration::from_secs(1);
/// Interval between two verifications of the units' catalogs. Most are read in a millisecond.
const CATALOG_CHECK: Duration = Duration::from_secs(60);
/// A region counts as unused after this time. Commands in a script open it again sooner.
const UNUSED: Duration = Duration::from_secs(10);
/// Interval for checking a region that is being mended.
const CHECK: Duration = Duration::from_millis(200);
/// Longest time for one region.
const PATIENCE: Duration = Duration::from_secs(600);
/// A region that cannot be mended is tried again after four times as long each time, up to this.
const LONGEST_REST: Duration = Duration::from_secs(600);
/// How long calls to the manager are retried.
const RETRY_FOR: Duration = Duration::from_secs(5);
/// The owner's label, which appears in the audit log.
const OWNER: &str = "the manager, to mend its copies";

/// The thread that does this. It ends when this is dropped.
pub(super) struct Caretaker {
    _stop: Sender<()>,
    _checks: JoinSet<()>,
}

impl Caretaker {
    /// Starts the thread, and lets the manager scrub for administrators. `control` is the manager's
    /// own address. Call it inside the manager's runtime.
    pub(super) fn start(manager: Manager, trust: Folder, control: String) -> std::io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        if trust.has_key(Party::Manager) || trust.authority().is_ok_and(|authority| authority.is_some()) {
            let own = (trust.clone(), control.clone());
            manager.scrub_with(worker(move || connect(&own.0, &own.1)));
        }
        let mut checks = JoinSet::new();
        checks.spawn(keep_checking_disks(manager.clone()));
        checks.spawn(keep_verifying_catalogs(manager.clone()));
        let mut care = Care {
            manager,
            trust,
            control,
            session: None,
            seen: HashMap::new(),
        };
        let thread = thread::Builder::new().name("caretaker".to_owned());
        thread.spawn(move || {
            let pause = |time| stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            while pause(ROUND) {
                care.look_after_all(&pause);
            }
        })?;
        Ok(Self {
            _stop: stop,
            _checks: checks,
        })
    }
}

async fn keep_checking_disks(manager: Manager) {
    loop {
        tokio::time::sleep(DISK_CHECK).await;
        manager.check_disks().await;
    }
}

async fn keep_verifying_catalogs(manager: Manager) {
    loop {
        tokio::time::sleep(CATALOG_CHECK).await;
        manager.verify_catalogs().await;
    }
}

struct Care {
    manager: Manager,
    trust: Folder,
    control: String,
    session: Option<Session>,
    /// What is known of each unused region.
    seen: HashMap<String, Seen>,
}

struct Seen {
    generation: u64,
    /// When it was found unused, or last looked at.
    since: Instant,
    /// How long it is left alone after that.
    rests_for: Duration,
    /// The last attempt has not made it whole.
    has_failed: bool,
    /// Whether the units of all copies could be reached. When that changes, the rest ends.
    is_reachable: bool,
}

impl Care {
    /// `pause` waits, and returns false when the manager ends.
    fn look_after_all(&mut self, pause: &impl Fn(Duration) -> bool) {
        let unattended = self.manager.unattended();
        self.seen.retain(|name, seen| {
            let mut same = unattended.iter();
            same.any(|region| {
                region.name == *name
                    && (region.generation, region.is_reachable) == (seen.generation, seen.is_reachable)
            })
        });
        for region in unattended {
            let seen = self.seen.entry(region.name.clone()).or_insert_with(|| Seen {
                generation: region.generation,
                since: Instant::now(),
                rests_for: UNUSED,
                has_failed: false,
                is_reachable: region.is_reachable,
            });
            let can_improve = region.can_move || region.is_behind || region.is_damaged;
            // Until its repair, a damaged piece may have only one copy.
            let is_urgent = region.is_damaged && !seen.has_failed;
            if !can_improve || seen.since.elapsed() < seen.rests_for && !is_urgent {
                continue;
            }
            let looked_after = self.look_after(&region, pause);
            if let Err(error) = &looked_after {
                if matches!(error, Error::Owned { .. } | Error::NoSuchRegion { .. }) {
                    tracing::debug!(region = region.name, %error, "a region needs no mending any more");
                } else {
                    tracing::error!(region = region.name, %error, "cannot mend a region that nobody uses");
                }
                // The certificate may have been replaced.
                self.session = None;
            }
            // A unit that went away meanwhile ends the rest when it is back, however soon.
            let is_reachable = self
                .manager
                .unattended()
                .iter()
                .all(|now| now.name != region.name || now.is_reachable);
            if let Some(seen) = self.seen.get_mut(&region.name) {
                let (is_whole, generation) = looked_after.unwrap_or((false, region.generation));
                *seen = Seen {
                    generation,
                    since: Instant::now(),
                    rests_for: match is_whole {
                        true => UNUSED,
                        false => (seen.rests_for * 4).min(LONGEST_REST),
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

    /// Returns whether all copies have everything, and the region's last generation.
    fn look_after(
        &mut self,
        region: &Unattended,
        pause: &impl Fn(Duration) -> bool,
    ) -> outlive::Result<(bool, u64)> {
        let session = self.session()?;
        let options = OpenOptions {
            owner: OWNER.to_owned(),
            ..OpenOptions::default()
        };
        let primary = session.primary(&region.name, &options)?;
        let generation = primary.generation();
        tracing::info!(region = region.name, "mending a region that nobody uses");
        // Other regions must not wait for a member that is away.
        let is_stuck = || {
            !region.can_move
                && session
                    .describe(&region.name)
                    .is_ok_and(|now| needs_absent(&now.members))
        };
        let is_whole = self.await_whole(&primary, &|time| pause(time) && !is_stuck());
        match primary.close() {
            // Somebody uses the region now, and mends it.
            Err(Error::Fenced { .. }) => Ok((false, generation)),
            closed => closed.map(|()| (is_whole, generation)),
        }
    }

    fn await_whole(&self, primary: &Primary, pause: &impl Fn(Duration) -> bool) -> bool {
        let began = Instant::now();
        while !self.manager.is_whole(primary.name()) {
            if primary.ended().is_some() || began.elapsed() > PATIENCE || !pause(CHECK) {
                return false;
            }
        }
        true
    }

    fn session(&mut self) -> outlive::Result<Session> {
        if let Some(session) = &self.session {
            return Ok(session.clone());
        }
        let session = connect(&self.trust, &self.control)?;
        Ok(self.session.insert(session).clone())
    }
}

/// A session with the manager's own identity.
fn connect(trust: &Folder, control: &str) -> outlive::Result<Session> {
    let failed = |error: outlive_identity::IdentityError| Error::NoAccess {
        reason: error.to_string(),
        missing: None,
    };
    // A server with a unit of its own has not needed this identity before.
    if !trust.has_key(Party::Manager) {
        Folder::prepare(trust.path(), &[Party::Manager], &[]).map_err(failed)?;
    }
    let credentials = trust.credentials(Party::Manager).map_err(failed)?;
    let authority = trust.roots_pem().map_err(failed)?;
    // The listener's certificate need not name the address at which this host reaches it.
    let hosts = trust.certificate(Party::Server).map_err(failed)?.hosts;
    let host = hosts.first().map(|host| host.replacen('*', "manager", 1));
    let context = Context::new(control, authority, credentials);
    let context = context.with_server_name(host).with_rdma(Rdma::Off);
    Session::connect_with(&context, SessionOptions { retry_for: RETRY_FOR })
}

/// Whether a member is away, and the copies in reach lack nothing.
fn needs_absent(members: &[RegionMember]) -> bool {
    let mut copies = members
        .iter()
        .filter(|member| member.reachable && !member.witness);
    members.iter().any(|member| !member.reachable) && copies.all(|copy| copy.state == Some(CopyState::InSync))
}
