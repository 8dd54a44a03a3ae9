//! A series: consecutive reads of one pipeline, which pass through the pair as one request.
//!
//! The way through the pair's queues costs several times as much as a small read itself. A series
//! is never journalled, so no other member needs to know this form.

use crate::commands::{Args, Call, Outcome, strings};
use crate::error::CommandError;
use crate::limits::MAX_REPLY_BYTES;
use crate::reply::{ITEM_BYTES, LONG_BYTES, Reply, Room, write_bulk};
use crate::request::first_words;
use crate::stats::Stats;
use crate::store::View;
use crate::value::{Kind, Text};

/// Most reads in a series. More would save little.
pub(crate) const MAX_READS: u32 = 32;

/// The first byte of a series. No client can send it, because each request begins with `*`.
const MARK: u8 = b'R';
/// The same for reads that a proxy repeats.
const REPEATED: u8 = b'P';

const NOT_REPEATED: CommandError = CommandError::text(
    "REPLYFORGOTTEN The connection to the primary was lost during this read. It is not repeated, because \
     its reply is so long that it may have ended that primary: send it again, or read in parts.",
);

/// A series of the reads `first` and `further`, which are encoded as requests.
pub(crate) fn encode(database: usize, first: &[u8], further: &[u8]) -> Vec<u8> {
    let database = u8::try_from(database).expect("there are few databases");
    [&[MARK, database], first, further].concat()
}

/// Limits the replies of a read or a series that a proxy repeats. If they were more than the last
/// primary had memory for, they would end this one too.
pub(crate) fn repeated(request: &[u8]) -> Vec<u8> {
    match request {
        [MARK, rest @ ..] => [&[REPEATED], rest].concat(),
        read => [&[REPEATED, 0], read].concat(),
    }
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
    let ([mark, database], mut rest) = request.split_first_chunk()?;
    let most_bytes = match *mark {
        MARK => usize::MAX,
        REPEATED => MAX_REPLY_BYTES,
        _ => return None,
    };
    let (database, bytes) = (usize::from(*database), Vec::new());
    let view = view(database)?.counted_in(stats);
    let get = |keys: Args<'_>, replies: &mut Replies| {
        if !keys.is_empty() {
            stats.run("get", keys.len(), || replies.add_values(view, keys));
        }
    };
    let (mut words, mut replies) = (Vec::new(), Replies { bytes, most_bytes });
    let mut keys = Vec::with_capacity(MAX_READS as usize);
    loop {
        rest = &rest[first_words(rest, &mut words)?..];
        if let Some(key) = key_of_get(&words) {
            keys.push(key);
        } else {
            get(&keys, &mut replies);
            keys.clear();
            let room = replies.room();
            replies.add(Call::resolve_in(database, &words).and_then(|call| read(Call { room, ..call })));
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

struct Replies {
    bytes: Vec<u8>,
    most_bytes: usize,
}

impl Replies {
    fn room(&self) -> Room {
        Room::Bytes(self.most_bytes.saturating_sub(self.bytes.len()))
    }

    fn add(&mut self, outcome: Outcome) {
        let error = match outcome.and_then(|reply| reply.append_to(&mut self.bytes)) {
            Ok(()) => return,
            Err(CommandError::ReplyTooLarge) if self.most_bytes < usize::MAX => NOT_REPEATED,
            Err(error) => error,
        };
        Reply::from(error).write(&mut self.bytes);
    }

    /// Adds the reply to a `GET` of each key. A value is copied straight from the store.
    fn add_values(&mut self, mut view: View<'_>, keys: Args<'_>) {
        let entries = view.entries(keys);
        let texts = entries
            .iter()
            .map(|entry| entry.map(|entry| Text::of(&entry.value)));
        let bytes: usize = texts.clone().flatten().flatten().map(Text::len).sum();
        self.bytes
            .reserve(bytes.min(LONG_BYTES) + keys.len() * ITEM_BYTES);
        for text in texts {
            match text {
                Some(Some(text)) if bytes <= LONG_BYTES => {
                    write_bulk(&mut self.bytes, text.len(), text.parts())
                }
                Some(None) => self.add(Err(CommandError::WrongType)),
                None => Reply::Nil.write(&mut self.bytes),
                Some(long) => {
                    view.room = self.room();
                    self.add(strings::whole(view, long));
                }
            }
        }
    }
}
