//! Checks rights and claims names against what the units say together. A unit that this manager has
//! never reached may hold any name, unless the directory rules that out.

use std::future::Future;
use std::sync::Arc;

use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_layout::catalog::{IdentityEntry, RegionEntry};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::access::quota::{Permit, Quota};
use crate::access::rights::{self, Facts, MayStay, Sight, Want};
use crate::names::{clipped, no_such_region};
use crate::site::parts::KnownRegion;
use crate::site::store::Whereabouts;
use crate::site::units::Units;
use crate::unit::managed_unit::{Attachment, ManagedUnit};

/// Keeps a name for a region that gets it.
#[derive(Debug)]
#[must_use]
pub(crate) struct Claim<'a> {
    units: &'a Units,
    name: String,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.units.claimed().remove(&self.name);
    }
}

impl Units {
    /// Checks that a caller may do what it wants, now.
    ///
    /// # Errors
    /// As for [`Verdict::check`](rights::Verdict::check); `UNIT_UNREACHABLE` if the region is not
    /// known, and may be on a unit that this manager has not reached yet.
    pub(crate) fn authorise(&self, caller: &Caller, want: &Want<'_>) -> Result<(), ControlError> {
        self.check(&self.facts(caller, want), caller, want)
    }

    /// The region that a call names, if its caller may do what it wants.
    ///
    /// # Errors
    /// As for [`authorise`](Self::authorise); `NO_SUCH_REGION` also if the call names no region.
    pub(crate) fn authorised(&self, caller: &Caller, want: &Want<'_>) -> Result<KnownRegion, ControlError> {
        let facts = self.facts(caller, want);
        self.check(&facts, caller, want)?;
        let name = want.region().unwrap_or_default();
        facts.region.ok_or_else(|| no_such_region(name))
    }

    /// Whether a caller may see a region.
    pub(crate) fn shows(&self, caller: &Caller, region: &str) -> bool {
        self.authorise(caller, &Want::See(region)).is_ok()
    }

    /// Whether a caller is an administrator.
    pub(crate) fn is_administrator(&self, caller: &Caller) -> bool {
        self.authorise(caller, &Want::Administer).is_ok()
    }

    /// Takes one more of a quota for a caller.
    ///
    /// # Errors
    /// `LIMIT`.
    pub(crate) fn share(&self, of: &Arc<Quota>, caller: &Caller) -> Result<Permit, ControlError> {
        of.take(&caller.name, self.is_administrator(caller))
    }

    /// Waits for `work` as long as the caller has the right to what it wants.
    ///
    /// # Errors
    /// Those of `work`; `NO_SUCH_REGION` or `NO_ACCESS` as soon as the right is lost.
    pub(crate) async fn while_allowed<T>(
        &self,
        caller: &Caller,
        want: &Want<'_>,
        work: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<T, ControlError> {
        let mut rights = self.rights();
        tokio::pin!(work);
        loop {
            self.authorise(caller, want)?;
            tokio::select! {
                done = &mut work => return done,
                changed = rights.changed() => changed.map_err(|_ended| {
                    ControlError::new(ErrorCode::Superseded, "this manager was stopped")
                })?,
            }
        }
    }

    /// Which of an identity's connections to a region may remain. `None` means the catalog region.
    pub(crate) fn may_stay(&self, identity: &str, region: Option<RegionId>) -> MayStay {
        let facts = KnownFacts {
            identity: self.identity(identity),
            region: region.and_then(|region| self.identified(region)),
        };
        rights::may_stay(&facts, identity, region)
    }

    /// Stops an identity's connections to a region, or to the catalog, that its rights do not
    /// allow, and voids such tickets. Returns how many connections were stopped, after each has
    /// confirmed it.
    pub(crate) async fn confine(
        &self,
        attachment: &Attachment,
        identity: &str,
        region: RegionId,
    ) -> Result<u32, ControlError> {
        let listed = (region != attachment.catalog_region).then_some(region);
        let keep_readers = match self.may_stay(identity, listed) {
            MayStay::All => return Ok(0),
            MayStay::Readers => true,
            MayStay::Nobody => false,
        };
        let revoked = attachment.unit.revoke(Some(region), identity, keep_readers).await;
        attachment.checked(revoked)
    }

    /// Up to `limit` of the regions that a caller may see, from the first name after `after`.
    pub(crate) fn page(&self, caller: &Caller, after: &str, limit: usize) -> Vec<KnownRegion> {
        let facts = self.facts(caller, &Want::Answer);
        self.page_in(rights::sight(&facts, caller), after, limit)
    }

    /// How many regions a caller may see.
    pub(crate) fn count_for(&self, caller: &Caller) -> u64 {
        let facts = self.facts(caller, &Want::Answer);
        self.count(rights::sight(&facts, caller))
    }

    /// Keeps a name for a region that is being created or renamed.
    ///
    /// # Errors
    /// `REGION_EXISTS`; `UNIT_UNREACHABLE` if that cannot be known.
    pub(crate) fn claim(&self, name: &str) -> Result<Claim<'_>, ControlError> {
        if let Some(unit) = self
            .unread_with(name, Sight::All)
            .filter(|_| self.named(name).is_none())
        {
            return Err(may_hold(&unit, name));
        }
        if !self.claimed().insert(name.to_owned()) {
            return Err(crate::catalog::exists(name));
        }
        let claim = Claim {
            units: self,
            name: name.to_owned(),
        };
        // Only now, because the last claim may have given a region this name just before it ended.
        match self.named(name) {
            Some(_) => Err(crate::catalog::exists(name)),
            None => Ok(claim),
        }
    }

    fn check(&self, facts: &KnownFacts, caller: &Caller, want: &Want<'_>) -> Result<(), ControlError> {
        let checked = rights::decide(facts, caller, want).check(caller, want);
        // A hidden region gets the same answer as one that is not there.
        match checked {
            Err(error) if error.code == ErrorCode::NoSuchRegion => {
                let name = want.region().unwrap_or_default();
                let unread = self.unread_with(name, rights::sight(facts, caller));
                Err(unread.map_or(error, |unit| may_hold(&unit, name)))
            }
            checked => checked,
        }
    }

    /// A unit that this manager has never reached, and that may hold a region in sight with this
    /// name.
    fn unread_with(&self, name: &str, sight: Sight<'_>) -> Option<Arc<ManagedUnit>> {
        let may_hold = |unit: &&Arc<ManagedUnit>| match self.store.whereabouts(name, unit.id()) {
            // The units' lists have no rights, so only a caller that sees all regions may learn
            // from them.
            Whereabouts::Unknown => !(matches!(sight, Sight::All) && self.lists_rule_out(unit.id(), name)),
            Whereabouts::Absent => false,
            Whereabouts::Listed(access) => sight.takes_in(&access),
        };
        let all = self.all();
        let mut unread = all.iter().filter(|unit| !unit.has_been_read());
        unread.find(may_hold).cloned()
    }

    /// What an access check needs to know.
    fn facts(&self, caller: &Caller, want: &Want<'_>) -> KnownFacts {
        KnownFacts {
            identity: self.identity(caller.name.as_str()),
            region: want.region().and_then(|name| self.named(name)),
        }
    }
}

/// The answer about a region that is not known, while the manager does not know all of them: to say
/// that there is none could make a client start from scratch, beside its data.
fn may_hold(unit: &ManagedUnit, region: &str) -> ControlError {
    let (entry, region) = (unit.entry(), clipped(region));
    let message = format!(
        "the unit at {0} may hold region {region:?}, and this manager has not reached it yet: check the name and \
         your right to the region, and start the unit; only if it is permanently lost, give up what it alone holds \
         with `outlive unit rm {0} --accept-loss`",
        entry.address
    );
    ControlError::new(ErrorCode::UnitUnreachable, message)
}

/// What is known about one identity and one region.
struct KnownFacts {
    identity: Option<IdentityEntry>,
    region: Option<KnownRegion>,
}

impl Facts for KnownFacts {
    fn identity(&self, _: &str) -> Option<&IdentityEntry> {
        self.identity.as_ref()
    }

    fn region_named(&self, _: &str) -> Option<&RegionEntry> {
        self.region.as_ref().map(|region| region.entry())
    }

    fn region(&self, _: RegionId) -> Option<&RegionEntry> {
        self.region.as_ref().map(|region| region.entry())
    }
}
