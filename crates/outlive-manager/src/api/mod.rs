//! The ways into the manager: its gRPC services, and a read-only view for a console.

pub(crate) mod observer;
pub(crate) mod service;
pub(crate) mod units_service;
