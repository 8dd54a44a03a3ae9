//! Which times restore a whole site.

use std::collections::BTreeMap;

use super::description::Description;
use crate::format::Head;
use crate::{Contents, Error, Result, Stretch};

impl Contents {
    /// The times at which the backup has every region that the site had, in order.
    ///
    /// # Errors
    /// [`Error::Damaged`]; errors of the store.
    pub fn site_stretches(&self) -> Result<Vec<Stretch>> {
        let (mut known, mut all) = (BTreeMap::new(), Vec::new());
        for (name, head) in self.heads() {
            known.insert(name, self.known_times(head)?);
        }
        self.each_description(|stretch, read| {
            let regions = match read.and_then(|bytes| Description::decode(&bytes)) {
                // Damage to one description must not hide the other times.
                Err(Error::Damaged(_)) => return Ok(()),
                description => description?.regions,
            };
            // Ranks and raw regions have no heads.
            let each = regions.keys().filter_map(|name| known.get(name));
            for it in each.fold(vec![stretch], |common, own| intersect(&common, own)) {
                Stretch::add(&mut all, it.from_ms, it.until_ms);
            }
            Ok(())
        })?;
        Ok(all)
    }

    /// The times at which a name has a stored state, was empty, or had no region of its own.
    fn known_times(&self, head: &Head) -> Result<Vec<Stretch>> {
        let mut times = head.presence.empty.clone();
        times.extend(head.presence.removed_ms.map(|from_ms| (from_ms, u64::MAX)));
        if let Ok(catalog) = self.region(&head.name) {
            times.extend(catalog.stretches()?.iter().map(|it| (it.from_ms, it.until_ms)));
        }
        times.sort_unstable();
        let mut all = Vec::new();
        for (from_ms, until_ms) in times {
            Stretch::add(&mut all, from_ms, until_ms);
        }
        Ok(all)
    }
}

/// The times that both of these ordered lists have.
fn intersect(few: &[Stretch], many: &[Stretch]) -> Vec<Stretch> {
    let mut common = Vec::new();
    for outer in few {
        let later = &many[many.partition_point(|it| it.until_ms < outer.from_ms)..];
        common.extend(
            later
                .iter()
                .take_while(|it| it.from_ms <= outer.until_ms)
                .map(|it| Stretch {
                    from_ms: it.from_ms.max(outer.from_ms),
                    until_ms: it.until_ms.min(outer.until_ms),
                }),
        );
    }
    common
}
