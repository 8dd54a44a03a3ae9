//! The site's format level, the end of an upgrade, and links to the console.

use std::time::Duration;

use outlive_proto::v1::ConsoleLinkRequest;
use outlive_proto::{formats, v1};
use tonic::{Code, Response};

use super::Session;
use crate::{Error, Result};

impl Session {
    /// The site's format level, which says which formats may be written. It only rises.
    ///
    /// Each release adds a level. An upgraded site keeps its level until
    /// [`finish_upgrade`](Self::finish_upgrade), so that its hosts can go back.
    ///
    /// # Errors
    /// [`Error::Unreachable`]; [`Error::Invalid`]
    /// if the site keeps to a release before the previous one.
    pub fn format_level(&self) -> Result<u32> {
        let answer = self
            .call_units(|mut client| async move { client.format_level(v1::FormatLevelRequest {}).await })?;
        formats::refuse_older(answer.format_level, "the site").map_err(|why| Error::from_control(why, ""))?;
        Ok(answer.format_level)
    }

    /// Raises the format level to the highest that the active manager supports, and returns it.
    /// Hosts cannot go back to an earlier release afterwards. For administrators.
    ///
    /// # Errors
    /// [`Error::Invalid`] names the units, managers and members whose build
    /// is older or unknown; [`Error::NoAccess`].
    pub fn finish_upgrade(&self) -> Result<u32> {
        let answer =
            self.call_units(
                |mut client| async move { client.finish_upgrade(v1::FinishUpgradeRequest {}).await },
            )?;
        Ok(answer.format_level)
    }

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
