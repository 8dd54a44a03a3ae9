//! One line of the log.

use serde::Serialize;

/// The operation that was done or requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Act {
    /// A control or data connection was made.
    Connect,
    /// A connection ended.
    Disconnect,
    /// A manager took control of a unit.
    Attach,
    /// A region was opened (as primary or as backup).
    Open,
    /// An owner or a backup connected again.
    Reconnect,
    /// A region was taken over.
    Takeover,
    /// Connections of older generations were stopped, and the unit confirmed it.
    Fence,
    /// All connections of a region were stopped, and the unit forgot it.
    Withdraw,
    /// Connections of an identity that lost a right were stopped, and the unit confirmed it.
    Revoke,
    /// An owner released a region.
    Close,
    /// A region was created.
    CreateRegion,
    /// A region grew.
    ResizeRegion,
    /// A region was renamed to `subject`. A region that had this name was deleted.
    RenameRegion,
    /// A region was deleted.
    DeleteRegion,
    /// An owner or reader was added or removed.
    ChangeAccess,
    /// A certificate was signed.
    IssueIdentity,
    /// An identity renewed its own certificate.
    RenewCertificate,
    /// An identity was given a role.
    AdmitIdentity,
    /// An identity was revoked.
    RevokeIdentity,
    /// A unit was added, emptied or removed, or a region got a copy on another unit.
    ChangeUnits,
    /// The site's format level was raised.
    FinishUpgrade,
    /// The primary of a pair was asked to hand over.
    Switchover,
    /// The catalog was opened for reading.
    OpenCatalog,
    /// A description, a list or a status was read.
    Inspect,
    /// A read of bytes.
    Read,
    /// A write of bytes.
    Write,
    /// A request to make bytes persistent.
    Persist,
}

impl Act {
    /// Whether it needs an administrator or a token. Only such acts may use the log's reserve, so
    /// that no other client can exhaust it.
    #[must_use]
    pub const fn is_administrative(self) -> bool {
        matches!(
            self,
            Self::CreateRegion
                | Self::RenameRegion
                | Self::DeleteRegion
                | Self::ChangeAccess
                | Self::IssueIdentity
                | Self::AdmitIdentity
                | Self::RevokeIdentity
                | Self::ChangeUnits
                | Self::FinishUpgrade
        )
    }
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Outcome {
    /// It was done.
    Done,
    /// It was not allowed. `reason` says why.
    Refused,
    /// It was allowed but failed. `reason` says why.
    Failed,
}

/// One line of the log, built up by its methods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[must_use]
pub struct Entry {
    /// The operation.
    pub act: Act,
    /// Its result.
    pub outcome: Outcome,
    /// The proven identity of the caller. If `outcome` is refused, it may be only a claimed one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
    /// The caller's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The region's name (manager) or number (unit).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The target of an administrative operation, such as an identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The right that was used, changed or missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub right: Option<&'static str>,
    /// The generation that resulted, or that the request named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// The unit's number for the data connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<u64>,
    /// First byte of the range.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// Length in bytes of the range, or of a region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub len: Option<u64>,
    /// A count, such as connections stopped or operations refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// Why the operation was refused or failed, or why a connection ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl Entry {
    /// An operation that succeeded.
    pub fn done(act: Act) -> Self {
        Self {
            act,
            outcome: Outcome::Done,
            identity: None,
            source: None,
            region: None,
            subject: None,
            right: None,
            generation: None,
            connection: None,
            offset: None,
            len: None,
            count: None,
            reason: None,
        }
    }

    /// An operation that was not allowed.
    pub fn refused(act: Act, reason: impl ToString) -> Self {
        Self {
            outcome: Outcome::Refused,
            reason: Some(reason.to_string()),
            ..Self::done(act)
        }
    }

    /// An operation that was allowed but failed.
    pub fn failed(act: Act, reason: impl ToString) -> Self {
        Self {
            outcome: Outcome::Failed,
            ..Self::refused(act, reason)
        }
    }

    /// Sets the caller's identity.
    pub fn by(mut self, identity: impl Into<String>) -> Self {
        self.identity = Some(identity.into());
        self
    }

    /// Sets the caller's address.
    pub fn from(mut self, source: impl ToString) -> Self {
        self.source = Some(source.to_string());
        self
    }

    /// Sets the region.
    pub fn region(mut self, region: impl ToString) -> Self {
        self.region = Some(region.to_string());
        self
    }

    /// Sets the target of an administrative operation.
    pub fn about(mut self, subject: impl Into<String>) -> Self {
        self.subject = Some(subject.into());
        self
    }

    /// Sets the right that was used, changed or missing.
    pub fn right(mut self, right: &'static str) -> Self {
        self.right = Some(right);
        self
    }

    /// Sets the generation.
    pub fn generation(mut self, generation: u64) -> Self {
        self.generation = Some(generation);
        self
    }

    /// Sets the data connection.
    pub fn connection(mut self, connection: u64) -> Self {
        self.connection = Some(connection);
        self
    }

    /// Sets the byte range.
    pub fn range(mut self, offset: u64, len: u64) -> Self {
        (self.offset, self.len) = (Some(offset), Some(len));
        self
    }

    /// Sets the length in bytes.
    pub fn len(mut self, len: u64) -> Self {
        self.len = Some(len);
        self
    }

    /// Sets the reason.
    pub fn because(mut self, reason: impl ToString) -> Self {
        self.reason = Some(reason.to_string());
        self
    }

    /// Sets the count.
    pub fn count(mut self, count: u64) -> Self {
        self.count = Some(count);
        self
    }
}
