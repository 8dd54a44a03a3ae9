//! The initiator's side.

use std::collections::{HashMap, VecDeque};
use std::io::IoSlice;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use outlive_fabric::sim::SimEndpoint;
use outlive_fabric::{
    Completion, Endpoint, FabricError, OpId, Outcome, Refusal, RemoteKey, SessionInfo, Ticket,
};

use super::Bug;

pub(crate) struct BrokenEndpoint {
    /// `None` after the connection was left open.
    inner: Option<SimEndpoint>,
    bug: Bug,
    session: SessionInfo,
    /// A write that was acknowledged but not sent yet.
    held: Option<(RemoteKey, u64, Vec<u8>)>,
    /// The caller's number for each operation that was posted to `inner`.
    numbers: VecDeque<OpId>,
    last_op: u64,
    made_up: Vec<Completion>,
    reads: VecDeque<(RemoteKey, u64, u32)>,
    seen: HashMap<(RemoteKey, u64, u32), Vec<u8>>,
    is_over: bool,
}

impl BrokenEndpoint {
    pub(super) fn new(inner: SimEndpoint, bug: Bug) -> Self {
        let mut session = inner.session().clone();
        if bug == Bug::TellsAnOldIncarnation {
            session.incarnation = 1;
        }
        Self {
            inner: Some(inner),
            bug,
            session,
            held: None,
            numbers: VecDeque::new(),
            last_op: 0,
            made_up: Vec::new(),
            reads: VecDeque::new(),
            seen: HashMap::new(),
            is_over: false,
        }
    }

    fn inner(&mut self) -> &mut SimEndpoint {
        self.inner.as_mut().expect("it is taken when dropped")
    }

    fn number(&mut self, is_inside: bool) -> OpId {
        self.last_op += 1;
        let op = OpId(self.last_op);
        if is_inside {
            self.numbers.push_back(op);
        }
        op
    }

    /// Sends the write that was acknowledged before.
    fn send_held(&mut self) -> Result<(), FabricError> {
        if let Some((key, offset, bytes)) = self.held.take() {
            self.inner().post_write(key, offset, &[IoSlice::new(&bytes)])?;
            // The caller already has this write's completion, so 0 marks the second one to be
            // dropped.
            self.numbers.push_back(OpId(0));
        }
        Ok(())
    }

    fn before_a_post(&mut self) -> Result<(), FabricError> {
        if self.is_over {
            return Err(FabricError::Lost(std::io::ErrorKind::ConnectionReset.into()));
        }
        self.send_held()
    }

    fn deliver(
        &mut self,
        arrived: Result<usize, FabricError>,
        mut inside: Vec<Completion>,
        completions: &mut Vec<Completion>,
    ) -> Result<usize, FabricError> {
        let before = completions.len();
        completions.append(&mut self.made_up);
        if self.bug == Bug::SwapsCompletions && inside.len() > 1 {
            let last = inside.len() - 1;
            inside.swap(0, last);
            self.numbers.swap(0, last);
        }
        for mut completion in inside {
            completion.op = self.numbers.pop_front().expect("each was numbered");
            self.bend(&mut completion);
            if completion.op != OpId(0) {
                completions.push(completion.clone());
            }
            if self.bug == Bug::CompletesTwice {
                completions.push(completion);
            }
        }
        let arrived = arrived.map_err(|error| self.bend_error(error, completions));
        match completions.len() - before {
            0 => arrived.map(|_| 0),
            count => Ok(count),
        }
    }

    fn bend(&mut self, completion: &mut Completion) {
        if self.bug == Bug::RefusalsEndConnections && completion.result.is_err() {
            self.is_over = true;
        }
        let Ok(Outcome::Read(bytes)) = &mut completion.result else {
            return;
        };
        if self.bug == Bug::CutsLongReads && bytes.len() > 65_536 {
            bytes[65_536..].fill(0);
        }
        if self.bug == Bug::ReadsStale
            && let Some(asked) = self.reads.pop_front()
        {
            *bytes = self.seen.entry(asked).or_insert_with(|| bytes.clone()).clone();
        }
    }

    fn bend_error(&mut self, error: FabricError, completions: &mut Vec<Completion>) -> FabricError {
        match (self.bug, error) {
            (Bug::AssumesPlaced, error) => {
                let missing = self.numbers.drain(..);
                completions.extend(missing.map(|op| Completion {
                    op,
                    result: Ok(Outcome::Placed),
                }));
                error
            }
            (Bug::HidesWhyItStopped, FabricError::Stopped(_)) => {
                FabricError::Lost(std::io::ErrorKind::ConnectionReset.into())
            }
            (_, error) => error,
        }
    }
}

impl Endpoint for BrokenEndpoint {
    fn session(&self) -> &SessionInfo {
        &self.session
    }

    fn post_write(
        &mut self,
        key: RemoteKey,
        offset: u64,
        parts: &[IoSlice<'_>],
    ) -> Result<OpId, FabricError> {
        self.before_a_post()?;
        let bug = self.bug;
        let made_up = |this: &mut Self, result| {
            let op = this.number(false);
            this.made_up.push(Completion { op, result });
            Ok(op)
        };
        let mut bytes: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        match bug {
            Bug::DropsAWrite if (self.last_op + 1).is_multiple_of(9) => {
                return made_up(self, Ok(Outcome::Placed));
            }
            Bug::ForgetsBeyondItsWindow if self.numbers.len() > 100 => {
                return made_up(self, Ok(Outcome::Placed));
            }
            Bug::AcknowledgesBeforePlacing => {
                self.held = Some((key, offset, bytes));
                return made_up(self, Ok(Outcome::Placed));
            }
            Bug::RefusesNothingAtAll if bytes.is_empty() => {
                return made_up(self, Err(Refusal::Protocol("no bytes".into())));
            }
            Bug::RefusesTheLongest if bytes.len() == self.max_op_bytes() as usize => {
                let limit = u64::from(self.max_op_bytes());
                let what = "bytes in one operation".into();
                return made_up(self, Err(Refusal::Limit { what, limit }));
            }
            Bug::ForgetsParts => bytes.truncate(parts.first().map_or(0, |part| part.len())),
            _ => {}
        }
        self.inner().post_write(key, offset, &[IoSlice::new(&bytes)])?;
        Ok(self.number(true))
    }

    fn post_read(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.before_a_post()?;
        self.reads.push_back((key, offset, len));
        self.inner().post_read(key, offset, len)?;
        Ok(self.number(true))
    }

    fn post_checksum(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.before_a_post()?;
        let forgotten = u32::from(self.bug == Bug::SumsTooLittle && len > 1000);
        self.inner().post_checksum(key, offset, len - forgotten)?;
        Ok(self.number(true))
    }

    fn post_persist(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<OpId, FabricError> {
        self.before_a_post()?;
        self.inner().post_persist(key, offset, len)?;
        Ok(self.number(true))
    }

    fn flush(&mut self) -> Result<(), FabricError> {
        self.inner().flush()
    }

    fn poll(&mut self, completions: &mut Vec<Completion>) -> Result<usize, FabricError> {
        let mut inside = Vec::new();
        let polled = self.inner().poll(&mut inside);
        self.deliver(polled, inside, completions)
    }

    fn wait(&mut self, completions: &mut Vec<Completion>, timeout: Duration) -> Result<usize, FabricError> {
        let mut inside = Vec::new();
        let timeout = if self.made_up.is_empty() {
            timeout
        } else {
            Duration::ZERO
        };
        let is_idle = self.numbers.is_empty() && self.made_up.is_empty();
        let waited = self.inner().wait(&mut inside, timeout);
        let gives_up = match self.bug {
            Bug::FailsIdleWaits => is_idle,
            Bug::GivesUpIdle => is_idle && timeout > Duration::from_millis(300),
            _ => false,
        };
        if gives_up && matches!(waited, Ok(0)) {
            return Err(FabricError::TimedOut { ms: 0 });
        }
        self.deliver(waited, inside, completions)
    }

    fn redeem(&mut self, ticket: &Ticket) -> Result<(), FabricError> {
        if self.bug != Bug::IgnoresOtherTickets {
            self.inner().redeem(ticket)?;
            self.session = self.inner().session().clone();
        }
        Ok(())
    }

    fn outstanding(&self) -> usize {
        self.numbers.len() + self.made_up.len()
    }

    fn readiness(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn max_op_bytes(&self) -> u32 {
        self.inner.as_ref().map_or(0, Endpoint::max_op_bytes)
    }
}

impl Drop for BrokenEndpoint {
    fn drop(&mut self) {
        if self.bug == Bug::LeavesConnectionsOpen {
            std::mem::forget(self.inner.take());
        }
    }
}
