//! The supervisor: it carries out the effects and tasks of the [machine](crate::machine) on this
//! host, and tells it their results.
//!
//! Every host runs the same supervisor with the same arguments. The region decides which one owns
//! the directory.

mod hooks;
mod host;
mod joining;
mod monitors;
mod network;
mod observer;
mod options;
mod owner;
mod protection;
mod run;
mod site;
mod standby;
mod state;
mod surroundings;

use std::sync::mpsc::Receiver;

use outlive::layers::{Content, Declaration};
use outlive::{RegionSpec, Session};
use outlive_directory::clock;

pub use self::monitors::check::Check;
pub use self::network::forwarding::Forwarding;
pub use self::observer::Observer;
pub use self::options::{RunOptions, Supervision};
pub use self::site::orders::Order;
pub use crate::error::SupervisorError;
pub use crate::launch::Hostname;
pub use crate::machine::Outcome;
pub use crate::machine::restarts::Failure;
pub use crate::notice::Notice;
pub use crate::service::ServiceError;
pub use crate::service::container::engine::Engine;
pub use crate::service::managed::{Managed, put_back};

use self::hooks::Hooks;
use self::host::Host;
use self::joining::Joining;
use self::owner::Owner;
use self::standby::Standby;
use crate::machine::{Effect, Event, Machine, Task};

/// Runs the program on this host whenever it is the owner of the directory, until the program has
/// succeeded, or an order says so. If the region must be created, `new_region` may change its
/// specification first, for example its [copies](RegionSpec::copies).
///
/// # Errors
/// What makes running the program impossible: [`SupervisorError`] says what to do.
pub fn supervise(
    session: &Session,
    options: &RunOptions,
    supervision: &Supervision,
    new_region: &dyn Fn(RegionSpec) -> RegionSpec,
    orders: Receiver<Order>,
    tell: &dyn Fn(Notice),
) -> Result<Outcome, SupervisorError> {
    let session = session.declaring(Declaration::of(Content::Directory));
    outlive::register_raw_format(outlive_directory::RAW_FORMAT);
    let (host, config, reporter) = Host::set_up(session, options, supervision, orders, tell)?;
    let mut supervisor = Supervisor {
        hooks: Hooks::new(&host),
        joining: Joining::new(new_region),
        host,
        role: Role::None,
    };
    let mut machine = Machine::new(config);
    let outcome = supervisor.drive(&mut machine);
    let outcome = joining::conclude(&supervisor.host, outcome, machine.has_joined());
    reporter.leave(outcome.as_ref().err().map(ToString::to_string).as_deref());
    outcome
}

struct Supervisor<'a> {
    role: Role,
    host: Host<'a>,
    hooks: Hooks,
    joining: Joining<'a>,
}

/// What this host has open for the machine's present role.
enum Role {
    None,
    Standby(Box<Standby>),
    Owner(Box<Owner>),
}

impl Supervisor<'_> {
    fn drive(&mut self, machine: &mut Machine) -> Result<Outcome, SupervisorError> {
        let mut event = Event::Done;
        loop {
            let (effects, task) = machine.handle(clock::now(), self.host.orders.take(), event);
            effects.into_iter().for_each(|effect| self.apply(effect));
            self.host.pass_on_addresses();
            event = match task {
                Task::Exit(outcome) => return outcome,
                task => self.perform(task).unwrap_or_else(Event::Failed),
            };
        }
    }

    fn apply(&mut self, effect: Effect) {
        let host = &mut self.host;
        match (effect, &mut self.role) {
            (Effect::Say(notice), _) => (host.tell)(*notice),
            (Effect::SayRetrying(problem), _) => host.say_retrying(problem),
            (Effect::Warn(topic, warning), _) => host.warn(topic, warning),
            (Effect::Show(topic, warning), _) => _ = host.state.warn(topic, warning),
            (Effect::Report(doing), _) => host.state.set(doing),
            (Effect::ReportFinished, _) => host.state.finish(),
            (Effect::ReportKilled, _) => host.state.note_killed(true),
            (Effect::Acknowledge(answer), _) => host.state.acknowledge(answer),
            (Effect::Admit(clients), _) => host.admit(clients),
            (Effect::Release { may_be_needless }, _) => self.hooks.release(host, may_be_needless),
            (Effect::Joined, _) => {
                host.forget_retries();
                host.service.keep_first_start();
            }
            (Effect::StopFollowing { is_orderly }, role) => {
                if let Role::Standby(standby) = std::mem::replace(role, Role::None) {
                    standby.stop(host, is_orderly);
                }
            }
            (Effect::Vacate(put_back), role) => {
                if let Role::Owner(owner) = std::mem::replace(role, Role::None) {
                    owner.vacate(host, put_back);
                }
            }
            (effect, Role::Owner(owner)) => owner.apply(host, effect),
            (effect, _) => unreachable!("only an owner has the effect {effect:?}"),
        }
    }

    fn perform(&mut self, task: Task) -> Result<Event, SupervisorError> {
        let (host, joining) = (&mut self.host, &mut self.joining);
        let (role, event) = match (task, std::mem::replace(&mut self.role, Role::None)) {
            (Task::Pause(time), role) => {
                host.orders.await_stop(time);
                (role, Ok(Event::Done))
            }
            (Task::FindRegion, role) => (role, joining.find_region(host)),
            (Task::Survey, role) => (role, joining.survey(host)),
            (Task::Recover { error, has_joined }, role) => {
                (role, Ok(joining.recover(host, error, has_joined)))
            }
            (Task::Open { has_joined }, _) => joining::open(host, has_joined)?,
            (Task::Follow { has_joined }, _) => {
                joining.refuse_unfilled()?;
                protection::prepare_gate(host);
                let standby = Standby::start(host, has_joined)?;
                (Role::Standby(Box::new(standby)), Ok(Event::Following))
            }
            (Task::Read(read), Role::Standby(mut standby)) => {
                let event = standby.read(host, read);
                (Role::Standby(standby), event)
            }
            (
                Task::TakeOver {
                    notes_from,
                    has_joined,
                },
                Role::Standby(standby),
            ) => standby.take_over(host, notes_from, has_joined)?,
            (task, Role::Owner(mut owner)) => {
                let event = owner.perform(host, task);
                (Role::Owner(owner), event)
            }
            (task, _) => unreachable!("the task {task:?} does not suit this host's role"),
        };
        self.role = role;
        event
    }
}

/// The role after a task that may change it, and the result of that task.
type Changed = (Role, Result<Event, SupervisorError>);
