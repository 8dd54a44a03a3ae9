//! The process of the service `outlive-start@`: it waits for `outlive start`, and calls systemd.

use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use outlive::Session;
use outlive::status::MemberState;
use outlive_server::health::views::members;

use crate::commands::service::systemd;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::running::Process;
use crate::{member, service, spool};

/// Interval between two calls during a start. They show the manager that this host is alive.
const CALL_EVERY: Duration = Duration::from_secs(1);
/// How long a member that has reported its end may take to exit.
const EXITS_WITHIN: Duration = Duration::from_secs(30);

/// Runs until a signal ends it, or the manager refuses it.
pub(super) fn run(name: &str, unit: &str, invocation: &Invocation) -> Result<(), Failure> {
    service::ready(&format!("waits for `outlive start {name}`"));
    let session = member::wait_for(&[Exit::Unreachable], || invocation.session())?;
    let (mut done_id, mut failure) = (0, String::new());
    let mut starting = None;
    loop {
        let call = || Ok(session.await_start(name, done_id, &failure)?);
        let Some(id) = member::wait_for(&[Exit::Unreachable], call)? else {
            continue;
        };
        // The outcome of an order that has timed out says nothing about a later one.
        starting.take_if(|(earlier, _)| *earlier != id);
        let (_, outcome) = starting.get_or_insert_with(|| (id, begin(&session, name, unit)));
        (done_id, failure) = match outcome.recv_timeout(CALL_EVERY) {
            Ok(outcome) => (id, outcome.err().unwrap_or_default()),
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => (id, "its starter has failed".to_owned()),
        };
    }
}

/// Starts the unit on another thread, because a first start copies the whole directory.
fn begin(session: &Session, name: &str, unit: &str) -> Receiver<Result<(), String>> {
    spool::say(&format!("starting {unit}, as an operator has ordered"));
    let (session, name, unit) = (session.clone(), name.to_owned(), unit.to_owned());
    let (done, outcome) = sync_channel(1);
    thread::spawn(move || {
        let started = await_stopped_member(&session, &name).and_then(|()| systemd::try_start("start", &unit));
        // A later order may have taken this one's place.
        drop(done.send(started));
    });
    outcome
}

/// `outlive stop` can return just before the member here exits. Until then systemd would ignore a
/// start, and report success.
fn await_stopped_member(session: &Session, name: &str) -> Result<(), String> {
    let pairs = session.status().map_err(|error| error.to_string())?.pairs;
    let all = || pairs.iter().filter(|it| it.name == name).flat_map(members);
    let stopped = all().filter(|it| it.state == MemberState::Stopped);
    // After a reboot, a new member may have the process id of a stopped one.
    let lives = |id, host| all().any(|it| it.state.lives() && (it.process_id, &it.host_name) == (id, host));
    for member in stopped.filter(|it| !lives(it.process_id, &it.host_name)) {
        let process = Process::of_member(name, member);
        if process.is_some_and(|it| !it.ends_within(EXITS_WITHIN).unwrap_or(false)) {
            let id = member.process_id;
            return Err(format!(
                "process {id} has stopped, but still runs: its log says what it waits for"
            ));
        }
    }
    Ok(())
}
