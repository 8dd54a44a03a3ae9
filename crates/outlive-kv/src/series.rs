//! A series: consecutive reads of one pipeline, which pass through the pair as one request.
//!
//! The way through the pair's queues costs several times as much as a small read itself. A series
//! is never journalled, so no other member needs to know this form.

use crate::commands::{Call, Outcome};
use crate::reply::Reply;
use crate::request::first_words;

/// The first byte of a series. No client can send it, because each request begins with `*`.
const MARK: u8 = b'R';

/// A series of the reads `first` and `further`, which are encoded as requests.
pub(crate) fn encode(database: usize, first: &[u8], further: &[u8]) -> Vec<u8> {
    let database = u8::try_from(database).expect("there are few databases");
    [&[MARK, database], first, further].concat()
}

/// The replies to all reads, one after the other. `None` if the request is not a series.
pub(crate) fn replies(request: &[u8], read: impl Fn(Call<'_>) -> Outcome) -> Option<Vec<u8>> {
    let (database, mut rest) = request.strip_prefix(&[MARK])?.split_first()?;
    let (mut words, mut replies) = (Vec::new(), Vec::with_capacity(request.len()));
    loop {
        rest = &rest[first_words(rest, &mut words)?..];
        let outcome = Call::resolve_in(usize::from(*database), &words).and_then(&read);
        outcome.unwrap_or_else(Reply::from).write(&mut replies);
        if rest.is_empty() {
            return Some(replies);
        }
    }
}
