//! A provider that breaks one rule: the simulated one with a wrapper. The wrapper misbehaves at the
//! endpoints, at the target's table, or at the connections.

mod endpoint;
mod target;

use std::cell::Cell;
use std::sync::{Arc, Mutex};

use outlive_fabric::conformance::{Harness, Line, Settings, Unable};
use outlive_fabric::testing::TestTarget;
use outlive_fabric::{Admission, FabricError, Ticket};

use self::endpoint::BrokenEndpoint;
use self::target::Lying;
use crate::sim::Sim;

/// One rule that the wrapper breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// None: only the wrapper itself is active.
    None,
    /// Every ninth write is acknowledged but not placed.
    DropsAWrite,
    /// A write with an odd offset and an even length is placed one byte too far.
    PlacesBesideIt,
    /// Writes are extended to whole words (read-modify-write), from the connection's last copy of
    /// each word.
    WritesWholeWords,
    /// Of a gathered write, only the first part is sent.
    ForgetsParts,
    /// Reads longer than 64 KiB end in zeroes.
    CutsLongReads,
    /// The checksum of a longer range omits its last byte.
    SumsTooLittle,
    /// The longest accepted operation is one byte shorter than announced.
    RefusesTheLongest,
    /// An empty operation is refused.
    RefusesNothingAtAll,
    /// Two completions that arrive together are swapped.
    SwapsCompletions,
    /// Operations are lost if more than 100 are outstanding.
    ForgetsBeyondItsWindow,
    /// A write completes when it is posted, but is sent only with the next operation.
    AcknowledgesBeforePlacing,
    /// A repeated read returns the result of the first one.
    ReadsStale,
    /// One byte after the end of a range can be accessed.
    BoundsAreOneTooWide,
    /// The last byte of a range cannot be accessed.
    BoundsAreOneTooNarrow,
    /// Connections with read rights can write.
    ReadersMayWrite,
    /// Every key is accepted.
    AcceptsAnyKey,
    /// A refusal ends the connection.
    RefusalsEndConnections,
    /// A persist is acknowledged without a flush.
    PersistsNothing,
    /// Only a connection's first 32 KiB of each range are flushed.
    PersistsTooLittle,
    /// A persist that the medium cannot promise succeeds.
    PromisesPersistence,
    /// Operations that the medium refuses are acknowledged.
    HidesFailedMedia,
    /// A failed flush is acknowledged. Later writes are still refused.
    HidesFailedFlushes,
    /// A stop is confirmed before it is complete.
    ConfirmsStopsEarly,
    /// A stop ends all connections.
    StopsEverybody,
    /// The initiator does not learn why it was stopped.
    HidesWhyItStopped,
    /// Operations in flight at the end of a connection are reported as placed.
    AssumesPlaced,
    /// A wait with nothing in flight that exceeds the time-out reports the connection as lost.
    GivesUpIdle,
    /// A ticket can be used twice.
    TicketsAreGoodTwice,
    /// Redeeming another ticket reports success but changes nothing.
    IgnoresOtherTickets,
    /// The initiator does not check the target's proof.
    TrustsImpostors,
    /// The welcome always contains the first incarnation.
    TellsAnOldIncarnation,
    /// Dropping an endpoint leaves its connection open.
    LeavesConnectionsOpen,
    /// A wait with nothing outstanding returns an error.
    FailsIdleWaits,
    /// Completions are delivered twice.
    CompletesTwice,
}

thread_local! {
    /// Thread-local, because every case runs in its own thread and creates its target there.
    static BUG: Cell<Bug> = const { Cell::new(Bug::None) };
}

/// Targets that this thread creates from now on have this bug.
pub(crate) fn switch_on(bug: Bug) {
    BUG.set(bug);
}

pub(crate) struct Broken {
    sim: Sim,
    target: Arc<Lying>,
}

impl Harness for Broken {
    type Endpoint = BrokenEndpoint;

    fn serve(target: Arc<TestTarget>, settings: Settings) -> Self {
        let target = Arc::new(Lying {
            bug: BUG.get(),
            target,
            twice: Mutex::default(),
            open: Arc::default(),
        });
        let admission: Arc<dyn Admission> = Arc::<Lying>::clone(&target);
        Self {
            sim: Sim::serving(admission, settings),
            target,
        }
    }

    fn connect(&self, ticket: &Ticket) -> Result<BrokenEndpoint, FabricError> {
        if self.target.bug == Bug::TrustsImpostors {
            let mut theirs = ticket.clone();
            theirs.secret = self.target.challenged(ticket);
            return Ok(BrokenEndpoint::new(self.sim.connect(&theirs)?, self.target.bug));
        }
        Ok(BrokenEndpoint::new(self.sim.connect(ticket)?, self.target.bug))
    }

    fn connect_blindly(&self, ticket: &Ticket) -> Result<(), FabricError> {
        self.sim.connect_blindly(ticket)
    }

    fn connect_on_a_line(&self, ticket: &Ticket) -> Result<(BrokenEndpoint, Box<dyn Line>), Unable> {
        let (endpoint, line) = self.sim.connect_on_a_line(ticket)?;
        Ok((BrokenEndpoint::new(endpoint, self.target.bug), line))
    }

    fn shut_down(&self) {
        self.sim.shut_down();
    }
}
