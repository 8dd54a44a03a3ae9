//! What the manager knows of the other hosts. A host asks only after a failure and at its end, and
//! never takes silence for an answer.

use std::cell::Cell;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use outlive::status::{Condition, MemberState, MemberView};
use outlive::{Error, Session};

use crate::machine::{Peer, PeerState};
use crate::supervisor::options::RunOptions;
use crate::threads::spawn;

/// An answer that came too late for its caller serves the next one for so long.
const FRESH_FOR: Duration = Duration::from_secs(3);
/// How long a host whose disk hangs waits for an answer.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);
/// The same for a host that is about to exit.
const ENDS_WITHIN: Duration = Duration::from_secs(2);

type Answer = (Instant, Vec<Peer>);

pub(crate) struct Peers {
    session: Session,
    name: String,
    own_address: String,
    /// At most one question is under way.
    question: Cell<Option<Receiver<Answer>>>,
}

impl Peers {
    pub(crate) fn new(session: &Session, options: &RunOptions) -> Self {
        Self {
            session: session.clone(),
            name: options.name.clone(),
            own_address: options.address.clone(),
            question: Cell::default(),
        }
    }

    /// The other hosts, or none during a pause. `None` if no manager answers in this time.
    pub(crate) fn within(&self, time: Duration) -> Option<Vec<Peer>> {
        let question = self.question.take().or_else(|| self.ask())?;
        match question.recv_timeout(time) {
            Ok((at, peers)) if at.elapsed() < FRESH_FOR => return Some(peers),
            Ok(_) => return self.within(time),
            Err(RecvTimeoutError::Timeout) => self.question.set(Some(question)),
            Err(RecvTimeoutError::Disconnected) => {}
        }
        None
    }

    /// False if no manager says so.
    pub(crate) fn has_standby(&self) -> bool {
        let peers = self.within(ANSWERS_WITHIN);
        peers.is_some_and(|hosts| hosts.iter().any(|it| it.state == PeerState::Ready))
    }

    /// False if no manager says so at once.
    pub(crate) fn have_all_ended(&self) -> bool {
        let peers = self.within(ENDS_WITHIN);
        peers.is_some_and(|hosts| hosts.iter().all(|it| it.state == PeerState::Ended))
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
            drop(answer.send((
                Instant::now(),
                hosts.filter(|it| it.address != own).map(|it| peer(&it)).collect(),
            )));
        };
        spawn("run-peers", ask).ok().map(|()| question)
    }
}

fn peer(host: &MemberView) -> Peer {
    Peer {
        state: match host.state {
            MemberState::Backup if host.why.is_empty() => PeerState::Ready,
            MemberState::Starting => PeerState::Starting,
            MemberState::Stopped | MemberState::Gone => PeerState::Ended,
            _ => PeerState::Other,
        },
        has_program_failed: host.has(Condition::ProgramFailed),
        has_hook_failed: host.has(Condition::HookFailed),
    }
}
