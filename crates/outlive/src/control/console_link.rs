//! Asks for a link to the manager's console.

use std::time::Duration;

use outlive_proto::v1::ConsoleLinkRequest;
use tonic::{Code, Response};

use crate::{Result, Session};

impl Session {
    /// A link that opens the manager's console as this session's identity; `None` if the manager
    /// has no console. If the console needs a login, the link is a secret that works once, within
    /// the returned time.
    ///
    /// # Errors
    /// [`Error::Unreachable`](crate::Error::Unreachable);
    /// [`Error::NoAccess`](crate::Error::NoAccess) for an identity that was revoked.
    pub fn console_link(&self) -> Result<Option<(String, Option<Duration>)>> {
        let mut client = self.control().console.clone();
        let answer = self.control().call("", self.options().retry_for, |_| async move {
            match client.console_link(ConsoleLinkRequest {}).await {
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
                answer => answer.map(|link| link.map(Some)),
            }
        });
        Ok(answer
            .result?
            .map(|link| (link.url, link.valid_ms.map(Duration::from_millis))))
    }
}
