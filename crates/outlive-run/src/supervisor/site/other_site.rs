//! Outlasts a server that this host does not trust, such as a new site at a lost one's address.

use std::time::Duration;

use outlive::{Error, Session};
use outlive_directory::RunError;
use outlive_identity::ConnectError;

use crate::error::SupervisorError;
use crate::machine::Doing;
use crate::supervisor::host::Host;

/// Pause between two handshakes. The server logs each one that fails.
const PAUSE: Duration = Duration::from_secs(1);
/// Longest time for a handshake.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A revoked or expired identity gets the same error, so only a handshake tells the cause.
pub(crate) fn has_met(session: &Session, error: &SupervisorError) -> bool {
    let (SupervisorError::Region(error)
    | SupervisorError::Directory(RunError::Region(error))
    | SupervisorError::Lost { source: error, .. }) = error
    else {
        return false;
    };
    matches!(error, Error::NoAccess { .. })
        && matches!(session.handshake(TIMEOUT), Err(ConnectError::Untrusted { .. }))
}

/// Returns when a trusted manager answers, or this host is told to stop.
pub(in crate::supervisor) fn await_own(host: &mut Host<'_>, error: &SupervisorError) {
    host.say_retrying(error.to_string());
    host.state.set(Doing::Starting {
        why: error.to_string(),
    });
    while let Err(ConnectError::Untrusted { .. } | ConnectError::Unreachable(_)) =
        host.session.handshake(TIMEOUT)
        && !host.orders.await_stop(PAUSE)
    {}
}
