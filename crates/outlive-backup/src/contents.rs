//! What a place holds: one region, or all regions of a site with its description.

use bytes::Bytes;

use crate::format::commit::{Heads, SITE, State};
use crate::format::frame::{self, Kind};
use crate::format::purpose::{Copies, Purpose};
use crate::format::{Entry, Head};
use crate::store::{heads, index};
use crate::{Catalog, Error, Result, Store, Stretch};

/// A place as of its newest commit.
pub struct Contents {
    store: Store,
    state: State,
}

impl Contents {
    /// Reads the newest commit.
    ///
    /// # Errors
    /// [`Error::NoBackup`], [`Error::Damaged`], [`Error::Version`]; errors of the store.
    pub fn read(store: &Store) -> Result<Self> {
        let state = heads::newest(store)?.unwrap_or_default().state;
        match state.heads.values().any(|head| head.has_times()) {
            true => Ok(Self::of(store, state)),
            false => Err(Error::NoBackup(store.name().to_owned())),
        }
    }

    pub(crate) fn of(store: &Store, state: State) -> Self {
        let store = store.with_loose(state.loose.clone());
        Self { store, state }
    }

    /// The version of the backup's format.
    pub fn format(&self) -> u16 {
        self.state.format as u16
    }

    /// Whether it is the backup of a whole site.
    pub fn is_site(&self) -> bool {
        self.state.is_site()
    }

    pub(crate) fn purpose(&self) -> Option<Purpose> {
        self.state.root.purpose.clone()
    }

    pub(crate) fn copies(&self) -> Option<Copies> {
        self.state.copies
    }

    /// The heads of all names.
    pub(crate) fn heads(&self) -> &Heads {
        &self.state.heads
    }

    /// Every region that has a state, by name, also those that were removed since.
    pub fn catalogs(&self) -> impl Iterator<Item = Catalog> {
        self.state
            .heads
            .values()
            .filter_map(|head| Catalog::of(&self.store, head))
    }

    /// One of the [`catalogs`](Self::catalogs).
    ///
    /// # Errors
    /// [`Error::Refused`].
    pub fn region(&self, name: &str) -> Result<Catalog> {
        let catalog = self
            .state
            .heads
            .get(name)
            .and_then(|head| Catalog::of(&self.store, head));
        catalog.ok_or_else(|| {
            Error::Refused(format!(
                "the backup in {} has no state of region {name}: `outlive backup ls` shows what it has",
                self.store.name()
            ))
        })
    }

    /// Whether a region is known to have held nothing at this time, or else when it was last seen.
    pub fn was_empty(&self, name: &str, at_ms: Option<u64>) -> bool {
        self.state
            .heads
            .get(name)
            .is_some_and(|head| head.presence.was_empty(at_ms))
    }

    /// The times for which the site's description is known.
    pub fn described(&self) -> Option<Stretch> {
        let head = self.state.heads.get(SITE)?;
        Some(Stretch {
            from_ms: head.earlier.first()?.first.max(head.kept_from_ms),
            // Regions are read more often than the site is described.
            until_ms: self.state.heads.values().map(|head| head.known_ms()).max()?,
        })
    }

    /// The site's description as it was last seen by this time, or else the newest one.
    ///
    /// # Errors
    /// [`Error::NoSuchTime`], [`Error::Damaged`]; [`Error::Refused`] for the backup of one region;
    /// errors of the store.
    pub fn description(&self, at_ms: Option<u64>) -> Result<Vec<u8>> {
        let Some(Stretch { from_ms, until_ms }) = self.described() else {
            let place = self.store.name();
            return Err(Error::Refused(format!("{place} holds no backup of a whole site")));
        };
        let at_ms = at_ms.unwrap_or(until_ms);
        let found = match (from_ms..=until_ms).contains(&at_ms) {
            true => description_at(&self.store, &self.state.heads[SITE], at_ms)?,
            false => None,
        };
        found.ok_or(Error::NoSuchTime {
            before_ms: (until_ms < at_ms).then_some(until_ms),
            after_ms: (at_ms < from_ms).then_some(from_ms),
        })
    }

    /// Reads every description that is kept.
    ///
    /// # Errors
    /// [`Error::Damaged`]; errors of the store.
    pub fn verify_descriptions(&self) -> Result<()> {
        self.each_description(|_, read| read.map(drop))
    }

    /// Gives every kept description to `visit` in order, with the times for which it holds.
    pub(crate) fn each_description(
        &self,
        mut visit: impl FnMut(Stretch, Result<Bytes>) -> Result<()>,
    ) -> Result<()> {
        let Some(described) = self.described() else {
            return Ok(());
        };
        let kept = index::leaves(
            &self.store,
            &self.state.heads[SITE].earlier,
            &(described.from_ms..=u64::MAX),
        )?;
        let reads = kept.iter().map(|&Entry { object, .. }| {
            self.store.spawn(|view| async move {
                frame::open(object, Kind::Description, &view.read(object, None).await?)
            })
        });
        for (at, read) in self.store.ahead(reads).enumerate() {
            let until_ms = kept
                .get(at + 1)
                .map_or(described.until_ms, |next| next.first.saturating_sub(1));
            visit(
                Stretch {
                    from_ms: kept[at].first,
                    until_ms,
                },
                read,
            )?;
        }
        Ok(())
    }
}

impl Catalog {
    /// Reads the newest commit of the backup of one region.
    ///
    /// # Errors
    /// As for [`Contents::read`]; [`Error::Refused`] for the backup of a site.
    pub fn read(store: &Store) -> Result<Self> {
        let contents = Contents::read(store)?;
        let only = contents.catalogs().next().filter(|_| !contents.is_site());
        only.ok_or_else(|| {
            Error::Refused(format!(
                "{} holds a whole site: name one of its regions",
                store.name()
            ))
        })
    }
}

/// The first time of a region that has not expired by now. `None` if all have. A reader that misses
/// an object tells expiry from damage by this.
pub(crate) fn now_kept_from_ms(store: &Store, name: &str) -> Result<Option<u64>> {
    Ok(Contents::read(store)?.region(name).ok().map(|it| it.kept_from_ms))
}

pub(crate) fn description_at(store: &Store, site: &Head, at_ms: u64) -> Result<Option<Vec<u8>>> {
    let entry = index::last_from(store, &site.earlier, at_ms)?;
    entry.map(|entry| read_description(store, entry)).transpose()
}

fn read_description(store: &Store, Entry { object, .. }: Entry) -> Result<Vec<u8>> {
    let bytes = store.wait(store.view().read(object, None))?;
    frame::open(object, Kind::Description, &bytes).map(Vec::from)
}
