//! The decisions of `outlive run` as a pure state machine (sans-IO). Nothing here knows a clock, a
//! file or a process.
//!
//! A driver gives the [`Machine`] the time, the [`Orders`] and one [`Event`]. It gets back some
//! [`Effect`]s, which it carries out in order, and one [`Task`], whose result is the next event.
//! The drivers are the [supervisor](crate::supervisor) and the simulation in this crate's tests.
//!
//! ```text
//!            no other owner
//! joining ────────────────────► owner ──── finished, told to stop, or beyond repair ───► ended
//!  ▲ ▲ │                         ▲ │
//!  │ │ └──► standby ─ takeover ──┘ │ handed over, or fenced
//!  │ └─────── │ error              │
//!  └───────────────────────────────┘
//! ```
//!
//! The [owner] has phases of its own. Four smaller machines decide for the threads of a service:
//! [`volume_move`], [`parts`], [`doubt`] and [`software`].
//!
//! The simulation checks these rules:
//!
//! 1. No step deletes or overwrites the only copy of a file.
//! 2. At most one host answers, and none serves without the service's data.
//! 3. While the status is `ok`, a takeover follows the loss of the owner's host.
//! 4. Once the faults have ended and the program can run, some host serves within a bounded time.

pub(crate) mod bugs;
pub(crate) mod doubt;
mod effect;
mod event;
mod health;
mod host;
mod joining;
pub(crate) mod lease;
mod note;
mod owner;
pub(crate) mod parts;
pub(crate) mod restarts;
pub(crate) mod retry;
mod run;
pub(crate) mod software;
mod standby;
#[cfg(test)]
mod tests;
pub(crate) mod volume_move;

use std::time::Duration;

pub(crate) use self::effect::{Cleanup, Clients, Closing, Doing, Effect, PutBack, Read, Task, Topic};
pub(crate) use self::event::{
    Aftermath, End, Event, Followed, HookEnd, Lack, Loss, Observation, Orders, Owner as RegionOwner, Peer,
    PeerState, RunView, StartError, Stop, Survey, Suspected, Tenure,
};
pub(crate) use self::joining::OWNER_MAY_COME;
pub(crate) use self::note::Note;
pub(crate) use self::standby::FOLLOW_EVERY;

use self::host::Host;
use self::joining::Joining;
use self::owner::{Owner, Phase};
use self::standby::Standby;

/// How a supervisor ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The program succeeded, here or on the other host.
    Finished,
    /// It was told to stop.
    Stopped,
}

/// What the options say about the program.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) has_check: bool,
    /// Another manager starts it, and says when that is done.
    pub(crate) is_managed: bool,
    /// The region is to get this host's files.
    pub(crate) adopts: bool,
    pub(crate) ready_within: Duration,
    pub(crate) stop_within: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It is to run without end.
    Service,
    /// It has finished when it succeeds.
    Job,
    /// A job whose second start would get only the rest of its input.
    PipedJob,
}

/// One host's part in a service.
pub(crate) struct Machine {
    host: Host,
    role: Role,
}

enum Role {
    Joining(Joining),
    Standby(Standby),
    Owner(Owner, Box<Phase>),
    Ended,
}

/// The role from now on, and the task that it waits for.
type Transition = (Role, Task);

impl Machine {
    /// Its first event is [`Event::Done`].
    pub(crate) fn new(config: Config) -> Self {
        Self {
            host: Host::new(config),
            role: Role::Joining(Joining::default()),
        }
    }

    /// `now` is by the [clock of leases](outlive_directory::clock).
    ///
    /// # Panics
    /// If the event is not a result of the last task.
    pub(crate) fn handle(&mut self, now: Duration, orders: Orders, event: Event) -> (Vec<Effect>, Task) {
        let host = &mut self.host;
        (host.now, host.orders) = (now, orders);
        let (role, task) = match std::mem::replace(&mut self.role, Role::Ended) {
            Role::Joining(joining) => joining.handle(host, event),
            Role::Standby(standby) => standby.handle(host, event),
            Role::Owner(owner, phase) => owner.handle(host, *phase, event),
            Role::Ended => unexpected(&event),
        };
        if !matches!(role, Role::Owner(..))
            && let Some(order) = host.take_restart()
        {
            host.acknowledge(order.id, "its host does not own the directory any more");
        }
        self.role = role;
        (std::mem::take(&mut host.effects), task)
    }

    /// Whether the directory has been equal to the region.
    pub(crate) fn has_joined(&self) -> bool {
        self.host.has_joined()
    }
}

fn unexpected(event: &Event) -> ! {
    panic!("{event:?} is not a result of the last task")
}
