//! Tickets for data connections, and the answers that bring them to their owners.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use outlive_fabric::{RegionId, Rights, Terms, Ticket};
use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::{ErrorCode, MemberRole, Opened};

use crate::access::rights::Want;
use crate::limits;
use crate::site::parts::{KnownRegion, Part, ReachedRegion};
use crate::site::units::Units;
use crate::unit::live::WriteTicket;
use crate::unit::managed_unit::{Attachment, ManagedUnit};

/// Returns tickets to their caller, unless it lost its right meanwhile. Revoking an identity
/// takes no region lock, so it can happen between the access check and the tickets. They are
/// then void before the caller gets them.
pub(crate) async fn hand_out(
    units: &Units,
    caller: &Caller,
    want: &Want<'_>,
    region: &ReachedRegion,
    opened: Opened,
) -> Result<Opened, ControlError> {
    let Err(error) = units.authorise(caller, want) else {
        return Ok(opened);
    };
    let former = units.former_parts(region.id);
    for part in region.parts.iter().map(|part| &**part).chain(&former) {
        units
            .confine(&part.attachment, caller.name.as_str(), region.id)
            .await?;
    }
    Err(error)
}

/// Runs a grant of write access. The owner counts as expected from the beginning, so that
/// stopping its previous connections is not reported as a loss. The loss is reported if the
/// grant fails or its tickets are never used.
pub(crate) async fn expecting(
    units: &Arc<Units>,
    region: RegionId,
    parts: &[Arc<Part>],
    generation: u64,
    grant: impl Future<Output = Result<Opened, ControlError>>,
) -> Result<Opened, ControlError> {
    let expected = Expected::on(parts, generation, limits::GRANT);
    let granted = grant.await;
    if granted.is_err() {
        expected.forget();
        units.notify_if_owner_lost(region);
        return granted;
    }
    // The caller does not have the tickets yet, so they cannot have been used.
    expect_owner(units, region, parts, generation, limits::TICKET_VALID);
    granted
}

/// Runs the steps of a close. The owner counts as alive meanwhile, so that stopping its connections
/// is not reported as a loss, unless the close fails.
pub(crate) async fn closing(
    units: &Units,
    region: &ReachedRegion,
    close: impl Future<Output = Result<(), ControlError>>,
) -> Result<(), ControlError> {
    let expected = Expected::on(&region.parts, region.generation, limits::GRANT);
    let closed = close.await;
    expected.forget();
    closed.inspect_err(|_| units.notify_if_owner_lost(region.id))
}

/// Counts a region's owner as alive for a while although its connection is about to be stopped.
/// Its loss is reported if it does not connect again.
pub(crate) fn expect_owner_again(units: &Arc<Units>, region: RegionId, part: &Arc<Part>, generation: u64) {
    let parts = std::slice::from_ref(part);
    expect_owner(units, region, parts, generation, limits::RECONNECT_GRACE);
}

/// Counts an owner as alive for this time. Its loss is reported if it does not connect.
fn expect_owner(units: &Arc<Units>, region: RegionId, parts: &[Arc<Part>], generation: u64, valid: Duration) {
    let expected = Expected::on(parts, generation, valid);
    let units = Arc::clone(units);
    tokio::spawn(async move {
        tokio::time::sleep(valid).await;
        if expected.forget() {
            units.notify_if_owner_lost(region);
        }
    });
}

impl Part {
    /// Makes a ticket for one connection to the region, and stores it at the unit.
    pub(crate) async fn issue_ticket(
        &self,
        caller: &Caller,
        rights: Rights,
        generation: u64,
    ) -> Result<Opened, ControlError> {
        let issuing = self
            .attachment
            .issue_ticket(caller, self.record.id, rights, generation);
        Ok(self.as_member(issuing.await?))
    }

    /// Names what the unit is for the region.
    pub(crate) fn as_member(&self, opened: Opened) -> Opened {
        let role = match self.role {
            None => MemberRole::Unspecified,
            Some(outlive_layout::MemberRole::Mirror) => MemberRole::Mirror,
            Some(outlive_layout::MemberRole::Witness) => MemberRole::Witness,
        };
        Opened {
            role: role.into(),
            ..opened
        }
    }
}

impl Attachment {
    /// Makes a ticket for one connection to a region or the catalog, and stores it at the unit.
    pub(crate) async fn issue_ticket(
        &self,
        caller: &Caller,
        region: RegionId,
        rights: Rights,
        generation: u64,
    ) -> Result<Opened, ControlError> {
        let ticket = new_ticket(Terms {
            identity: caller.name.to_string(),
            region,
            generation,
            rights,
            incarnation: self.incarnation,
        })?;
        self.checked(self.unit.admit(&ticket).await)?;
        Ok(opened(self, &ticket))
    }
}

/// Write tickets that were issued, each with its unit. Their owner counts as alive until it has
/// used them or they expire.
struct Expected(Vec<(Arc<ManagedUnit>, RegionId, WriteTicket)>);

impl Expected {
    fn on(parts: &[Arc<Part>], generation: u64, valid: Duration) -> Self {
        let expect = |part: &Arc<Part>| {
            let (unit, region) = (Arc::clone(&part.unit), part.record.id);
            let manager_generation = part.attachment.manager_generation();
            let ticket = unit
                .live
                .expect_owner(region, manager_generation, generation, valid);
            (unit, region, ticket)
        };
        Self(parts.iter().map(expect).collect())
    }

    /// Forgets them. Returns whether one of them was not used.
    fn forget(&self) -> bool {
        let forget = |(unit, region, ticket): &(Arc<ManagedUnit>, RegionId, WriteTicket)| {
            unit.live.forget_ticket(*region, *ticket)
        };
        self.0.iter().filter(|ticket| forget(ticket)).count() > 0
    }
}

/// A ticket with its own id and secret.
pub(crate) fn new_ticket(terms: Terms) -> Result<Ticket, ControlError> {
    Ticket::random(terms).map_err(|error| {
        ControlError::new(
            ErrorCode::Limit,
            format!("the operating system has no randomness for a ticket: {error}"),
        )
    })
}

/// The answer that gives a ticket to its owner, over an authenticated connection. Apart from the
/// unit, the secret goes nowhere else.
pub(crate) fn opened(attachment: &Attachment, ticket: &Ticket) -> Opened {
    let Ticket { id, secret, terms } = ticket;
    Opened {
        region: None,
        data_address: attachment.data_address.clone(),
        data_tls: attachment.data_tls.into(),
        data_certificate: attachment.data_certificate.clone(),
        ticket_id: id.0.to_vec(),
        ticket_secret: secret.as_bytes().to_vec(),
        identity: terms.identity.clone(),
        generation: terms.generation,
        writable: terms.rights.allows_write(),
        incarnation: attachment.incarnation,
        strongest: attachment.strongest.into(),
        unit: attachment.unit_id.clone(),
        ..Opened::default()
    }
}

/// The answer with the tickets that a region's units have issued.
pub(crate) fn together(region: &KnownRegion, mut issued: Vec<Opened>) -> Opened {
    if region.members.is_none() {
        return issued.pop().unwrap_or_default();
    }
    let generation = issued.first().map_or(0, |opened| opened.generation);
    Opened {
        generation,
        members: issued,
        ..Opened::default()
    }
}
