//! A series: consecutive reads of one pipeline, which pass through the pair as one request.
//!
//! The way through the pair's queues costs several times as much as a small read itself. A series
//! is never journalled, so no other member needs to know this form.

use crate::commands::{Args, Call, Outcome, strings};
use crate::error::CommandError;
use crate::memory::afford;
use crate::reply::{ITEM_BYTES, LONG_BYTES, Reply, write_bulk};
use crate::request::first_words;
use crate::stats::Stats;
use crate::store::View;
use crate::value::{Kind, Text};

/// Most reads in a series. More would save little.
pub(crate) const MAX_READS: u32 = 32;

/// The first byte of a series. No client can send it, because each request begins with `*`.
const MARK: u8 = b'R';

/// A series of the reads `first` and `further`, which are encoded as requests.
pub(crate) fn encode(database: usize, first: &[u8], further: &[u8]) -> Vec<u8> {
    let database = u8::try_from(database).expect("there are few databases");
    [&[MARK, database], first, further].concat()
}

/// The replies to all reads, one after the other. `None` if the request is not a series.
///
/// Consecutive `GET`s are answered together from the `view` of their database.
pub(crate) fn replies<'a>(
    request: &[u8],
    stats: &'a Stats,
    view: impl FnOnce(usize) -> Option<View<'a>>,
    read: impl Fn(Call<'_>) -> Outcome,
) -> Option<Vec<u8>> {
    let ([MARK, database], mut rest) = request.split_first_chunk()? else {
        return None;
    };
    let database = usize::from(*database);
    let view = view(database)?.counted_in(stats);
    let get = |keys: Args<'_>, replies: &mut Replies| {
        if !keys.is_empty() {
            stats.run("get", keys.len(), || replies.add_values(view, keys));
        }
    };
    let (mut words, mut replies) = (Vec::new(), Replies::default());
    let mut keys = Vec::with_capacity(MAX_READS as usize);
    loop {
        rest = &rest[first_words(rest, &mut words)?..];
        if let Some(key) = key_of_get(&words) {
            keys.push(key);
        } else {
            get(&keys, &mut replies);
            keys.clear();
            replies.add(Call::resolve_in(database, &words).and_then(&read));
        }
        if rest.is_empty() {
            get(&keys, &mut replies);
            return Some(replies.bytes);
        }
    }
}

/// The key, if the command is a `GET`.
pub(crate) fn key_of_get<'a>(words: &[&'a [u8]]) -> Option<&'a [u8]> {
    match *words {
        [[b'G' | b'g', b'E' | b'e', b'T' | b't'], key] => Some(key),
        _ => None,
    }
}

#[derive(Default)]
struct Replies {
    bytes: Vec<u8>,
}

impl Replies {
    fn add(&mut self, outcome: Outcome) {
        if let Err(error) = outcome.and_then(|reply| reply.append_to(&mut self.bytes)) {
            Reply::from(error).write(&mut self.bytes);
        }
    }

    /// Adds the reply to a `GET` of each key. A value is copied straight from the store.
    fn add_values(&mut self, view: View<'_>, keys: Args<'_>) {
        let entries = view.entries(keys);
        let texts = entries
            .iter()
            .map(|entry| entry.map(|entry| Text::of(&entry.value)));
        let bytes: usize = texts.clone().flatten().flatten().map(Text::len).sum();
        let is_short = bytes <= LONG_BYTES && afford(bytes).is_ok();
        self.bytes
            .reserve(if is_short { bytes } else { 0 } + keys.len() * ITEM_BYTES);
        for text in texts {
            match text {
                Some(Some(text)) if is_short => write_bulk(&mut self.bytes, text.len(), text.parts()),
                Some(None) => self.add(Err(CommandError::WrongType)),
                None => Reply::Nil.write(&mut self.bytes),
                Some(long) => self.add(strings::whole(view, long)),
            }
        }
    }
}
