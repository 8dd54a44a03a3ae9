//! The whole system in one process, controlled by a seed: the real unit on simulated persistent
//! memory, the real manager, the real client library and a real pair. The data network and the
//! control connections are simulated. Managers run the election and the background repairs of
//! `outlive-server`.
//!
//! In a run the system works while the faults of a [`Plan`] happen. Then all faults end, and the
//! system must serve again.
//!
//! The actors:
//! - three members form a pair that serves lists;
//! - three clients add numbers to the lists and read them, and repeat calls that were not answered;
//! - two writers compete for one plain region: they follow it, take it over or open it, and then
//!   append, save, clear and grow it;
//! - a follower reads that region.
//!
//! The rules, checked at every write, answer and read, and at the end:
//! - No byte of a fenced generation lands after the next one was granted, nor one of an owner's
//!   older connection after its newer one was admitted.
//! - Generations are granted once. Incarnations and manager generations only grow, through every
//!   loss of power.
//! - A state found in the plain region is one that an owner wrote there. It contains every
//!   committed operation, and readers never go back.
//! - No region, catalog or session is lost or reported corrupt.
//! - Each new set carries its owner's generation. No floor is above the owner's last known commit.
//! - The clients' history is linearizable, and nothing is done twice.
//! - After the unit lost its medium, the pair serves no client before an operator allows it.
//!
//! With three units, regions have mirrors on two of them. Units are killed, lose power or
//! their medium, return with an older medium, or are cut off one by one, and each mirror must be in
//! sync in the end. A mirror keeps its medium while it is the only one in sync.
//!
//! In the seeds 800 to 899 of each thousand, the units pin memory in front of their media, and
//! connections use it as RDMA adapters do.
//!
//! Limits:
//! - Every client is an administrator.
//! - The unit is killed but never paused, because its data path runs on the threads of the actors
//!   that use the network.
//! - A killed process's connections break immediately. Hosts that die silently have a world of
//!   their own, [`Hosts`].
//! - At level *placed*, committed operations of the plain region may be missing after a loss of
//!   power, but no snapshot, and on a file nothing that is older than two seconds. The state must
//!   still be one that existed.

mod actor;
mod adapter;
mod admission;
mod breaker;
mod bugs;
mod changes;
mod client;
mod copies;
mod costs;
mod delays;
mod drills;
mod election;
mod follower;
mod history;
mod hosts;
mod joins;
mod judge;
mod ledger;
mod link;
mod lists;
mod manager;
mod medium;
mod networks;
mod pair;
mod pipe;
mod plan;
mod polling;
mod region_churn;
mod resets;
mod rot;
mod script;
mod unit;
mod writer;

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

pub use actor::Actor;
pub use changes::{CopyChanges, PowerCut};
pub use costs::{Costs, Workload};
pub use drills::{Drill, Drills};
pub use hosts::{AfterRot, HostFault, HostPlan, Hosts, Victim};
pub use joins::{JoinPlan, Joins};
pub use plan::{Fault, Plan, Planned, UnitEnd};
pub use resets::Medium;

use crate::campaign::{Bug, Report, Subject};
use crate::machine;

/// The identity of every client. Access rights are tested elsewhere.
const ADMINISTRATOR: &str = "administrator";
/// The identity with which a manager opens regions itself.
const MANAGER: &str = "system/manager";
const SECRET: &[u8] = b"the unit's secret";
/// Limit of virtual time. Only a run that hangs reaches it.
const LIMIT: Duration = Duration::from_secs(300);

/// The simulated system, as campaigns run it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum World {
    /// All regions are on one unit.
    OneUnit,
    /// There are three units, and each region has mirrors on two of them.
    Mirrored,
}

impl Subject for World {
    type Plan = Plan;

    fn command(&self) -> &'static str {
        match self {
            Self::OneUnit => "cargo xtask simulate",
            Self::Mirrored => "cargo xtask simulate --mirrored",
        }
    }

    fn draw(&self, seed: u64) -> Plan {
        match self {
            Self::OneUnit => Plan::draw(seed),
            Self::Mirrored => Plan::draw_mirrored(seed),
        }
    }

    fn events(&self, plan: &Plan) -> usize {
        plan.events.len()
    }

    fn keep(&self, plan: &Plan, kept: &[bool]) -> Plan {
        plan.keep(kept)
    }

    fn shorter(&self, plan: &Plan) -> Option<Plan> {
        plan.shorter()
    }

    fn bugs(&self) -> &'static [Bug] {
        match self {
            Self::OneUnit => bugs::BUGS,
            Self::Mirrored => bugs::OF_MIRRORS,
        }
    }

    fn run(&self, seed: u64, plan: &Plan, bug: Option<&str>) -> Report {
        if let Some(bug) = bug {
            bugs::make(bug);
        }
        let happening = plan.clone();
        let options = machine::Options::new(seed).limit(LIMIT);
        Report::of(machine::run(options, move || script::play(seed, &happening)))
    }
}

/// A tokio runtime for one process of the world.
fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime can be started")
}

/// Wakes a thread.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Waits for a future on this thread.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    loop_on(future, None).expect("it waits without end")
}

/// As [`block_on`], but gives up after `timeout`.
fn block_on_for<T>(future: impl Future<Output = T>, timeout: Duration) -> Option<T> {
    loop_on(future, Some(machine::now() + timeout))
}

fn loop_on<T>(future: impl Future<Output = T>, deadline: Option<Duration>) -> Option<T> {
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(value);
        }
        match deadline.map(|deadline| deadline.saturating_sub(machine::now())) {
            Some(Duration::ZERO) => return None,
            Some(left) => std::thread::park_timeout(left),
            None => std::thread::park(),
        }
    }
}
