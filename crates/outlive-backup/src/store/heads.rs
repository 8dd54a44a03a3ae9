//! Commits. The head with the highest number counts, and only one writer can create it.

use std::sync::atomic::Ordering;

use object_store::PutMode;

use super::{Store, folder};
use crate::format::frame::{self, Kind};
use crate::format::{Head, Id};
use crate::{Error, Result};

/// Attempts to read or to follow the newest head while another writer commits.
const ATTEMPTS: usize = 16;
/// Heads that stay, in case the newest is damaged. Older ones go when there are twice as many.
const KEPT: usize = 4;
/// How far the clocks of writers and manager may differ. Listed times can be wrong by that much.
pub(crate) const MOST_SKEW_MS: u64 = 5000;

/// The newest head with its number.
pub(crate) fn newest(store: &Store) -> Result<Option<(u64, Head)>> {
    let mut listed = list(store)?.pop();
    for _ in 0..ATTEMPTS {
        let Some(id) = listed else { return Ok(None) };
        let what = match store.record(id, Kind::Head) {
            Err(Error::Damaged(what)) => what,
            head => return Ok(Some((id.number, head?))),
        };
        listed = list(store)?.pop();
        if listed == Some(id) {
            return Err(Error::Damaged(format!(
                "{what}; move that file away to go back one commit"
            )));
        }
    }
    Err(Error::Store(
        "its head changes faster than it can be read".to_owned(),
    ))
}

/// Becomes the store's only writer. Returns the head that says so, with its number.
pub(crate) fn claim(store: &Store, name: &str, now_ms: fn() -> u64) -> Result<(u64, Head)> {
    for _ in 0..ATTEMPTS {
        let (last, mut head) = match newest(store)? {
            Some(found) => found,
            None => prepare(store).map(|()| Default::default())?,
        };
        if head.current.is_some() && head.name != name {
            return Err(Error::Refused(format!(
                "{} holds the backup of region {}: give {name} a place of its own",
                store.name(),
                head.name
            )));
        }
        if head
            .current
            .as_ref()
            .is_some_and(|span| span.until_ms > now_ms() + MOST_SKEW_MS)
        {
            return Err(Error::Refused(format!(
                "the backup in {} ends in the future, so new states would get wrong times: correct this host's clock, or back up to a new place",
                store.name()
            )));
        }
        (head.name, head.writer, head.is_closed) = (name.to_owned(), fastrand::u64(1..), false);
        let number = last.saturating_add(1);
        match commit(store, number, &head) {
            Err(Error::Superseded) => continue,
            committed => committed?,
        }
        if create(store, number, &head)? {
            // Unless a successor has deleted the head meanwhile, the store has ignored the mode.
            confirm(store, number)?;
            return Err(Error::Refused(format!(
                "{} ignores conditional writes (If-None-Match), so two processes could break a backup there: upgrade that store, or use another",
                store.name()
            )));
        }
        store.0.writer.store(head.writer, Ordering::Relaxed);
        return Ok((number, head));
    }
    Err(Error::Superseded)
}

/// Makes `head` the newest one, as the successor of the number before.
pub(crate) fn commit(store: &Store, number: u64, head: &Head) -> Result<()> {
    establish(store, number, head)?;
    let heads = confirm(store, number)?;
    if number > 1 && !heads.contains(&Id::of_head(number - 1)) {
        store.wait(store.objects().delete(&[Id::of_head(number)]))?;
        return Err(Error::Damaged(
            "it was removed or replaced while it was written".to_owned(),
        ));
    }
    if heads.len() >= 2 * KEPT {
        store.wait(store.objects().delete(&heads[..heads.len() - KEPT]))?;
    }
    Ok(())
}

/// Creates a head, unless another writer has.
fn establish(store: &Store, number: u64, head: &Head) -> Result<()> {
    for _ in 0..ATTEMPTS {
        if create(store, number, head)? {
            return Ok(());
        }
        match newest(store)? {
            // An attempt whose answer was lost has created it.
            Some((found, newest)) if (found, newest.writer) == (number, head.writer) => return Ok(()),
            Some((found, _)) if found >= number => return Err(Error::Superseded),
            // S3 also reports a conflict with a write that then fails.
            _ => {}
        }
    }
    Err(Error::Store(format!(
        "it refuses {}, but does not list it",
        Id::of_head(number)
    )))
}

/// Lists the heads, and fails unless this one is the newest. Old heads are deleted, so a writer
/// that was paused for long can create one that does not count.
fn confirm(store: &Store, number: u64) -> Result<Vec<Id>> {
    let heads = list(store)?;
    (heads.last() == Some(&Id::of_head(number)))
        .then_some(heads)
        .ok_or(Error::Superseded)
}

fn create(store: &Store, number: u64, head: &Head) -> Result<bool> {
    let id = Id::of_head(number);
    let frame = frame::seal(id, Kind::Head, &frame::encode(head));
    store.wait(store.objects().write(id, frame.into(), PutMode::Create))
}

fn list(store: &Store) -> Result<Vec<Id>> {
    let listed = store.wait(store.objects().list("heads"))?;
    Ok(listed.iter().map(|head| head.id).collect())
}

/// Whether this process's last writer has committed `head`.
pub(crate) fn is_own(store: &Store, head: &Head) -> bool {
    head.writer == store.0.writer.load(Ordering::Relaxed)
}

/// Whether the store is known to have no head.
pub(crate) fn are_gone(store: &Store) -> bool {
    list(store).is_ok_and(|heads| heads.is_empty())
}

pub(crate) fn vanished(store: &Store) -> Error {
    Error::Refused(format!(
        "the backup in {} has vanished: mount it again, or begin a new one with a run without --follow",
        store.name()
    ))
}

fn prepare(store: &Store) -> Result<()> {
    // A new backup might lie below a mount point, and would pass for the old one.
    if store.0.writer.load(Ordering::Relaxed) != 0 {
        return Err(vanished(store));
    }
    // Data without a head may be half of a copy, and the first sweep would delete it. Another
    // writer may also have begun just now.
    if let Some(example) = store.wait(store.objects().any_file())?
        && list(store)?.is_empty()
    {
        return Err(Error::Refused(format!(
            "{} holds other files, such as {example}, and no backup's heads: name an empty or new place, or finish copying the backup there",
            store.name()
        )));
    }
    store
        .folder()
        .map_or(Ok(()), |path| folder::create(path).map_err(Error::file(path)))
}
