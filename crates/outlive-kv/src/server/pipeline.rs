//! Finds the reads of a pipeline that can form a [`series`].

use bytes::{Buf, BytesMut};
use outlive_pair::Request;

use super::answer::Answer;
use super::local;
use super::peer::Peer;
use super::resp3::Shape;
use super::shared::Shared;
use crate::commands::{Args, Command};
use crate::request::first_words;
use crate::series::{self, MAX_READS};

/// Most bytes in a series. A pair with the smallest journal refuses a request of 2 KiB.
const MAX_BYTES: usize = 1536;

/// Joins the read `first` with the reads at the start of `buffer`, and removes those. `None` if
/// there are none. A read changes nothing in a connection, so a client that may send the first one
/// may send them all.
pub(super) fn take_series(
    shared: &Shared,
    peer: &Peer,
    (first, its_words): (&[u8], Args<'_>),
    buffer: &mut BytesMut,
) -> Option<Answer> {
    let room = MAX_BYTES
        .min(shared.max_request_bytes / 2)
        .saturating_sub(first.len());
    let ahead = &buffer[..room.min(buffer.len())];
    // All replies are converted to RESP3 as the first one is.
    let shape_of = |words: Args<'_>| peer.resp3.then(|| Shape::of(words));
    let shape = (!ahead.is_empty()).then(|| shape_of(its_words))?;
    let (mut words, mut reads, mut end) = (Vec::new(), 1, 0);
    while reads < MAX_READS
        && let Some(length) = first_words(&ahead[end..], &mut words)
        && is_read(&words)
        && shape_of(&words) == shape
    {
        reads += 1;
        end += length;
    }
    let body = (reads > 1).then(|| series::encode(peer.database, first, &ahead[..end]))?;
    buffer.advance(end);
    Some(Answer::Series(Request::plain(body), reads))
}

fn is_read(words: Args<'_>) -> bool {
    let never_waits = |command: &Command| command.is_plain_read() && command.name != "xread";
    series::key_of_get(words).is_some()
        || Command::resolve(words).is_ok_and(never_waits) && local::find(words[0]).is_none()
}
