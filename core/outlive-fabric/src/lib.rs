//! Internal to Outlive: one-sided access to remote memory. Programs use the `outlive` crate.
//!
//! A *target* exposes memory through a protection and translation table that belongs to one
//! connection ([`Exposure`]). An *initiator* reaches it through an [`Endpoint`]: it posts writes,
//! reads and persists, and polls for their completions. This crate does not know what the bytes
//! mean.
//!
//! Invariants, kept by every provider and tested by the conformance suite:
//!
//! - An operation touches exactly the bytes it names, or it touches none and is refused with a
//!   reason.
//! - A refusal ends that operation only. Its connection and all other connections continue.
//! - Completions arrive in the order in which operations were posted.
//! - Once a [`Connection`] is confirmed stopped, not one byte that it sent can land.
//! - An initiator is admitted only if it proves that it knows a ticket's secret. It gives this
//!   proof only to a target that has proven the same first ([`proof`]). The secret itself never
//!   travels.
//! - The order in which two operations are placed is not defined (iWARP defines none).
//!
//! It fails with [`FabricError`] (the connection is lost; the outcome of operations in flight is
//! unknown) or per operation with a [`Refusal`].
//!
//! The modules `conformance`, `sim` and `testing` serve tests only, so the documentation hides
//! them.

pub mod access;
#[doc(hidden)]
pub mod conformance;
mod contact;
pub mod endpoint;
pub mod local;
#[doc(hidden)]
pub mod lookup;
mod mapping;
pub mod pages;
pub mod proof;
pub mod pulse;
pub mod refusal;
mod route;
#[doc(hidden)]
pub mod sim;
pub mod spin;
pub mod target;
pub mod tcp;
#[doc(hidden)]
pub mod testing;
pub mod ticket;
pub mod unpersisted;
pub mod verbs;
mod wait;

pub use access::{
    AccessInfo, ExposedPart, PersistMethod, RegionId, RemoteKey, Rights, SessionInfo, TicketId,
};
pub use contact::Contact;
pub use endpoint::{Completion, Endpoint, FabricError, OpId, Outcome};
pub use pulse::Pulse;
pub use refusal::Refusal;
pub use route::{Carrier, Route, RouteWatch};
pub use target::{Admission, Admitted, CloseReason, Connection, ConnectionId, Exposure};
pub use ticket::{Terms, Ticket, TicketSecret};
pub use unpersisted::Unpersisted;

/// Connects to the target at `address` (`host:port`) and redeems `ticket`. The connection uses TCP,
/// and also RDMA where `options` and both hosts allow it. While a target loads the region into its
/// cache, the connection works over TCP, even if RDMA is required.
///
/// # Errors
/// As for [`tcp::connect`]; [`FabricError::Adapter`] where RDMA is required and not available.
pub fn connect(
    address: &str,
    ticket: &Ticket,
    options: &tcp::ConnectOptions,
) -> Result<Box<dyn Endpoint>, FabricError> {
    connect_watched(address, ticket, options, false).map(|(endpoint, _)| endpoint)
}

/// As [`connect`], and also returns the route. With `shares_memory` and without RDMA, the
/// connection [shares memory](local) with a target on this host.
///
/// # Errors
/// As for [`connect`].
pub fn connect_watched(
    address: &str,
    ticket: &Ticket,
    options: &tcp::ConnectOptions,
    shares_memory: bool,
) -> Result<(Box<dyn Endpoint>, RouteWatch), FabricError> {
    let control = tcp::connect(address, ticket, options)?;
    let route = control.route.clone();
    let (control, fallback) = if options.rdma == tcp::Rdma::Off {
        let why = "RDMA is switched off in this process";
        (control, verbs::has_adapter().then(|| why.to_owned()))
    } else {
        match verbs::VerbsEndpoint::attach(control, options).map_err(|it| (it.control, it.error)) {
            Ok(endpoint) => return Ok((Box::new(endpoint), route.watch())),
            Err((control, error)) if verbs::Upgrading::can_wait(&error, options) => {
                let endpoint = verbs::Upgrading::new(control, &error, options).map_err(FabricError::Lost)?;
                return Ok((Box::new(endpoint), route.watch()));
            }
            Err((_, error)) if options.rdma == tcp::Rdma::Require => return Err(FabricError::Adapter(error)),
            Err((control, verbs::VerbsError::NoAdapter)) => (control, None),
            Err((control, error)) => {
                tracing::info!(%error, address, "data goes over TCP");
                (control, Some(error.to_string()))
            }
        }
    };
    route.lock().fallback = fallback;
    let endpoint: Box<dyn Endpoint> = match shares_memory {
        true => local::LocalEndpoint::around(control),
        false => Box::new(control),
    };
    Ok((endpoint, route.watch()))
}
