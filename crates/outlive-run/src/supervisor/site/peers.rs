//! What the manager knows of the other hosts. A host asks only after a failure and at its end, and
//! never takes silence for an answer.

use std::cell::Cell;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use outlive::status::{MemberState, MemberView};
use outlive::{Error, Session};

use crate::supervisor::options::RunOptions;
use crate::supervisor::threads::spawn;

/// An answer that came too late for its caller serves the next one for so long.
const FRESH_FOR: Duration = Duration::from_secs(3);
/// How long a host waits for an answer while it has no program to start.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);
/// The same for a host that is about to exit.
const ENDS_WITHIN: Duration = Duration::from_secs(2);

type Answer = (Instant, Vec<MemberView>);

pub(in crate::supervisor) struct Peers {
    session: Session,
    name: String,
    own_address: String,
    /// At most one question is under way.
    question: Cell<Option<Receiver<Answer>>>,
}

impl Peers {
    pub(in crate::supervisor) fn new(session: &Session, options: &RunOptions) -> Self {
        Self {
            session: session.clone(),
            name: options.name.clone(),
            own_address: options.address.clone(),
            question: Cell::default(),
        }
    }

    /// The other hosts, or none during a pause. `None` if no manager answers in this time.
    pub(in crate::supervisor) fn within(&self, time: Duration) -> Option<Vec<MemberView>> {
        let question = self.question.take().or_else(|| self.ask())?;
        match question.recv_timeout(time) {
            Ok((at, peers)) if at.elapsed() < FRESH_FOR => return Some(peers),
            Ok(_) => return self.within(time),
            Err(RecvTimeoutError::Timeout) => self.question.set(Some(question)),
            Err(RecvTimeoutError::Disconnected) => {}
        }
        None
    }

    /// The hosts that are ready to run the program, and may. `None` if no manager answers.
    pub(in crate::supervisor) fn standbys(&self) -> Option<Vec<MemberView>> {
        Some(
            self.within(ANSWERS_WITHIN)?
                .into_iter()
                .filter(stands_by)
                .collect(),
        )
    }

    pub(in crate::supervisor) fn has_standby(&self) -> Option<bool> {
        self.standbys().map(|standbys| !standbys.is_empty())
    }

    /// False if no manager says so at once.
    pub(in crate::supervisor) fn have_all_ended(&self) -> bool {
        let has_ended = |host: &MemberView| matches!(host.state, MemberState::Stopped | MemberState::Gone);
        self.within(ENDS_WITHIN)
            .is_some_and(|hosts| hosts.iter().all(has_ended))
    }

    fn ask(&self) -> Option<Receiver<Answer>> {
        let (session, name, own) = (self.session.clone(), self.name.clone(), self.own_address.clone());
        let (answer, question) = channel();
        let ask = move || {
            let pairs = match session.status() {
                Err(Error::Unreachable { .. }) => return,
                status => status.map(|status| status.pairs).unwrap_or_default(),
            };
            let pair = pairs
                .into_iter()
                .filter(|pair| pair.name == name && !pair.is_paused);
            let hosts = pair.flat_map(|pair| pair.members.into_iter().chain(pair.others));
            drop(answer.send((Instant::now(), hosts.filter(|it| it.address != own).collect())));
        };
        spawn("run-peers", ask).ok().map(|()| question)
    }
}

pub(in crate::supervisor) fn stands_by(host: &MemberView) -> bool {
    host.state == MemberState::Backup && host.why.is_empty()
}
