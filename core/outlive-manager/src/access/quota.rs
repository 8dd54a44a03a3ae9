//! Quotas for shared resources, so that no identity can use them up.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use outlive_identity::Name;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::locks::lock;

/// A limit for all identities together, and one for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The name of the resource, for error messages.
    pub(crate) what: &'static str,
    /// In use concurrently, all identities together.
    pub(crate) all: usize,
    /// In use concurrently by one identity.
    pub(crate) each: usize,
    /// Part of `all` that is reserved for administrators, who can stop what others do.
    pub(crate) kept: usize,
}

/// How much of a resource each identity uses.
#[derive(Debug)]
pub(crate) struct Quota {
    bounds: Bounds,
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    all: usize,
    /// Only identities that use the resource, so never more than `all`.
    of: HashMap<Name, usize>,
}

/// The right to use one of them; returned when dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct Permit {
    quota: Arc<Quota>,
    who: Name,
}

impl Quota {
    pub(crate) fn new(bounds: Bounds) -> Arc<Self> {
        Arc::new(Self {
            bounds,
            taken: Mutex::default(),
        })
    }

    /// Takes one more for `who`.
    ///
    /// # Errors
    /// `LIMIT` when `who` has reached its limit, or none are left.
    pub(crate) fn take(self: &Arc<Self>, who: &Name, is_administrator: bool) -> Result<Permit, ControlError> {
        let Bounds {
            what,
            all,
            each,
            kept,
        } = self.bounds;
        let refuse = |message: String| Err(ControlError::new(ErrorCode::Limit, message));
        let mut taken = self.taken();
        let has = taken.of.get(who).copied().unwrap_or(0);
        if has >= each {
            return refuse(format!(
                "{who} has {has} {what}, which is one identity's limit: try again"
            ));
        }
        if taken.all >= if is_administrator { all } else { all - kept } {
            return refuse(format!(
                "there are {} {what}, which is the limit: try again",
                taken.all
            ));
        }
        taken.all += 1;
        taken.of.insert(who.clone(), has + 1);
        drop(taken);
        Ok(Permit {
            quota: Arc::clone(self),
            who: who.clone(),
        })
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        lock(&self.taken)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.quota.taken();
        taken.all -= 1;
        if let Some(has) = taken.of.get_mut(&self.who) {
            *has -= 1;
            if *has == 0 {
                taken.of.remove(&self.who);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_uses_all_of_it_up_and_administrators_come_last() {
        let quota = Quota::new(Bounds {
            what: "calls in progress",
            all: 10,
            each: 4,
            kept: 2,
        });
        let name = |name: &str| name.parse::<Name>().unwrap();
        let take = |who: &str, is_administrator| quota.take(&name(who), is_administrator);
        let mut held: Vec<_> = (0..4).map(|_| take("a", false).unwrap()).collect();
        let refused = take("a", false).unwrap_err();
        assert!(refused.message.contains("a has 4 calls in progress"), "{refused}");
        held.extend((0..4).map(|_| take("b", false).unwrap()));
        let refused = take("c", false).unwrap_err();
        assert_eq!(refused.code, ErrorCode::Limit);
        assert!(
            refused.message.contains("there are 8 calls in progress"),
            "{refused}"
        );
        held.extend((0..2).map(|_| take("root", true).unwrap()));
        assert!(take("root", true).is_err());
        drop(held.remove(0));
        assert!(take("root", true).is_ok());
        held.clear();
        assert!(quota.taken().of.is_empty() && quota.taken().all == 0);
        assert!(take("a", false).is_ok());
    }
}
