//! Opens a backend with a redo log: finds or creates the log's label, and replays the log.

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};

use super::batch::{self, BLOCK_BYTES, Found, LABELS, Label};
use super::growth;
use super::pieces::Mark;
use super::view::View;
use super::{BEGINNINGS, Log, LoggedMedia, Notes, Ring, Settling, Shared, in_memory, lock, not_flushed};
use crate::media::check_range;
use crate::superblock::{self, BLOCK};
use crate::{Media, MediaError, Stored};

/// The log takes a 64th of the medium, within these bounds. That is enough for thousands of commits
/// between two flushes, and can be read quickly.
const LOG_FRACTION: u64 = 64;
const LEAST_LOG_BYTES: u64 = 1 << 20;
pub(super) const MOST_LOG_BYTES: u64 = 32 << 20;
/// Notes take one part in this many of the log.
const NOTES_FRACTION: u64 = 4;
/// A power loss may keep only the beginning of a note. A later note at the same place could
/// complete it. So the sequences skip this many after each opening, which makes the completed note
/// obsolete.
pub(super) const SEQUENCES_SKIPPED: u64 = 1 << 32;

/// File length for a medium of `data_len` bytes with its log.
pub fn with_log(data_len: u64) -> u64 {
    let log = (data_len / LOG_FRACTION).clamp(LEAST_LOG_BYTES, MOST_LOG_BYTES) / BLOCK;
    data_len.saturating_add((log + LABELS) * BLOCK)
}

/// Opens a backend. A new one gets a log at its end, for which [`with_log`] has reserved room. For
/// an existing one the log is replayed. An existing one without a log stays so until it grows.
///
/// # Errors
/// [`MediaError::RedoLog`] if the log is incomplete; the backend's errors.
pub fn open(media: Box<dyn Media>, stored: Stored, settling: Settling) -> Result<Box<dyn Media>, MediaError> {
    let media: Arc<dyn Media> = media.into();
    if stored == Stored::Before
        && let Some(len) = growth::interrupted(&*media)
    {
        let logged = without_log(media, len, settling);
        growth::resume(&logged.shared)?;
        return Ok(logged);
    }
    let label = match stored {
        Stored::New => Some(make(&*media)?),
        Stored::Before => find(&*media)?,
    };
    let Some(label) = label else {
        if has_lost_its_label(&*media) {
            return Err(damaged(&*media));
        }
        let len = media.len();
        let plain = without_log(media, len, settling);
        // A killed unit may have left any byte only placed.
        lock(&plain.shared.known).pieces.mark(0..len, Mark::Placed);
        return Ok(plain);
    };
    let log = load(&*media, &label)?;
    let found = read(&log, &label);
    // Every log has a batch, except a new one.
    let is_whole = found.whole && (found.number > 0 || stored == Stored::New);
    if !is_whole {
        return Err(damaged(&*media));
    }
    carry_out(media, label, &found, settling)
}

/// Begins an empty log at the end of the backend, whatever is there now.
pub(super) fn begin_anew(shared: &Shared) -> Result<Label, MediaError> {
    let media = &*shared.media;
    let label = make(media)?;
    // A region waits for its space, so the zeros are written later where that is possible.
    if media.clear(label.data_len, label.log_bytes())? {
        media.prepare_writes(label.data_len..label.data_len + label.log_bytes());
    } else {
        media.zero(label.data_len, label.log_bytes())?;
    }
    media
        .write_back(label.data_len..media.len())
        .map_err(not_flushed)?;
    begin(shared, label, &read(&[], &label)).map_err(not_flushed)?;
    Ok(label)
}

/// Opens a backend for a check or a repair. Also returns what is wrong with its log. A check
/// changes nothing: it sees the medium as it will be after the replay.
///
/// # Errors
/// The backend's errors.
pub fn open_for_check(
    media: Box<dyn Media>,
    repair: bool,
) -> Result<(Box<dyn Media>, Option<MediaError>), MediaError> {
    if let Some(len) = growth::interrupted(&*media) {
        if !repair {
            return Ok((Box::new(View::new(media.into(), len, &[])), None));
        }
        return open(media, Stored::Before, Settling::Inline).map(|media| (media, None));
    }
    let label = match find(&*media)? {
        Some(label) => label,
        None if !has_lost_its_label(&*media) => return Ok((media, None)),
        None if repair => make(&*media)?,
        None => {
            let (problem, len) = (damaged(&*media), len_before_log(&*media));
            return Ok((Box::new(View::new(media.into(), len, &[])), Some(problem)));
        }
    };
    let (log, unreadable) = match load(&*media, &label) {
        Ok(log) => (log, None),
        Err(error @ MediaError::RedoLog { .. }) => (Vec::new(), Some(error)),
        Err(error) => return Err(error),
    };
    let found = read(&log, &label);
    let is_whole = found.whole && found.number > 0;
    let problem = unreadable.or_else(|| (!is_whole).then(|| damaged(&*media)));
    let media: Box<dyn Media> = match repair {
        true => carry_out(media.into(), label, &found, Settling::Inline)?,
        false => Box::new(View::new(media.into(), label.data_len, &found.entries)),
    };
    Ok((media, problem))
}

/// Replays the log, and resets it.
fn carry_out(
    media: Arc<dyn Media>,
    label: Label,
    found: &Found<'_>,
    settling: Settling,
) -> Result<Box<dyn Media>, MediaError> {
    if found.number == 0 {
        // The log is new or unreadable. Old entries in it must not come back.
        media.zero(label.data_len, label.log_bytes())?;
    }
    for entry in &found.entries {
        check_range(entry.at, entry.bytes.len() as u64, label.data_len)?;
        media.store(entry.at, entry.bytes)?;
    }
    // A killed unit may have left many more bytes that are only placed, and that the log does not
    // mention.
    media.flush().map_err(not_flushed)?;
    let logged = without_log(media, label.data_len, settling);
    begin(&logged.shared, label, found).map_err(not_flushed)?;
    lock(&logged.shared.known).reliable = Some(label);
    Ok(logged)
}

fn without_log(media: Arc<dyn Media>, len: u64, settling: Settling) -> Box<LoggedMedia> {
    let shared = Shared {
        media,
        len: len.into(),
        turn: Mutex::default(),
        log: Mutex::default(),
        notes: Mutex::default(),
        known: Mutex::default(),
        is_emptying: AtomicBool::new(false),
        failure: OnceLock::new(),
    };
    Box::new(LoggedMedia {
        shared: Arc::new(shared),
        settling,
        emptier: Mutex::default(),
    })
}

/// Continues a log behind what was `found` in it, which must be persistent in place.
fn begin(shared: &Shared, label: Label, found: &Found<'_>) -> io::Result<()> {
    let mut log = lock(&shared.log);
    let mut known = lock(&shared.known);
    // This also voids a late note that was meant for the previous log.
    known.sequence = known.sequence.max(found.sequence) + SEQUENCES_SKIPPED;
    let since = known.sequence + 1;
    drop(known);
    *log = Log {
        label: Some(label),
        ring: Ring {
            len: label.batches,
            head: found.head,
            tail: found.head,
        },
        number: found.number,
        first: found.number + 1,
        since,
        ..Log::default()
    };
    *lock(&shared.notes) = Notes {
        label: Some(label),
        ring: Ring {
            len: label.notes * BLOCK,
            ..Ring::default()
        },
        note: Vec::new(),
    };
    if found.number == 0 || !found.entries.is_empty() {
        shared.write(&mut log, BEGINNINGS)?;
    }
    Ok(())
}

/// Creates the label of a new backend.
fn make(media: &dyn Media) -> Result<Label, MediaError> {
    let data_len = len_before_log(media);
    let log = (media.len() - data_len) / BLOCK - LABELS;
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(|error| MediaError::System {
        action: "get random bytes",
        source: io::Error::other(error),
    })?;
    let label = Label {
        id,
        data_len,
        batches: log - log / NOTES_FRACTION,
        notes: log / NOTES_FRACTION,
    };
    for copy in 1..=LABELS {
        media.store(media.len() - copy * BLOCK, &label.encode())?;
    }
    Ok(label)
}

/// Length of the largest medium that fits before its log; the inverse of [`with_log`].
fn len_before_log(media: &dyn Media) -> u64 {
    let fits = |blocks: &u64| with_log(blocks * BLOCK) <= media.len();
    (0..media.len() / BLOCK).rev().find(fits).unwrap_or(0) * BLOCK
}

/// Whether the superblock leaves room for a log, but no label is there. The file may have been
/// truncated.
fn has_lost_its_label(media: &dyn Media) -> bool {
    superblock::media_len(media).is_some_and(|len| len < media.len() && len == len_before_log(media))
}

/// Finds the label of a backend that has a log.
fn find(media: &dyn Media) -> Result<Option<Label>, MediaError> {
    let len = media.len();
    let mut block = vec![0; BLOCK_BYTES];
    for copy in 1..=LABELS {
        let Some(at) = len.checked_sub(copy * BLOCK) else {
            break;
        };
        match media.load(at, &mut block) {
            Err(error) if !error.is_unreadable() => return Err(error),
            _ => {}
        }
        let is_ours = |label: &Label| {
            // On a medium without a log this place may belong to a region, where a client can write
            // anything. Therefore the superblock must agree.
            let known = superblock::media_len(media);
            label.media_len() == Some(len) && known.is_none_or(|known| known == label.data_len)
        };
        if let Some(label) = Label::decode(&block).filter(is_ours) {
            return Ok(Some(label));
        }
    }
    Ok(None)
}

/// Reads the log. An unreadable log counts as damaged.
fn load(media: &dyn Media, label: &Label) -> Result<Vec<u8>, MediaError> {
    let mut log = vec![0; in_memory(label.log_bytes())];
    match media.load(label.data_len, &mut log) {
        Err(error) if error.is_unreadable() => Err(damaged(media)),
        loaded => loaded.map(|()| log),
    }
}

fn read<'a>(log: &'a [u8], label: &Label) -> Found<'a> {
    let (batches, notes) = log
        .split_at_checked(in_memory(label.batches * BLOCK))
        .unwrap_or_default();
    batch::read(batches, notes, label.id)
}

fn damaged(media: &dyn Media) -> MediaError {
    MediaError::RedoLog {
        medium: media.describe(),
    }
}
