//! Access rights: region lists and identities.

use std::time::Duration;

use outlive_identity::{Credentials, Name, SigningRequest, fixed_end};
use outlive_proto::v1;

use crate::control::{Answer, authority_marks, learn_managers};
use crate::status::RegionView;
use crate::{Error, Result, Session};

/// A right of an identity in a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AccessRight {
    /// May become backup.
    Reader,
    /// May become primary, and backup.
    Owner,
}

/// An identity as the manager knows it. An identity without a role and without a revocation needs
/// no record: its rights come from the regions' lists.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IdentityView {
    /// Its name.
    pub name: String,
    /// Whether it may create, grow and delete regions, and manage access.
    pub administrator: bool,
    /// Whether it was revoked, and has no rights any more.
    pub revoked: bool,
    /// Serial numbers of the accepted certificates, oldest first. Empty: every certificate that a
    /// trusted authority signed is accepted.
    pub serials: Vec<Vec<u8>>,
    /// When it was first recorded, in milliseconds since 1970.
    pub issued_unix_ms: u64,
    /// When the newest certificate that the manager signed expires, in milliseconds since 1970.
    /// `None`: the manager signed none.
    pub expires_unix_ms: Option<u64>,
}

/// Options for a new certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IssueOptions {
    /// Makes the identity an administrator.
    pub administrator: bool,
    /// The time after which the certificate ends, in use or not. `None`: it is valid for a year,
    /// and renews itself in a context file that is in use. A manager of version 0.1 renews both.
    pub validity: Option<Duration>,
    /// Accepts an identity that exists already. Its earlier certificates stay as they are.
    pub renew: bool,
}

/// A new certificate with its private key. The key never left this process.
#[derive(Debug)]
#[non_exhaustive]
pub struct IssuedIdentity {
    /// The identity that the certificate names.
    pub identity: IdentityView,
    /// Certificate and key.
    pub credentials: Credentials,
    /// Certificate of the authority that signed it, in PEM.
    pub authority_pem: String,
}

/// The manager's answer to `WhoAmI`.
pub(crate) struct Introduction {
    identity: v1::Identity,
    /// What the manager says about its authorities.
    pub(crate) marks: Option<String>,
    /// The site's managers, if hosts can join it.
    pub(crate) joined: Option<Vec<String>>,
}

impl Session {
    /// The identity of this session, as the manager sees it.
    ///
    /// # Errors
    /// [`Error::NoAccess`] if the identity was revoked; [`Error::Unreachable`].
    pub fn who_am_i(&self) -> Result<IdentityView> {
        self.introduce().map(|introduction| introduction.identity.into())
    }

    pub(crate) fn introduce(&self) -> Result<Introduction> {
        let transport = std::sync::Arc::clone(self.control().transport());
        let answer = self.call("", |mut client| async move {
            let response = client.who_am_i(v1::WhoAmIRequest {}).await?;
            let joined = learn_managers(&*transport, &response);
            let marks = authority_marks(&response);
            Ok(response.map(|identity| Introduction {
                identity,
                marks,
                joined,
            }))
        });
        answer.result
    }

    /// Adds an identity to one of a region's lists. For administrators.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`], [`Error::NoAccess`], [`Error::Invalid`]; [`Error::Limit`] if the
    /// lists are full.
    pub fn grant(&self, region: &str, identity: &str, right: AccessRight) -> Result<RegionView> {
        self.change_access(region, identity, right, true)
    }

    /// Removes an identity from one of a region's lists. For administrators.
    ///
    /// When this returns, the identity can no longer use the right: its connections were stopped
    /// and have confirmed it.
    ///
    /// # Errors
    /// As for [`grant`](Self::grant); [`Error::FenceUnconfirmed`] if the list was changed but a
    /// connection did not confirm that it stopped. Then call this again.
    pub fn deny(&self, region: &str, identity: &str, right: AccessRight) -> Result<RegionView> {
        self.change_access(region, identity, right, false)
    }

    /// Every identity that the manager knows. For administrators.
    ///
    /// # Errors
    /// [`Error::NoAccess`].
    pub fn identities(&self) -> Result<Vec<IdentityView>> {
        let answer = self.call("", |mut client| async move {
            client.list_identities(v1::ListIdentitiesRequest {}).await
        });
        let identities = answer.result?.identities;
        Ok(identities.into_iter().map(IdentityView::from).collect())
    }

    /// Makes an identity an administrator, or takes that role away. Also lifts a revocation. It
    /// does not matter which authority signed the identity's certificate. For administrators.
    ///
    /// # Errors
    /// [`Error::NoAccess`]; [`Error::Invalid`] if it is the last administrator, or the name is not
    /// valid.
    pub fn admit_identity(&self, name: &str, administrator: bool) -> Result<IdentityView> {
        let request = v1::AdmitIdentityRequest {
            name: name.to_owned(),
            administrator,
        };
        let answer = self.call(
            "",
            |mut client| async move { client.admit_identity(request).await },
        );
        answer.result.map(IdentityView::from)
    }

    /// Revokes all rights of an identity. When this returns, the identity has no connection any
    /// more and gets no new one. Returns the number of connections that were stopped. For
    /// administrators.
    ///
    /// # Errors
    /// [`Error::NoAccess`]; [`Error::Invalid`] if it is the last administrator, or the name is not
    /// valid; [`Error::FenceUnconfirmed`] if the identity was revoked but a connection did not
    /// confirm that it stopped. Then call this again.
    pub fn revoke_identity(&self, name: &str) -> Result<u32> {
        let request = v1::RevokeIdentityRequest {
            name: name.to_owned(),
        };
        let answer = self.call(
            name,
            |mut client| async move { client.revoke_identity(request).await },
        );
        answer.result.map(|answer| answer.stopped)
    }

    /// Creates a key in this process and has the manager's authority sign a certificate for it. For
    /// administrators.
    ///
    /// Not retried: an attempt that broke off may have registered its certificate already.
    ///
    /// # Errors
    /// [`Error::NoAccess`]; [`Error::Invalid`] if the manager does not hold an authority's key, or
    /// if the identity exists and `renew` is not set.
    pub fn issue_identity(&self, name: &str, options: &IssueOptions) -> Result<IssuedIdentity> {
        self.issue(name, options, false)
    }

    /// Like [`issue_identity`](Self::issue_identity), but a context file that is in use renews the
    /// certificate after half of its [`validity`](IssueOptions::validity), if that is 10 s or more.
    ///
    /// # Errors
    /// As for [`issue_identity`](Self::issue_identity).
    pub fn issue_renewing_identity(&self, name: &str, options: &IssueOptions) -> Result<IssuedIdentity> {
        self.issue(name, options, true)
    }

    fn issue(&self, name: &str, options: &IssueOptions, self_renewing: bool) -> Result<IssuedIdentity> {
        let invalid = |reason: String| Error::Invalid { reason };
        let name: Name = name
            .parse()
            .map_err(|error: outlive_identity::NameError| invalid(error.to_string()))?;
        let signing = SigningRequest::new(&name).map_err(|error| invalid(error.to_string()))?;
        let request = v1::IssueIdentityRequest {
            name: name.to_string(),
            signing_request: signing.der().to_vec(),
            administrator: options.administrator,
            valid_s: options.validity.map_or(0, fixed_end::to_request),
            renew: options.renew,
            self_renewing,
        };
        let answer: Answer<_> = self.control().call("", Duration::ZERO, |mut client| async move {
            client.issue_identity(request).await
        });
        let issued = answer.result?;
        let credentials = signing
            .into_credentials(issued.certificate)
            .map_err(|error| Error::Protocol {
                reason: format!("the manager's certificate is of no use: {error}"),
            })?;
        Ok(IssuedIdentity {
            identity: issued.identity.unwrap_or_default().into(),
            credentials,
            authority_pem: issued.authority,
        })
    }

    fn change_access(
        &self,
        region: &str,
        identity: &str,
        right: AccessRight,
        allow: bool,
    ) -> Result<RegionView> {
        let request = v1::ChangeAccessRequest {
            name: region.to_owned(),
            identity: identity.to_owned(),
            right: right.to_proto().into(),
            allow,
        };
        let answer = self.call(
            region,
            |mut client| async move { client.change_access(request).await },
        );
        answer.result.map(RegionView::from)
    }
}

impl AccessRight {
    fn to_proto(self) -> v1::AccessRight {
        match self {
            Self::Reader => v1::AccessRight::Reader,
            Self::Owner => v1::AccessRight::Owner,
        }
    }
}

impl From<v1::Identity> for IdentityView {
    fn from(identity: v1::Identity) -> Self {
        Self {
            name: identity.name,
            administrator: identity.administrator,
            revoked: identity.revoked,
            serials: identity.serials,
            issued_unix_ms: identity.issued_unix_ms,
            expires_unix_ms: (identity.expires_unix_ms > 0).then_some(identity.expires_unix_ms),
        }
    }
}
