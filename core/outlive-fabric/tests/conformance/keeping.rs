//! A provider whose endpoints keep unsent bytes, so that their posts never wait for the network.

use std::sync::Arc;

use outlive_fabric::conformance::{Harness, Line, Settings, Unable};
use outlive_fabric::testing::{Memory, TestTarget};
use outlive_fabric::{Endpoint, FabricError, Ticket};

pub(crate) struct Keeping<H>(H);

impl<H: Harness> Harness for Keeping<H> {
    type Endpoint = H::Endpoint;

    const READS_CACHE: bool = H::READS_CACHE;

    fn memory(len: usize) -> Arc<Memory> {
        H::memory(len)
    }

    fn serve(target: Arc<TestTarget>, settings: Settings) -> Self {
        Self(H::serve(target, settings))
    }

    fn connect(&self, ticket: &Ticket) -> Result<H::Endpoint, FabricError> {
        let mut endpoint = self.0.connect(ticket)?;
        endpoint.keep_unsent();
        Ok(endpoint)
    }

    fn connect_blindly(&self, ticket: &Ticket) -> Result<(), FabricError> {
        self.0.connect_blindly(ticket)
    }

    fn connect_on_a_line(&self, ticket: &Ticket) -> Result<(H::Endpoint, Box<dyn Line>), Unable> {
        let (mut endpoint, line) = self.0.connect_on_a_line(ticket)?;
        endpoint.keep_unsent();
        Ok((endpoint, line))
    }

    fn shut_down(&self) {
        self.0.shut_down();
    }
}
