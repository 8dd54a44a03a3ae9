//! `Debug` for messages that contain a secret. It omits the secret, so that logs cannot reveal it.

use std::fmt;

use crate::v1::{
    AdmitRequest, AttachRequest, ClientAccess, ConsoleLinkResponse, InviteResponse, Opened, RedeemResponse,
    WitnessTrust,
};

/// Printed in place of a secret.
const HIDDEN: &str = "…";

impl fmt::Debug for ConsoleLinkResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsoleLinkResponse").finish_non_exhaustive()
    }
}

impl fmt::Debug for InviteResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InviteResponse").finish_non_exhaustive()
    }
}

impl fmt::Debug for RedeemResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedeemResponse").finish_non_exhaustive()
    }
}

impl fmt::Debug for WitnessTrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WitnessTrust").finish_non_exhaustive()
    }
}

impl fmt::Debug for ClientAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientAccess")
            .field("listen", &self.listen)
            .field("password", &HIDDEN)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Opened {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opened")
            .field("region", &self.region)
            .field("data_address", &self.data_address)
            .field("incarnation", &self.incarnation)
            .field("identity", &self.identity)
            .field("generation", &self.generation)
            .field("writable", &self.writable)
            .field("data_tls", &self.data_tls)
            .field("ticket_secret", &HIDDEN)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for AdmitRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdmitRequest")
            .field("manager_generation", &self.manager_generation)
            .field("region", &self.region)
            .field("identity", &self.identity)
            .field("writable", &self.writable)
            .field("generation", &self.generation)
            .field("valid_ms", &self.valid_ms)
            .field("secret", &HIDDEN)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for AttachRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AttachRequest")
            .field("manager", &self.manager)
            .field("proof", &HIDDEN)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_message_shows_its_secret() {
        let secret = vec![0xab; 32];
        let shown = [
            format!(
                "{:?}",
                ClientAccess {
                    password: secret.clone(),
                    ..ClientAccess::default()
                }
            ),
            format!(
                "{:?}",
                Opened {
                    ticket_secret: secret.clone(),
                    ..Opened::default()
                }
            ),
            format!(
                "{:?}",
                AdmitRequest {
                    secret: secret.clone(),
                    ..AdmitRequest::default()
                }
            ),
            format!(
                "{:?}",
                AttachRequest {
                    proof: secret,
                    ..AttachRequest::default()
                }
            ),
        ];
        for shown in shown {
            assert!(!shown.contains("171") && shown.contains(HIDDEN), "{shown}");
        }
    }
}
