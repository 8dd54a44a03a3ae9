//! The members of the pair. Each is a process that is restarted when it ends.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use outlive::connecting::SessionOptions;
use outlive::{RegionSpec, Session};
use outlive_pair::{Member, PairConfig, Role};

use super::actor::{Actor, MEMBERS};
use super::judge::violation;
use super::lists::Lists;
use super::networks::{Networks, SimTransport};
use crate::machine::{self, Process};

/// Size of the pair's region. Small, so that its journal wraps and snapshots are saved.
const REGION_BYTES: u64 = 96 << 10;
/// Size of its journal between hosts, where runs are longer, and of the lists in a snapshot.
const HOSTS_PART_BYTES: u64 = 160 << 10;
/// Lets a pair with ballast grow once, and leaves room on its units for new regions.
const HOSTS_MAX_BYTES: u64 = 6 << 20;
/// Name of the pair and of its region.
pub(super) const PAIR: &str = "pair";
const PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Pair {
    networks: Arc<Networks>,
    /// The same for all members, but for the address.
    config: PairConfig,
    ballast_bytes: u64,
    members: Vec<MemberHost>,
}

struct MemberHost {
    process: Option<Process>,
    handle: Arc<Mutex<Option<Member>>>,
}

/// The handles of running members, for the clients.
#[derive(Clone)]
pub(super) struct Handles(Vec<Arc<Mutex<Option<Member>>>>);

impl Handles {
    /// The handle of a member, if it is running.
    pub(super) fn member(&self, number: usize) -> Option<Member> {
        machine::uninterrupted(|| lock(&self.0[number % self.0.len()]).clone())
    }
}

impl Pair {
    /// A pair that suspects its primary soon, so that a run has many takeovers.
    pub(super) fn new(networks: Arc<Networks>) -> Self {
        let mut config = config(RegionSpec::checkpoint(REGION_BYTES).copies(networks.copies()));
        config.heartbeat = Duration::from_millis(10);
        config.suspect_after = Duration::from_millis(60);
        config.follow_every = Duration::from_millis(4);
        config.restart_grace = Duration::from_millis(150);
        Self::with(networks, config)
    }

    /// A pair with the product's own times, whose state begins with `ballast_bytes`.
    pub(super) fn with_defaults(networks: Arc<Networks>, copies: u32, ballast_bytes: u64) -> Self {
        let snapshot_bytes = HOSTS_PART_BYTES + ballast_bytes;
        let region = RegionSpec::checkpoint(2 * snapshot_bytes + HOSTS_PART_BYTES);
        let mut config = config(region.max_snapshot(snapshot_bytes).copies(copies));
        config.max_size = Some(HOSTS_MAX_BYTES);
        Self {
            ballast_bytes,
            ..Self::with(networks, config)
        }
    }

    /// Applies to the members that start from now on.
    pub(super) fn suspect_after(&mut self) -> &mut Duration {
        &mut self.config.suspect_after
    }

    fn with(networks: Arc<Networks>, config: PairConfig) -> Self {
        let host = |_| MemberHost {
            process: None,
            handle: Arc::default(),
        };
        Self {
            networks,
            config,
            ballast_bytes: 0,
            members: (0..MEMBERS).map(host).collect(),
        }
    }

    pub(super) fn handles(&self) -> Handles {
        Handles(self.members.iter().map(|host| Arc::clone(&host.handle)).collect())
    }

    pub(super) fn start(&mut self, number: u8) {
        let host = &mut self.members[usize::from(number)];
        if host.process.is_none() {
            let (networks, handle) = (Arc::clone(&self.networks), Arc::clone(&host.handle));
            let mut config = self.config.clone();
            config.advertise = format!("member-{number}:7000");
            let ballast_bytes = self.ballast_bytes;
            let body = move || live(number, &config, ballast_bytes, &networks, &handle);
            host.process = Some(machine::start(&format!("member-{number}"), body));
        }
    }

    pub(super) fn kill(&mut self, number: u8) {
        let host = &mut self.members[usize::from(number)];
        if let Some(process) = host.process.take() {
            // Clients may still have copies of the handle, but get no answers from it.
            let handle = machine::uninterrupted(|| lock(&host.handle).take());
            machine::kill(process);
            std::mem::forget(handle);
            self.networks.cut(Actor::Member(number));
        }
    }

    /// The handle of a member, if it is running.
    pub(super) fn member(&self, number: u8) -> Option<Member> {
        machine::uninterrupted(|| lock(&self.members[usize::from(number)].handle).clone())
    }

    pub(super) fn process(&self, number: u8) -> Option<Process> {
        self.members[usize::from(number)].process
    }

    /// Whether a member holds the pair's state and waits for an operator.
    pub(super) fn is_holding(&self) -> bool {
        let mut members = self.members.iter();
        members.any(|host| {
            let role = lock(&host.handle).as_ref().map(|member| member.role().role);
            role == Some(Role::Holding)
        })
    }

    /// The role of each member, to find out why the pair does not serve.
    pub(super) fn describe(&self) -> String {
        let views = self.members.iter().enumerate().map(|(number, host)| {
            let view = lock(&host.handle).as_ref().map(Member::role);
            format!("member {number}: {view:?}")
        });
        views.collect::<Vec<_>>().join("; ")
    }
}

fn lock(handle: &Mutex<Option<Member>>) -> std::sync::MutexGuard<'_, Option<Member>> {
    handle.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a member, and starts a new one whenever it stops.
fn live(
    number: u8,
    config: &PairConfig,
    ballast_bytes: u64,
    networks: &Arc<Networks>,
    handle: &Mutex<Option<Member>>,
) {
    loop {
        let session = connect(networks, Actor::Member(number));
        let member = Member::start(session, config.clone(), Lists::new(ballast_bytes));
        let member = member.unwrap_or_else(|error| violation("member-does-not-start", error.to_string()));
        machine::uninterrupted(|| *lock(handle) = Some(member.clone()));
        let view = super::block_on(member.wait_until(|view| view.role == Role::Stopped));
        let why = view.stopped.unwrap_or_default();
        machine::trace(|| format!("stopped: {why}"));
        let lost = [
            "corrupt",
            "damage",
            "does not verify",
            "cannot restore",
            "has diverged",
        ];
        if lost.iter().any(|word| why.contains(word)) {
            violation("pair-lost", why);
        }
        std::thread::sleep(PAUSE);
    }
}

/// Connects to the manager, and retries until it succeeds.
pub(super) fn connect(networks: &Arc<Networks>, from: Actor) -> Session {
    let retry_for = match networks.has_hosts {
        true => SessionOptions::default().retry_for,
        false => Duration::from_millis(800),
    };
    connect_retrying(networks, from, retry_for)
}

pub(super) fn connect_retrying(networks: &Arc<Networks>, from: Actor, retry_for: Duration) -> Session {
    let road = Arc::new(SimTransport {
        from,
        networks: Arc::clone(networks),
    });
    let options = SessionOptions { retry_for };
    loop {
        match Session::connect_over(Arc::<SimTransport>::clone(&road), "manager:7780", options) {
            Ok(session) => return session,
            Err(error) => {
                machine::trace(|| format!("no session: {error}"));
                std::thread::sleep(PAUSE);
            }
        }
    }
}

fn config(region: RegionSpec) -> PairConfig {
    let mut config = PairConfig::new(PAIR, "", Some(region));
    config.snapshot_at = 0.3;
    // Members fail far more often here than in normal operation, which must not count as a crash
    // loop.
    config.crash_loop.takeovers = 1_000_000;
    config
}
