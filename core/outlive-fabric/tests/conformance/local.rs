//! Memory that the initiator shares with its target.

use std::sync::Arc;

use outlive_fabric::conformance::{Harness, Line, Settings, Unable};
use outlive_fabric::local::LocalEndpoint;
use outlive_fabric::testing::{Memory, TestTarget};
use outlive_fabric::{FabricError, Ticket};

use crate::tcp::Plain;

/// As with adapters, and for the same reasons: writes pass no code of the target.
pub(crate) const UNABLE: [&str; 11] = crate::verbs::UNABLE;

pub(crate) struct Local(Plain);

impl Harness for Local {
    type Endpoint = LocalEndpoint;

    fn memory(len: usize) -> Arc<Memory> {
        Memory::shared(len)
    }

    fn serve(target: Arc<TestTarget>, settings: Settings) -> Self {
        Self(Plain::serve(target, settings))
    }

    fn connect(&self, ticket: &Ticket) -> Result<LocalEndpoint, FabricError> {
        self.0.connect(ticket).map(LocalEndpoint::eager)
    }

    fn connect_blindly(&self, ticket: &Ticket) -> Result<(), FabricError> {
        self.0.connect_blindly(ticket)
    }

    fn connect_on_a_line(&self, _: &Ticket) -> Result<(LocalEndpoint, Box<dyn Line>), Unable> {
        Err(Unable::because("writes cross no line"))
    }

    fn shut_down(&self) {
        self.0.shut_down();
    }
}
