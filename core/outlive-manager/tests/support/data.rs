//! Data connections that use a grant.

use outlive_fabric::tcp::{self, ConnectOptions};
use outlive_fabric::{
    Completion, Endpoint, ExposedPart, FabricError, Outcome, Refusal, RegionId, RemoteKey, Rights, Terms,
    Ticket, TicketId, TicketSecret,
};
use outlive_proto::v1::Opened;

use super::PATIENCE;

/// The ticket of a grant.
pub fn ticket(opened: &Opened) -> Ticket {
    let region = &opened.region.as_ref().expect("a grant tells the region").id;
    Ticket {
        id: TicketId(opened.ticket_id.as_slice().try_into().unwrap()),
        secret: TicketSecret::take_from(opened.ticket_secret.clone()).unwrap(),
        terms: Terms {
            identity: opened.identity.clone(),
            region: RegionId(region.as_slice().try_into().unwrap()),
            generation: opened.generation,
            rights: if opened.writable {
                Rights::ReadWrite
            } else {
                Rights::Read
            },
            incarnation: opened.incarnation,
        },
    }
}

/// A data connection to one region.
pub struct Data {
    endpoint: Box<dyn Endpoint>,
    pub key: RemoteKey,
    pub page: Option<RemoteKey>,
    pub len: u64,
}

impl Data {
    /// Connects with the ticket of a grant.
    pub fn connect(opened: &Opened) -> Result<Self, FabricError> {
        Self::with_ticket(&opened.data_address, &ticket(opened))
    }

    /// Connects with a ticket.
    pub fn with_ticket(address: &str, ticket: &Ticket) -> Result<Self, FabricError> {
        let endpoint = tcp::connect(address, ticket, &ConnectOptions::default())?;
        let part = |part| endpoint_access(&endpoint, part);
        let (key, len) = part(ExposedPart::Data).unwrap();
        let page = part(ExposedPart::Metadata).map(|(key, _)| key);
        Ok(Self {
            endpoint: Box::new(endpoint),
            key,
            page,
            len,
        })
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<Result<(), Refusal>, FabricError> {
        for (at, piece) in (offset..).step_by(1 << 20).zip(bytes.chunks(1 << 20)) {
            self.endpoint
                .post_write(self.key, at, &[std::io::IoSlice::new(piece)])?;
            if let Err(refusal) = self.finish()?.result {
                return Ok(Err(refusal));
            }
        }
        Ok(Ok(()))
    }

    pub fn read(&mut self, offset: u64, len: u64) -> Result<Vec<u8>, FabricError> {
        self.read_key(self.key, offset, len)
    }

    pub fn read_page(&mut self) -> Result<Vec<u8>, FabricError> {
        self.read_key(self.page.expect("a metadata page is granted"), 0, 4096)
    }

    fn read_key(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<Vec<u8>, FabricError> {
        let mut all = Vec::new();
        while (all.len() as u64) < len {
            let step = (len - all.len() as u64).min(1 << 20);
            self.endpoint
                .post_read(key, offset + all.len() as u64, u32::try_from(step).unwrap())?;
            match self.finish()?.result {
                Ok(Outcome::Read(bytes)) => all.extend(bytes),
                other => panic!("a read gave {other:?}"),
            }
        }
        Ok(all)
    }

    /// Waits until the unit has closed the connection, and returns the reason.
    pub fn await_closed(&mut self) -> FabricError {
        loop {
            // Reads keep the connection busy, so that its end is noticed immediately.
            let read = self
                .endpoint
                .post_read(self.key, 0, 1)
                .map(drop)
                .and_then(|()| self.finish().map(drop));
            if let Err(error) = read {
                return error;
            }
        }
    }

    fn finish(&mut self) -> Result<Completion, FabricError> {
        let mut completions = Vec::new();
        let got = self.endpoint.wait(&mut completions, PATIENCE)?;
        assert_eq!(got, 1, "one operation, one completion");
        Ok(completions.remove(0))
    }
}

fn endpoint_access(endpoint: &impl Endpoint, part: ExposedPart) -> Option<(RemoteKey, u64)> {
    let access = endpoint
        .session()
        .access
        .iter()
        .find(|access| access.part == part)?;
    Some((access.key, access.len))
}
