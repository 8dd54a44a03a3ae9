//! Access control: the only place where rights are checked.
//!
//! A pure function of the catalog, the caller and the operation that it wants. Every call is
//! checked again, so a change of the catalog also applies to callers that are already connected. A
//! hidden region gets the same answer as one that does not exist; only the audit log tells them
//! apart.

use outlive_fabric::RegionId;
use outlive_identity::{Caller, INVITATION};
use outlive_layout::catalog::{AccessList, AccessRight, Catalog, IdentityEntry, RegionEntry};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::names::{layout_id, no_such_region};

/// The identity of managers. A manager owns mirrored regions that no client uses, to resync their
/// mirrors.
pub(crate) const MANAGER: &str = "system/manager";

/// The identity that the holder of the authority's key signs for itself, to issue an administrator
/// when none is left. It has no entry in the catalog, so it cannot be revoked.
pub const RECOVERY: &str = "system/recovery";

/// Where a decision finds what is known about an identity and a region: the catalog of one unit, or
/// what several units say together.
pub(crate) trait Facts {
    /// An identity's entry.
    fn identity(&self, name: &str) -> Option<&IdentityEntry>;
    /// The region of this name.
    fn region_named(&self, name: &str) -> Option<&RegionEntry>;
    /// The region with this id.
    fn region(&self, region: RegionId) -> Option<&RegionEntry>;
}

impl Facts for Catalog {
    fn identity(&self, name: &str) -> Option<&IdentityEntry> {
        Self::identity(self, name)
    }

    fn region_named(&self, name: &str) -> Option<&RegionEntry> {
        Self::region_named(self, name)
    }

    fn region(&self, region: RegionId) -> Option<&RegionEntry> {
        Self::region(self, layout_id(region))
    }
}

/// Rights that a caller can lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    /// May become a region's backup.
    Reader,
    /// May become its primary or its backup.
    Owner,
    /// Is the identity that opened the region's current generation.
    Holder,
    /// Creates and deletes regions, and manages access.
    Administrator,
}

/// What a caller wants to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Want<'a> {
    /// A call without a region that every identity may make: the answer shows only what the caller
    /// may see.
    Answer,
    /// A call without a region, for administrators only.
    Administer,
    /// To use up the token whose certificate the caller has.
    Redeem,
    /// To add the host of a manager.
    Join,
    /// To see a region.
    See(&'a str),
    /// To become its backup.
    Read(&'a str),
    /// To become its primary, or to act as a member of its pair.
    Own(&'a str),
    /// To continue as the primary of this generation, or to grow the region as that primary.
    Hold(&'a str, u64),
    /// To switch the roles of its pair.
    HandOver(&'a str),
    /// To delete it, or to change its access lists.
    Manage(&'a str),
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Allowed,
    /// The region does not exist, or the caller may not know about it: both get the same answer.
    Hidden,
    /// The caller may see the region (or the call names none) but lacks this right.
    Missing(Right),
    /// The identity was revoked and may do nothing.
    Revoked,
    /// The certificate does not count any more: newer ones replaced it.
    Replaced,
    /// The call is only for tokens or managers, or a token has made another one.
    NotItsCall,
}

/// Which regions a caller may see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sight<'a> {
    All,
    /// Only regions whose access lists name this identity.
    Listed(&'a str),
}

impl Sight<'_> {
    /// Whether a region with these lists is in sight.
    pub(crate) fn takes_in(self, access: &AccessList) -> bool {
        match self {
            Self::All => true,
            Self::Listed(identity) => access.allows(identity, AccessRight::Reader),
        }
    }
}

/// Which of an identity's connections to a region may remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MayStay {
    All,
    Readers,
    Nobody,
}

/// Checks whether `caller` may do what it wants.
pub(crate) fn decide(facts: &impl Facts, caller: &Caller, want: &Want<'_>) -> Verdict {
    let name = caller.name.as_str();
    // A token is good for one call, which itself says why a token is no longer valid.
    match (name.starts_with(INVITATION), want) {
        (true, Want::Redeem) => return Verdict::Allowed,
        (false, Want::Join) if name == MANAGER => return Verdict::Allowed,
        (false, Want::Administer) if name == RECOVERY => return Verdict::Allowed,
        (true, _) | (_, Want::Redeem | Want::Join) => return Verdict::NotItsCall,
        (false, _) => {}
    }
    let known = facts.identity(name);
    if known.is_some_and(|known| known.revoked) {
        return Verdict::Revoked;
    }
    if known.is_some_and(|known| !known.counts(&caller.serial.0)) {
        return Verdict::Replaced;
    }
    let is_administrator = known.is_some_and(|known| known.administrator);
    let allowed_if = |allowed: bool, right| {
        if allowed {
            Verdict::Allowed
        } else {
            Verdict::Missing(right)
        }
    };
    let Some(region) = want.region() else {
        return allowed_if(is_administrator || *want == Want::Answer, Right::Administrator);
    };
    let Some(entry) = facts.region_named(region) else {
        return Verdict::Hidden;
    };
    let is_manager = name == MANAGER;
    let may_read = is_manager || entry.access.allows(name, AccessRight::Reader);
    let may_own = is_manager || entry.access.allows(name, AccessRight::Owner);
    if !(is_administrator || may_read) {
        return Verdict::Hidden;
    }
    match want {
        Want::Answer | Want::See(_) => Verdict::Allowed,
        Want::Redeem | Want::Join => Verdict::NotItsCall,
        Want::Administer | Want::Manage(_) => allowed_if(is_administrator, Right::Administrator),
        Want::Read(_) => allowed_if(may_read, Right::Reader),
        Want::Own(_) => allowed_if(may_own, Right::Owner),
        Want::HandOver(_) => allowed_if(is_administrator || may_own, Right::Owner),
        Want::Hold(..) if !may_own => Verdict::Missing(Right::Owner),
        Want::Hold(_, generation) => allowed_if(may_hold(entry, name, *generation), Right::Holder),
    }
}

/// Which regions a caller may see. Valid only after `decide` allowed the call.
pub(crate) fn sight<'a>(facts: &impl Facts, caller: &'a Caller) -> Sight<'a> {
    let name = caller.name.as_str();
    match facts.identity(name) {
        Some(known) if known.administrator => Sight::All,
        _ => Sight::Listed(name),
    }
}

/// Which of an identity's connections to a region may remain. `None` means the catalog region.
pub(crate) fn may_stay(facts: &impl Facts, identity: &str, region: Option<RegionId>) -> MayStay {
    let known = facts.identity(identity);
    if known.is_some_and(|known| known.revoked) {
        return MayStay::Nobody;
    }
    let Some(region) = region else {
        let is_administrator = known.is_some_and(|known| known.administrator);
        return if is_administrator {
            MayStay::Readers
        } else {
            MayStay::Nobody
        };
    };
    match facts.region(region).map(|entry| &entry.access) {
        Some(_) if identity == MANAGER => MayStay::All,
        Some(access) if access.allows(identity, AccessRight::Owner) => MayStay::All,
        Some(access) if access.allows(identity, AccessRight::Reader) => MayStay::Readers,
        Some(_) | None => MayStay::Nobody,
    }
}

/// Whether an owner may act for a generation. A generation that has passed or was closed is allowed
/// here, so that the operation answers `FENCED`: the former primary must get that answer.
fn may_hold(entry: &RegionEntry, name: &str, generation: u64) -> bool {
    let is_present = entry.generation == generation;
    entry
        .owner
        .as_ref()
        .is_none_or(|owner| !is_present || owner.identity == name)
}

impl Right {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Reader => "reader",
            Self::Owner => "owner",
            Self::Holder => "holder",
            Self::Administrator => "administrator",
        }
    }
}

impl<'a> Want<'a> {
    /// The region that the call names.
    pub(crate) fn region(&self) -> Option<&'a str> {
        match self {
            Self::Answer | Self::Administer | Self::Redeem | Self::Join => None,
            Self::See(region)
            | Self::Read(region)
            | Self::Own(region)
            | Self::Hold(region, _)
            | Self::HandOver(region)
            | Self::Manage(region) => Some(region),
        }
    }

    /// The generation that the caller claims to own.
    pub(crate) fn generation(&self) -> Option<u64> {
        match self {
            Self::Hold(_, generation) => Some(*generation),
            _ => None,
        }
    }

    /// The right that this needs, if any.
    pub(crate) fn right(&self) -> Option<Right> {
        match self {
            Self::Answer | Self::Redeem | Self::Join | Self::See(_) => None,
            Self::Read(_) => Some(Right::Reader),
            Self::Own(_) | Self::HandOver(_) => Some(Right::Owner),
            Self::Hold(..) => Some(Right::Holder),
            Self::Administer | Self::Manage(_) => Some(Right::Administrator),
        }
    }
}

impl Verdict {
    /// Turns the verdict into the caller's answer.
    ///
    /// # Errors
    /// `NO_SUCH_REGION`, in the same words for regions that do not exist and for hidden ones;
    /// `NO_ACCESS`, naming the missing right and how to get it.
    pub(crate) fn check(self, caller: &Caller, want: &Want<'_>) -> Result<(), ControlError> {
        let who = &caller.name;
        let region = want.region().unwrap_or_default();
        let denied = |message: String| ControlError::new(ErrorCode::NoAccess, message);
        let missing = |right: Right, message| Err(denied(message).missing(right.name()));
        match self {
            Self::Allowed => Ok(()),
            Self::Hidden => Err(no_such_region(region)),
            Self::Missing(right @ Right::Administrator) => missing(
                right,
                format!(
                    "{who} is not an administrator; an administrator can make it one: \
                     outlive access admit {who} --administrator"
                ),
            ),
            Self::Missing(right @ (Right::Owner | Right::Reader)) => missing(
                right,
                format!(
                    "{who} is not listed as {0} of region {region:?}; an administrator can change that: \
                     outlive region grant {region} --{0} {who}",
                    right.name()
                ),
            ),
            Self::Missing(right @ Right::Holder) => missing(
                right,
                format!(
                    "another identity than {who} opened this generation of region {region:?}: open the region, \
                     or take it over"
                ),
            ),
            Self::NotItsCall => Err(denied(format!("this call is not for {who}"))),
            Self::Revoked => Err(denied(format!(
                "identity {who} was revoked; an administrator can admit it again: outlive access admit {who}"
            ))),
            Self::Replaced => Err(denied(format!(
                "this certificate of {who} does not count any more: use the newest one that was issued"
            ))),
        }
    }
}

#[cfg(test)]
mod tests;
