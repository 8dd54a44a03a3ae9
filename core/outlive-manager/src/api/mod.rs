//! The ways into the manager: its gRPC services, and a read-only view for a console.

mod act_audit;
pub(crate) mod failure_audit;
pub(crate) mod observer;
mod pairs_service;
pub(crate) mod service;
pub(crate) mod site_backup_service;
pub(crate) mod state;
pub(crate) mod units_service;
