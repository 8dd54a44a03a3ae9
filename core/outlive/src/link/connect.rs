//! How a connection is made: a grant of the manager, and its ticket at the unit.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use outlive_fabric::tcp::{ConnectOptions, PinnedCertificate, TlsPolicy};
use outlive_fabric::{
    Endpoint, FabricError, Refusal, RegionId, Rights, Terms, Ticket, TicketId, TicketSecret,
};
use outlive_proto::v1;

use super::{Link, LinkError, broken, describe};
use crate::connecting::Transport;
use crate::control::Backoff;
use crate::mirror;
use crate::{Error, Result};

/// A link, and the manager's answer that granted it.
pub(crate) struct Granted {
    pub(crate) link: Link,
    pub(crate) fenced_generation: u64,
    pub(crate) fence: Duration,
    /// The unit itself makes the sets that were only placed persistent, together with the owner's
    /// name. [`Link::await_owner_durable`] waits for it.
    pub(crate) unit_persists: bool,
}

/// Requests a grant with `open` and connects with it. While the unit is unreachable, it retries
/// within `retry_for`, each time with a new grant, because a ticket is valid for one attempt only.
pub(crate) fn connect(
    transport: &Arc<dyn Transport>,
    name: &str,
    retry_for: Duration,
    open: impl FnMut(Duration) -> Result<v1::Opened>,
) -> Result<Granted> {
    connect_over(&mut None, transport, name, retry_for, open)
}

/// Like [`connect`], but reuses the `existing` connection if it leads to the same unit and accepts
/// the grant's ticket.
pub(crate) fn connect_over(
    existing: &mut Option<Link>,
    transport: &Arc<dyn Transport>,
    name: &str,
    retry_for: Duration,
    mut open: impl FnMut(Duration) -> Result<v1::Opened>,
) -> Result<Granted> {
    let mut backoff = Backoff::new(retry_for);
    loop {
        let opened = open(retry_for.saturating_sub(backoff.tried()));
        let opened = opened.map_err(|error| error.tried_for(backoff.tried()))?;
        let address = match &opened.members[..] {
            [] => opened.data_address.clone(),
            members => {
                let addresses = members.iter().map(|member| &*member.data_address);
                addresses.collect::<Vec<_>>().join(", ")
            }
        };
        let failure = match Link::connect_once(existing, transport, name, opened) {
            Ok(granted) => return Ok(granted),
            Err(failure) => failure,
        };
        // A ticket can expire on a slow machine. Then request a new one.
        let reason = match failure {
            LinkError::Refused(refusal) if refusal != Refusal::Ticket => {
                return Err(Error::from_refusal(&refusal, name));
            }
            LinkError::Refused(refusal) => refusal.to_string(),
            LinkError::Lost(error) => describe(&error),
        };
        let Some(pause) = backoff.next() else {
            return Err(Error::Unreachable {
                what: "the unit",
                address,
                tried: backoff.tried(),
                reason,
            });
        };
        std::thread::sleep(pause);
    }
}

impl Link {
    /// Connects with a grant, in one attempt. Reuses the `existing` connection if it leads to the
    /// same unit and accepts the grant's ticket. The grant of a mirrored region has a ticket for
    /// each member, and goes to [`mirror::connect`].
    pub(crate) fn connect_once(
        existing: &mut Option<Self>,
        transport: &Arc<dyn Transport>,
        name: &str,
        mut opened: v1::Opened,
    ) -> std::result::Result<Granted, LinkError> {
        if !opened.members.is_empty() {
            let reader = existing.take_if(|link| link.view_check.is_some());
            let mut granted = mirror::connect(transport, opened, reader)?;
            granted.link.name_it(name);
            return Ok(granted);
        }
        let first_reads = existing.as_mut().map(|link| take(&mut link.first_reads));
        let ticket = take_ticket(&mut opened)?;
        let endpoint = match redeem(existing, &opened.data_address, &ticket) {
            Some(endpoint) => endpoint,
            None => dial_with(&**transport, &opened, &ticket)?,
        };
        let is_volatile = opened.strongest() == v1::Level::Placed;
        let incarnation = endpoint.session().incarnation;
        let region = opened.region.unwrap_or_default().into();
        let mut link = Self::over(endpoint, region, opened.data_address, incarnation, is_volatile)?;
        link.name_it(name);
        link.ahead = first_reads
            .unwrap_or_default()
            .fetch(&mut *link.endpoint, link.data.key)?;
        Ok(Granted {
            link,
            fenced_generation: opened.fenced_generation,
            fence: Duration::from_micros(opened.fence_us),
            unit_persists: false,
        })
    }

    /// A grant lacks the name if the manager no longer lists its region.
    fn name_it(&mut self, name: &str) {
        if self.region.name.is_empty() {
            name.clone_into(&mut self.region.name);
        }
    }
}

/// Takes the endpoint of the `existing` connection if it accepts the ticket. If it does not, a new
/// connection shows whether the ticket is still valid.
fn redeem(existing: &mut Option<Link>, address: &str, ticket: &Ticket) -> Option<Box<dyn Endpoint>> {
    let leads = |link: &mut Link| link.address == address && link.incarnation == ticket.terms.incarnation;
    let mut link = existing.take_if(leads)?;
    match link.endpoint.redeem(ticket) {
        Ok(()) => return Some(link.endpoint),
        Err(FabricError::Refused(refusal)) => {
            tracing::debug!(%refusal, "a connection takes no other ticket");
            *existing = Some(link);
        }
        Err(error) => tracing::debug!(%error, "lost a connection while it was shown a ticket"),
    }
    None
}

/// Connects to the unit that the manager's answer names. Uses the `existing` connection to that
/// unit if it accepts the ticket. A new connection passes through `wrap`.
pub(crate) fn dial(
    transport: &dyn Transport,
    opened: &mut v1::Opened,
    existing: Option<Box<dyn Endpoint>>,
    wrap: impl FnOnce(Box<dyn Endpoint>) -> Box<dyn Endpoint>,
) -> std::result::Result<Box<dyn Endpoint>, LinkError> {
    let ticket = take_ticket(opened)?;
    if let Some(mut endpoint) = existing
        && endpoint.session().incarnation == ticket.terms.incarnation
    {
        match endpoint.redeem(&ticket) {
            Ok(()) => return Ok(endpoint),
            Err(error) => tracing::debug!(%error, "a connection takes no other ticket"),
        }
    }
    dial_with(transport, opened, &ticket).map(wrap)
}

fn dial_with(
    transport: &dyn Transport,
    opened: &v1::Opened,
    ticket: &Ticket,
) -> std::result::Result<Box<dyn Endpoint>, LinkError> {
    let options = ConnectOptions {
        tls: pinned(opened),
        ..ConnectOptions::default()
    };
    crate::standard_streams::occupy();
    let endpoint = transport.granted_data(opened, ticket, &options)?;
    crate::forking::record(&*endpoint);
    Ok(endpoint)
}

/// The unit's certificate, if the connection to the unit is encrypted.
fn pinned(opened: &v1::Opened) -> Option<PinnedCertificate> {
    let policy = match opened.data_tls() {
        v1::DataTls::Require => TlsPolicy::Require,
        v1::DataTls::Allow => TlsPolicy::Allow,
        v1::DataTls::Off | v1::DataTls::Unspecified => TlsPolicy::Off,
    };
    let certificate = || PinnedCertificate::new(opened.data_certificate.clone());
    policy.encrypts(&opened.data_address).then(certificate)
}

/// Takes the ticket out of the manager's grant, so that no other copy of its secret remains.
fn take_ticket(opened: &mut v1::Opened) -> std::result::Result<Ticket, LinkError> {
    ticket_of(opened).ok_or_else(|| broken("a ticket of another length"))
}

fn ticket_of(opened: &mut v1::Opened) -> Option<Ticket> {
    let region = opened.region.as_ref()?.id.as_slice();
    Some(Ticket {
        id: TicketId(opened.ticket_id.as_slice().try_into().ok()?),
        secret: TicketSecret::take_from(std::mem::take(&mut opened.ticket_secret))?,
        terms: Terms {
            identity: std::mem::take(&mut opened.identity),
            region: RegionId(region.try_into().ok()?),
            generation: opened.generation,
            rights: if opened.writable {
                Rights::ReadWrite
            } else {
                Rights::Read
            },
            incarnation: opened.incarnation,
        },
    })
}
