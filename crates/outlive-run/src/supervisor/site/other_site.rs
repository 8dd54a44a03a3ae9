//! Outlasts a server that this host does not trust, such as a new site at a lost one's address.

use std::time::Duration;

use outlive::Error;
use outlive::status::RegionId;
use outlive_directory::RunError;
use outlive_identity::ConnectError;

use crate::supervisor::{Supervisor, SupervisorError};

/// Pause between two handshakes. The server logs each one that fails.
const PAUSE: Duration = Duration::from_secs(1);
/// Longest time for a handshake.
const TIMEOUT: Duration = Duration::from_secs(2);

impl Supervisor<'_> {
    /// A revoked or expired identity gets the same error, so only a handshake tells the cause.
    pub(in crate::supervisor) fn has_met_other_site(&self, error: &SupervisorError) -> bool {
        let (SupervisorError::Region(error)
        | SupervisorError::Directory(RunError::Region(error))
        | SupervisorError::Lost { source: error, .. }) = error
        else {
            return false;
        };
        matches!(error, Error::NoAccess { .. })
            && matches!(
                self.session.handshake(TIMEOUT),
                Err(ConnectError::Untrusted { .. })
            )
    }

    /// Returns when a trusted manager answers, or this host is told to stop. That may be a restored
    /// site, so the name must still be that of `region`.
    pub(in crate::supervisor) fn await_own_site(
        &self,
        region: RegionId,
        error: &SupervisorError,
    ) -> Result<(), SupervisorError> {
        self.say_retrying(error);
        self.state.hinder(error.to_string());
        while let Err(ConnectError::Untrusted { .. } | ConnectError::Unreachable(_)) =
            self.session.handshake(TIMEOUT)
        {
            if self.orders.stop_within(PAUSE).is_some() {
                return Ok(());
            }
        }
        let found = self.persist(|| Ok(Some(self.session.describe(&self.options.name)?.id)))?;
        if found.is_some_and(|found| found != region) {
            let dir = self.files();
            return Err(RunError::Replaced { dir }.into());
        }
        Ok(())
    }
}
