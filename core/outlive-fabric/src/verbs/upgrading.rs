//! A connection that works over TCP until its target has [cached](super::cache) the region, and
//! then moves to RDMA.
//!
//! The steps of attaching travel between the caller's operations. The caller sees one numbering of
//! operations and one descriptor throughout.

mod attempt;

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::epoll::{self, EventData, EventFlags};

use self::attempt::{Attempt, Next};
use super::connect::Attached;
use super::endpoint::MAX_OP_BYTES;
use super::{Buffer, VerbsEndpoint, VerbsError};
use crate::proof::Proof;
use crate::tcp::{ConnectOptions, Rdma, TcpEndpoint};
use crate::wait::any_of;
use crate::{
    Completion, Contact, Endpoint, FabricError, OpId, Outcome, Pulse, Refusal, RemoteKey, SessionInfo, Ticket,
};

/// See the module.
pub(crate) struct Upgrading {
    /// Exactly one of these two is present.
    tcp: Option<TcpEndpoint>,
    verbs: Option<VerbsEndpoint>,
    attempt: Attempt,
    /// While a step of the attempt is outstanding: the caller's last operation before it.
    step_after: Option<u64>,
    answer: Option<Result<Vec<u8>, Refusal>>,
    /// The target expects the proof of the connection's first ticket.
    proof: Proof,
    options: ConnectOptions,
    keeps_unsent: bool,
    readiness: OwnedFd,
    /// Whether that is also readable while the socket accepts bytes.
    watches_output: bool,
    posted: u64,
    delivered: u64,
    /// Empty between calls, and kept to reuse its allocation.
    completions: Vec<Completion>,
}

impl Upgrading {
    /// Whether a connection may work over TCP until `error` has passed.
    pub(crate) fn can_wait(error: &VerbsError, options: &ConnectOptions) -> bool {
        match error {
            VerbsError::Loading => true,
            VerbsError::Uncached(_) => options.rdma != Rdma::Require,
            _ => false,
        }
    }

    pub(crate) fn new(tcp: TcpEndpoint, error: &VerbsError, options: &ConnectOptions) -> io::Result<Self> {
        show_fallback(&tcp, error);
        Ok(Self {
            readiness: any_of(&[tcp.as_fd()])?,
            proof: *tcp.adapter_proof(),
            tcp: Some(tcp),
            verbs: None,
            attempt: Attempt::after(error),
            step_after: None,
            answer: None,
            options: options.clone(),
            keeps_unsent: false,
            watches_output: false,
            posted: 0,
            delivered: 0,
            completions: Vec::new(),
        })
    }

    fn inner(&self) -> &dyn Endpoint {
        match &self.tcp {
            Some(tcp) => tcp,
            None => self.verbs.as_ref().expect("one is present"),
        }
    }

    /// Calls the endpoint in use.
    fn with<T>(&mut self, call: impl FnOnce(&mut dyn Endpoint) -> T) -> T {
        let result = match &mut self.tcp {
            Some(tcp) => call(tcp),
            None => call(self.verbs.as_mut().expect("one is present")),
        };
        // An epoll descriptor never becomes writable, so it shows room in the socket as input.
        let is_full = self.tcp.as_ref().is_some_and(TcpEndpoint::is_full);
        if std::mem::replace(&mut self.watches_output, is_full) != is_full
            && let Some(socket) = self.socket()
        {
            let output = if is_full {
                EventFlags::OUT
            } else {
                EventFlags::empty()
            };
            // Without this, the bytes are sent at the next poll.
            let _ = epoll::modify(
                &self.readiness,
                socket,
                EventData::new_u64(0),
                EventFlags::IN | output,
            );
        }
        result
    }

    /// Advances the attempt. An operation must follow, so that the caller polls for the answer.
    fn advance(&mut self) -> Result<(), FabricError> {
        let Some(tcp) = &mut self.tcp else { return Ok(()) };
        let attempt = std::mem::replace(&mut self.attempt, Attempt::Over);
        let next;
        (self.attempt, next) = match attempt.advance(&mut self.answer, tcp, self.proof) {
            Ok(advanced) => advanced,
            Err(error) if self.options.rdma == Rdma::Require && !Self::can_wait(&error, &self.options) => {
                return Err(FabricError::Adapter(error));
            }
            Err(error) => {
                show_fallback(tcp, &error);
                (Attempt::after(&error), Next::Nothing)
            }
        };
        match next {
            Next::Nothing => {}
            Next::Send(step) => {
                self.step_after = Some(self.posted);
                tcp.begin_attach(step)?;
            }
            Next::Switch(attached) => self.switch(*attached).map_err(FabricError::Lost)?,
        }
        Ok(())
    }

    fn switch(&mut self, attached: Attached) -> io::Result<()> {
        epoll::add(
            &self.readiness,
            &attached.queue,
            EventData::new_u64(0),
            EventFlags::IN,
        )?;
        self.verbs = self
            .tcp
            .take()
            .map(|tcp| VerbsEndpoint::new(attached, tcp, self.options.clone()));
        if self.keeps_unsent {
            self.keep_unsent();
        }
        tracing::info!("data goes by RDMA from now on");
        Ok(())
    }

    fn post(
        &mut self,
        post: impl FnOnce(&mut dyn Endpoint) -> Result<OpId, FabricError>,
    ) -> Result<OpId, FabricError> {
        self.advance()?;
        self.with(post)?;
        self.posted += 1;
        Ok(OpId(self.posted))
    }

    /// Numbers the completions that `take` gets, and keeps the answer to a step for the attempt.
    fn deliver(
        &mut self,
        into: &mut Vec<Completion>,
        take: impl FnOnce(&mut dyn Endpoint, &mut Vec<Completion>) -> Result<usize, FabricError>,
    ) -> Result<usize, FabricError> {
        let (mut taken, before) = (std::mem::take(&mut self.completions), into.len());
        self.with(|inner| take(inner, &mut taken))?;
        for Completion { result, .. } in taken.drain(..) {
            if self
                .step_after
                .take_if(|after| *after == self.delivered)
                .is_some()
            {
                self.answer = Some(result.map(|outcome| match outcome {
                    Outcome::Read(bytes) => bytes,
                    _ => Vec::new(),
                }));
            } else {
                self.delivered += 1;
                into.push(Completion {
                    op: OpId(self.delivered),
                    result,
                });
            }
        }
        self.completions = taken;
        Ok(into.len() - before)
    }
}

fn show_fallback(tcp: &TcpEndpoint, error: &VerbsError) {
    let reason = error.to_string();
    if tcp.route.lock().fallback.replace(reason.clone()) != Some(reason) {
        tracing::info!(%error, "data goes over TCP");
    }
}

impl Endpoint for Upgrading {
    fn session(&self) -> &SessionInfo {
        self.inner().session()
    }

    fn post_write(
        &mut self,
        key: RemoteKey,
        offset: u64,
        parts: &[IoSlice<'_>],
    ) -> Result<OpId, FabricError> {
        self.post_write_from(key, offset, parts, &[])
    }

    fn post_write_from(
        &mut self,
        key: RemoteKey,
        offset: u64,
        parts: &[IoSlice<'_>],
        buffers: &[Buffer],
    ) -> Result<OpId, FabricError> {
        self.post(|inner| inner.post_write_from(key, offset, parts, buffers))
    }

    fn borrows(&self) -> bool {
        self.inner().borrows()
    }

    fn end_loans(&mut self) -> Result<(), FabricError> {
        self.with(|inner| inner.end_loans())
    }

    fn post_read(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.post(|inner| inner.post_read(key, offset, len))
    }

    fn post_checksum(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.post(|inner| inner.post_checksum(key, offset, len))
    }

    fn post_persist(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<OpId, FabricError> {
        self.post(|inner| inner.post_persist(key, offset, len))
    }

    fn flush(&mut self) -> Result<(), FabricError> {
        self.with(|inner| inner.flush())
    }

    fn poll(&mut self, completions: &mut Vec<Completion>) -> Result<usize, FabricError> {
        self.deliver(completions, |inner, into| inner.poll(into))
    }

    fn wait(&mut self, completions: &mut Vec<Completion>, timeout: Duration) -> Result<usize, FabricError> {
        let began = Instant::now();
        loop {
            let left = timeout.saturating_sub(began.elapsed());
            let count = self.deliver(completions, |inner, into| inner.wait(into, left))?;
            if count > 0 || began.elapsed() >= timeout {
                return Ok(count);
            }
        }
    }

    fn read(
        &mut self,
        key: RemoteKey,
        offset: u64,
        into: &mut [u8],
        arrived: &mut dyn FnMut(&[u8]),
    ) -> Result<Result<(), Refusal>, FabricError> {
        self.advance()?;
        let timeout = self.options.op_timeout;
        // The read would take the step's answer for its own.
        while self.step_after.is_some() {
            self.deliver(&mut Vec::new(), |inner, into| inner.wait(into, timeout))?;
        }
        self.with(|inner| inner.read(key, offset, into, arrived))
    }

    fn pulse(&mut self, key: RemoteKey) -> Result<Option<Pulse>, FabricError> {
        self.with(|inner| inner.pulse(key))
    }

    /// The target refuses this from the moment at which it expects the adapter.
    fn redeem(&mut self, ticket: &Ticket) -> Result<(), FabricError> {
        self.with(|inner| inner.redeem(ticket))
    }

    fn outstanding(&self) -> usize {
        self.inner()
            .outstanding()
            .saturating_sub(self.step_after.is_some().into())
    }

    fn silent_for(&self) -> Duration {
        self.inner().silent_for()
    }

    fn set_timeout(&mut self, timeout: Duration) {
        self.options.op_timeout = timeout;
        self.with(|inner| inner.set_timeout(timeout));
    }

    fn keep_unsent(&mut self) {
        self.keeps_unsent = true;
        self.with(|inner| inner.keep_unsent());
    }

    fn track_contact(&mut self, contact: &Contact) {
        self.with(|inner| inner.track_contact(contact));
    }

    fn has_unsent(&self) -> bool {
        self.inner().has_unsent()
    }

    fn readiness(&self) -> Option<BorrowedFd<'_>> {
        Some(self.readiness.as_fd())
    }

    fn socket(&self) -> Option<BorrowedFd<'_>> {
        self.inner().socket()
    }

    fn max_op_bytes(&self) -> u32 {
        self.inner().max_op_bytes().min(MAX_OP_BYTES)
    }
}
