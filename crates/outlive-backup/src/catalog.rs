//! Which times a backup can restore.

use crate::format::frame::Kind;
use crate::format::{Chain, Content, Doubt, Entry, Head, Span};
use crate::store::index;
use crate::{Error, Result, Store};

/// The backup of one region as of its newest commit.
pub struct Catalog {
    pub(crate) store: Store,
    name: String,
    pub(crate) kept_from_ms: u64,
    earlier: Vec<Entry>,
    pub(crate) current: Span,
    lost: Vec<(u64, u64)>,
    doubts: Vec<(u64, u64, Doubt)>,
    damage: Option<String>,
    removed_ms: Option<u64>,
    heirs: Vec<[u8; 16]>,
}

/// Times without a gap, in milliseconds since 1970. Both ends belong to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The first time.
    pub from_ms: u64,
    /// The last time.
    pub until_ms: u64,
}

impl Catalog {
    /// `None` if the head has no state.
    pub(crate) fn of(store: &Store, head: &Head) -> Option<Self> {
        let mut head = head.clone();
        Some(Self {
            current: head.current?,
            store: store.clone(),
            name: head.name,
            kept_from_ms: head.kept_from_ms,
            earlier: head.earlier,
            lost: head.lost,
            doubts: head.doubts,
            damage: head.checked.damaged.pop().map(|(_, what)| what),
            removed_ms: head.presence.removed_ms,
            heirs: head.presence.heirs,
        })
    }

    /// The name of the region that was backed up.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// What the region held last: `directory`, `pair` or `checkpoint`.
    pub fn content(&self) -> &'static str {
        match self.current.content {
            Content::Directory => "directory",
            Content::Pair => "pair",
            Content::Sets | Content::Group => "checkpoint",
        }
    }

    /// The last time that can be restored.
    pub fn until_ms(&self) -> u64 {
        self.current.until_ms
    }

    /// Damage that a writer has found. It spoils some of the listed times.
    pub fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// What could make this moment differ from what the region held then.
    pub fn doubts(&self, at_ms: u64) -> impl Iterator<Item = Doubt> {
        let doubts = self.doubts.iter();
        doubts.filter_map(move |&(first, last, doubt)| (first..=last).contains(&at_ms).then_some(doubt))
    }

    /// If the region has gone back, as on an older medium: the last time before that which can be
    /// restored. The newest state may lack commits that this time has.
    ///
    /// # Errors
    /// [`Error::Damaged`]; errors of the store.
    pub fn before_going_back(&self) -> Result<Option<u64>> {
        self.before_break(None, |before, now| {
            before.region == now.region && before.since_ms != now.since_ms
        })
    }

    /// If the region of this moment, or else the newest one, was recreated: the last time of the
    /// region that had its name before, and whose data it may lack.
    ///
    /// # Errors
    /// [`Error::NoSuchTime`], [`Error::Damaged`]; errors of the store.
    pub fn before_replacement(&self, at_ms: Option<u64>) -> Result<Option<u64>> {
        self.before_break(at_ms, |before, now| {
            before.region != now.region && !self.heirs.contains(&now.region)
        })
    }

    /// The last time before the history of a moment began, if it began in this way.
    fn before_break(
        &self,
        at_ms: Option<u64>,
        is_meant: impl Fn(Chain, Chain) -> bool,
    ) -> Result<Option<u64>> {
        let chain_of = |span: Span| span.parts.first().map(|part| part.chain);
        let now = chain_of(self.span_at(at_ms.unwrap_or(self.until_ms()))?);
        let Some(now) = now.filter(|now| now.since_ms > self.kept_from_ms) else {
            return Ok(None);
        };
        let Some(last) = index::last_from(&self.store, &self.earlier, now.since_ms - 1)? else {
            return Ok(None);
        };
        let before = chain_of(self.store.record(last.object, Kind::Span)?);
        Ok(before.filter(|before| is_meant(*before, now)).map(|_| last.last))
    }

    /// When the backup of a site found that no region has this name any more.
    pub fn removed_ms(&self) -> Option<u64> {
        self.removed_ms
    }

    /// The names and ids of the regions that this moment restores, or else the newest one.
    ///
    /// # Errors
    /// [`Error::NoSuchTime`], [`Error::Damaged`]; errors of the store.
    pub fn members(&self, at_ms: Option<u64>) -> Result<Vec<(String, [u8; 16])>> {
        let parts = self.span_at(at_ms.unwrap_or(self.until_ms()))?.parts.into_iter();
        Ok(parts
            .map(|part| (format!("{}{}", self.name, part.suffix), part.chain.region))
            .collect())
    }

    /// All times that can be restored, in order.
    ///
    /// # Errors
    /// [`Error::Damaged`]; errors of the store.
    pub fn stretches(&self) -> Result<Vec<Stretch>> {
        let mut stretches = Vec::new();
        for span in self.earlier()? {
            self.add_span(&mut stretches, span.first, span.last);
        }
        self.add_span(&mut stretches, self.current.from_ms, self.current.until_ms);
        Ok(stretches)
    }

    /// Adds the times of a later span to a list, without those whose states were lost.
    pub(crate) fn add_span(&self, all: &mut Vec<Stretch>, mut from_ms: u64, until_ms: u64) {
        for &(first, last) in self.lost().filter(|(first, _)| *first <= until_ms) {
            if from_ms < first {
                Stretch::add(all, from_ms, first - 1);
            }
            from_ms = from_ms.max(last + 1);
        }
        if from_ms <= until_ms {
            Stretch::add(all, from_ms, until_ms);
        }
    }

    /// The newest state stays within reach, whatever the clocks say.
    fn lost(&self) -> impl Iterator<Item = &(u64, u64)> {
        self.lost.iter().filter(|(_, last)| *last < self.until_ms())
    }

    /// The kept spans before the current one.
    pub(crate) fn earlier(&self) -> Result<Vec<Entry>> {
        index::leaves(&self.store, &self.earlier, &(self.kept_from_ms..=u64::MAX))
    }

    pub(crate) fn span_at(&self, at_ms: u64) -> Result<Span> {
        let is_lost = self.lost().any(|(first, last)| (first..=last).contains(&&at_ms));
        if !is_lost && (self.current.from_ms..=self.current.until_ms).contains(&at_ms) {
            return Ok(self.current.clone());
        }
        if !is_lost
            && let Some(span) = index::leaves(
                &self.store,
                &self.earlier,
                &(at_ms.max(self.kept_from_ms)..=at_ms),
            )?
            .pop()
        {
            return self.store.record(span.object, Kind::Span);
        }
        let stretches = self.stretches()?;
        Err(Error::NoSuchTime {
            before_ms: stretches
                .iter()
                .map(|it| it.until_ms)
                .rfind(|until_ms| *until_ms < at_ms),
            after_ms: stretches
                .iter()
                .map(|it| it.from_ms)
                .find(|from_ms| *from_ms > at_ms),
        })
    }
}

impl Stretch {
    /// Adds later times to a list.
    pub(crate) fn add(all: &mut Vec<Self>, from_ms: u64, until_ms: u64) {
        match all.last_mut() {
            Some(last) if from_ms <= last.until_ms.saturating_add(1) => {
                last.until_ms = last.until_ms.max(until_ms)
            }
            _ => all.push(Self { from_ms, until_ms }),
        }
    }
}
