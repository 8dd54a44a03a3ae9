//! Writes commits. Only one writer can create a commit of a given number, which fences the others.
//!
//! Old commits are deleted, so a writer that was paused for long can create one that does not
//! count. Only a listing *confirms* that a commit is the newest, and nothing is deleted without
//! one. Routine commits to a bucket need none, because a successor's first commit stays there for
//! longer than a writer goes without a listing.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use object_store::PutMode;

use super::heads::{self, ATTEMPTS, Newest};
use super::pruner::Pruner;
use super::{Listed, Store, folder, keys};
use crate::format::Id;
use crate::format::commit::{self, Format, Heads, Level, State};
use crate::format::frame;
use crate::format::pack::Loose;
use crate::format::purpose::{Copies, Purpose};
use crate::{Error, Result, now_ms};

/// Commits that stay, in case the newest is damaged.
const KEPT: usize = 4;
/// How long routine commits go without a listing, and how long a commit stays for their sake.
const CONFIRM_EVERY: Duration = Duration::from_secs(300);
const RECENT_MS: u32 = 360_000;

pub(crate) struct Log {
    store: Store,
    newest: Newest,
    confirmed: Instant,
    pruner: Pruner,
}

/// What a commit is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    Routine,
    /// Objects are deleted after it.
    Expiry,
    /// The writer ends, and leaves a commit that needs no other.
    End,
    /// The writer ends, and the disk may be full.
    EndLean,
}

impl Log {
    /// Becomes the store's only writer. `admit` may refuse or change the state that is found, which
    /// has no heads in a new place. `may_begin` may refuse such a place, and is told whether this
    /// process has written there before.
    pub(crate) fn claim(
        store: &Store,
        admit: impl Fn(&mut State) -> Result<()>,
        may_begin: impl Fn(bool) -> Result<()>,
    ) -> Result<Self> {
        for _ in 0..ATTEMPTS {
            let mut newest = heads::newest(store)?.unwrap_or_default();
            admit(&mut newest.state)?;
            if newest.number == 0 {
                prepare(store, &may_begin)?;
            }
            let writer = fastrand::u64(1..);
            (newest.state.root.writer, newest.state.root.is_closed) = (writer, false);
            let mut log = Self {
                store: store.clone(),
                pruner: Pruner::new(
                    store,
                    newest.hint,
                    newest.chain.first().map_or(0, |base| base.number),
                ),
                newest,
                confirmed: store.now(),
            };
            let object = match log
                .append(Level::Lean)
                .and_then(|object| log.confirm().map(|()| object))
            {
                Err(Error::Superseded) => continue,
                object => object?,
            };
            if log.create(&object)? {
                // Unless a successor has deleted the commit since, the store ignores the mode.
                log.confirm()?;
                return Err(Error::Refused(format!(
                    "{} ignores conditional writes (If-None-Match), so two processes could break a backup there: upgrade that store, or use another",
                    store.name()
                )));
            }
            store.inner.has_written.store(true, Ordering::Relaxed);
            return Ok(log);
        }
        Err(Error::Superseded)
    }

    pub(crate) fn state(&self) -> &State {
        &self.newest.state
    }

    pub(crate) fn number(&self) -> u64 {
        self.newest.number
    }

    /// Makes this the newest state. After an error the log is of no more use.
    pub(crate) fn commit(
        &mut self,
        heads: Heads,
        loose: Loose,
        settings: Option<(Purpose, Copies)>,
        occasion: Occasion,
    ) -> Result<()> {
        let state = &mut self.newest.state;
        state.note_pause(now_ms());
        (state.heads, state.loose) = (heads, loose);
        if let Some((purpose, copies)) = settings {
            (state.root.purpose, state.copies) = (Some(purpose), Some(copies));
        }
        state.root.is_closed = matches!(occasion, Occasion::End | Occasion::EndLean);
        self.append(match occasion {
            Occasion::Routine | Occasion::Expiry => Level::Single,
            Occasion::End => Level::Whole,
            Occasion::EndLean => Level::Lean,
        })?;
        let is_routine = occasion == Occasion::Routine && self.keeps_recent();
        if !is_routine || self.store.now() >= self.confirmed + CONFIRM_EVERY {
            self.confirm()?;
        }
        Ok(())
    }

    /// Why old commits were not deleted since the last call.
    pub(crate) fn take_pruning_failure(&mut self) -> Option<Error> {
        self.pruner.poll();
        self.pruner.take_failure()
    }

    fn keeps_recent(&self) -> bool {
        heads::keeps_recent(&self.store, self.state().format)
    }

    /// Creates the next commit, and returns its bytes.
    fn append(&mut self, least: Level) -> Result<Bytes> {
        let Newest {
            state,
            number,
            chain,
            spare,
            ..
        } = &mut self.newest;
        let before = chain.iter().map(|base| base.number).collect();
        let level = commit::merge(
            chain,
            if state.format == Format::One {
                Level::Whole
            } else {
                least
            },
        );
        if level == Level::Whole {
            *spare = before;
        }
        let mut commit = state.commit_over(chain, level);
        commit.spare.clone_from(spare);
        *number = number.saturating_add(1);
        chain.push(state.as_base(*number, level));
        let object = commit.seal(Id::of_head(*number), state.format);
        self.establish(&object).map(|()| object)
    }

    /// Creates a commit, unless another writer has.
    fn establish(&self, object: &Bytes) -> Result<()> {
        let own = self.state().root.writer;
        for _ in 0..ATTEMPTS {
            if self.create(object)? {
                return Ok(());
            }
            match self.store.wait(heads::read(&self.store, self.number())) {
                // An attempt whose answer was lost has created it.
                Ok(found) if found.commit.root.writer == own => return Ok(()),
                Ok(_) => return Err(Error::Superseded),
                // S3 also reports a conflict with a write that then fails.
                Err(Error::Damaged(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let id = Id::of_head(self.number());
        Err(Error::Store(format!("it refuses {id}, but has no such commit")))
    }

    fn create(&self, object: &Bytes) -> Result<bool> {
        let (store, id) = (&self.store, Id::of_head(self.number()));
        store.wait(store.objects().write(id, object.clone().into(), PutMode::Create))
    }

    /// Fails unless the last commit is the newest one, and can be read.
    fn confirm(&mut self) -> Result<()> {
        self.pruner.poll();
        let (number, began) = (self.number(), self.store.now());
        let listed = heads::list(&self.store, self.pruner.first())?;
        let has = |number| listed.binary_search_by_key(&number, |it| it.id.number).is_ok();
        if listed.last().is_none_or(|last| last.id.number != number) {
            return Err(Error::Superseded);
        }
        if number > 1 && !has(number - 1) {
            self.store
                .wait(self.store.objects().delete(&[Id::of_head(number)]))?;
            return Err(Error::Damaged(
                "it was removed or replaced while it was written".to_owned(),
            ));
        }
        if let Some(lost) = self
            .newest
            .chain
            .iter()
            .map(|base| base.number)
            .find(|it| !has(*it))
        {
            // Only this process still has the state. Its next claim checks the other objects.
            self.append(Level::Whole)?;
            return Err(frame::damaged(Id::of_head(lost), "is missing"));
        }
        self.confirmed = began;
        self.prune(&listed);
        Ok(())
    }

    /// Has the commits deleted that no process needs.
    fn prune(&mut self, listed: &[Listed]) {
        let Newest { chain, spare, .. } = &self.newest;
        let mut kept: BTreeSet<_> = chain.iter().map(|base| base.number).collect();
        let recent = listed
            .iter()
            .filter(|it| self.keeps_recent() && it.age_ms < RECENT_MS);
        kept.extend(
            listed
                .iter()
                .rev()
                .take(KEPT)
                .chain(recent)
                .map(|it| it.id.number),
        );
        kept.extend(spare);
        match self.state().root.is_closed {
            true => self.pruner.finish(listed, &kept),
            false => self.pruner.begin(listed, &kept),
        }
    }
}

fn prepare(store: &Store, may_begin: impl Fn(bool) -> Result<()>) -> Result<()> {
    // Data without a head may be half of a copy, and the first sweep would delete it. Another
    // writer may also have begun just now, which explains such data and a refusal alike.
    let has_written = store.inner.has_written.load(Ordering::Relaxed);
    if !has_written
        && let Some(example) = store.wait(store.objects().any_file())?
        && heads::are_gone(store)?
    {
        return Err(Error::Refused(format!(
            "{} holds other files, such as {example}, and no backup's heads: name an empty or new place, or finish copying the backup there",
            store.name()
        )));
    }
    if let Err(refusal) = may_begin(has_written)
        && heads::are_gone(store)?
    {
        return Err(refusal);
    }
    store
        .folder()
        .map_or(Ok(()), |path| folder::create(path).map_err(Error::file(path)))?;
    keys::create(store)
}
