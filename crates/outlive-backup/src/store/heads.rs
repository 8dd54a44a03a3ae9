//! Finds and reads the newest commit, which is the one with the highest number.

use futures_util::{StreamExt, stream};

use super::{IN_FLIGHT, Listed, Store};
use crate::format::Id;
use crate::format::commit::{Base, Commit, Format, Hint, State};
use crate::format::frame::Kind;
use crate::{Error, Result};

/// Attempts to read or to follow the newest commit while another writer commits.
pub(super) const ATTEMPTS: usize = 16;
/// How far the clocks of writers and manager may differ. Listed times can be wrong by that much.
pub(crate) const MOST_SKEW_MS: u64 = 5000;

/// The newest state, and what a writer needs to go on from it.
#[derive(Default)]
pub(crate) struct Newest {
    pub(crate) state: State,
    pub(super) number: u64,
    /// The commits that make up the state, oldest first.
    pub(super) chain: Vec<Base>,
    pub(super) spare: Vec<u64>,
    pub(super) hint: Hint,
}

/// One commit, without those that it builds on.
pub(crate) struct Tip {
    pub(crate) number: u64,
    pub(crate) commit: Commit,
    format: Format,
}

pub(crate) fn newest(store: &Store) -> Result<Option<Newest>> {
    with_newest(
        store,
        |Tip {
             number,
             commit,
             format,
         },
         hint| {
            let (mut state, mut chain) = (
                State {
                    format,
                    ..State::default()
                },
                Vec::new(),
            );
            let mut bases = stream::iter(commit.bases.clone())
                .map(|number| read(store, number))
                .buffered(IN_FLIGHT);
            while let Some(base) = store.wait(async { bases.next().await.transpose() })? {
                chain.push(state.apply(base.number, base.commit)?);
            }
            let spare = commit.spare.clone();
            chain.push(state.apply(number, commit)?);
            Ok(Newest {
                state,
                number,
                chain,
                spare,
                hint,
            })
        },
    )
}

pub(crate) fn tip(store: &Store) -> Result<Option<Tip>> {
    with_newest(store, |tip, _| Ok(tip))
}

/// Some commit after the `known` one, which must be recent. A listing costs as much as 12 reads,
/// so this reads ahead in growing steps where it can. Repeated calls arrive at the newest commit.
pub(crate) fn later(store: &Store, known: &Tip) -> Result<Option<Tip>> {
    if !keeps_recent(store, known.format) {
        return Ok(tip(store)?.filter(|tip| tip.number != known.number));
    }
    let mut found = None;
    for power in 1..ATTEMPTS {
        match store.wait(read(store, known.number.saturating_add((1 << power) - 1))) {
            Err(Error::Damaged(_)) => break,
            tip => found = Some(tip?),
        }
    }
    Ok(found)
}

/// Whether writers leave recent commits in the store, so that no process must list them often.
pub(super) fn keeps_recent(store: &Store, format: Format) -> bool {
    format == Format::Two && store.folder().is_none()
}

/// Whether the store has no commit.
pub(crate) fn are_gone(store: &Store) -> Result<bool> {
    Ok(locate(store)?.is_none())
}

/// Begins again if a writer has deleted a commit that `work` needs.
fn with_newest<T>(store: &Store, work: impl Fn(Tip, Hint) -> Result<T>) -> Result<Option<T>> {
    let mut located = locate(store)?;
    for _ in 0..ATTEMPTS {
        let Some((hint, number)) = located else {
            return Ok(None);
        };
        let what = match store.wait(read(store, number)).and_then(|tip| work(tip, hint)) {
            Err(Error::Damaged(what)) => what,
            done => return done.map(Some),
        };
        located = locate(store)?;
        if located.is_some_and(|(_, newest)| newest == number) {
            return Err(Error::Damaged(format!(
                "{what}; move that file away, with any higher numbers beside it, to go back to an earlier commit"
            )));
        }
    }
    Err(Error::Store(
        "its head changes faster than it can be read".to_owned(),
    ))
}

/// Where a listing may begin, and the highest number. In a bucket with versions, a listing from the
/// start would step over a marker for each commit that was ever deleted.
fn locate(store: &Store) -> Result<Option<(Hint, u64)>> {
    let hint = match store
        .folder()
        .is_none()
        .then(|| store.record(Id::FIRST_HEAD, Kind::Number))
    {
        Some(Err(Error::Damaged(_))) => None,
        hint => hint.transpose()?,
    };
    for hint in hint.into_iter().chain([Hint::default()]) {
        if let Some(last) = list(store, hint.first)?.pop() {
            return Ok(Some((hint, last.id.number)));
        }
    }
    Ok(None)
}

/// The commits from this number on.
pub(super) fn list(store: &Store, first: u64) -> Result<Vec<Listed>> {
    let after = first.checked_sub(1).map(Id::of_head);
    store.wait(store.objects().list("heads", after))
}

pub(super) async fn read(store: &Store, number: u64) -> Result<Tip> {
    let id = Id::of_head(number);
    let (format, commit) = Commit::open(id, &store.objects().read(id, None).await?)?;
    Ok(Tip {
        number,
        commit,
        format,
    })
}
