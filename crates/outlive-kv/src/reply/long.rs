//! Replies that may be as long as a whole collection.
//!
//! Strings, and any reply beyond [`LONG_BYTES`], are encoded while they are read from the store,
//! and then only moved. So each takes its size in memory once, and a lack of memory is an error.

use super::{ITEM_BYTES, Reply, length, write_bulk};
use crate::error::CommandError;
use crate::memory::{Meter, afford, in_slabs, refuse};

/// A shorter reply may be copied.
pub(crate) const LONG_BYTES: usize = 1 << 20;
/// Its items and their encoding take up to this many times its [size](Reply::size).
const SHORT_FACTOR: usize = 6;

/// How long the reply to a read may be.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Room {
    /// A script takes it apart, so it is not encoded.
    ForScript,
    /// Beyond so many bytes it is [`CommandError::ReplyTooLarge`].
    Bytes(usize),
}

impl Room {
    pub(crate) const ANY: Self = Self::Bytes(usize::MAX);

    pub(crate) fn array(self, items: impl IntoIterator<Item = Reply>) -> Result<Reply, CommandError> {
        let (mut items, mut bytes) = (items.into_iter(), 0);
        let mut first = Vec::with_capacity(items.size_hint().0.min(LONG_BYTES / ITEM_BYTES));
        while bytes <= LONG_BYTES {
            let Some(item) = items.next() else {
                return afford(SHORT_FACTOR * bytes).map(|()| Reply::Array(first));
            };
            bytes += item.size() + ITEM_BYTES;
            first.push(item);
        }
        afford(SHORT_FACTOR * LONG_BYTES + bytes)?;
        if matches!(self, Self::ForScript) {
            let mut meter = Meter::default();
            let mut push = |item: Reply| meter.push(&mut first, item.heap_bytes(), item);
            return in_slabs(|| items.try_for_each(&mut push)).map(|()| Reply::Array(first));
        }
        let (mut encoded, mut count) = (Vec::new(), 0);
        for item in first.into_iter().chain(items) {
            self.admit(encoded.len() + item.size())?;
            item.append_to(&mut encoded)?;
            count += 1;
        }
        array_of(count, encoded)
    }

    /// As [`array`](Self::array), for items that may fail.
    pub(crate) fn try_array(
        self,
        items: impl IntoIterator<Item = Result<Reply, CommandError>>,
    ) -> Result<Reply, CommandError> {
        let mut failure = None;
        let items = items.into_iter();
        let array = self.array(items.map_while(|item| item.map_err(|error| failure = Some(error)).ok()));
        failure.map_or(array, Err)
    }

    pub(crate) fn bulks<T: AsRef<[u8]>>(
        self,
        values: impl IntoIterator<Item = T>,
    ) -> Result<Reply, CommandError> {
        let mut values = values.into_iter();
        if matches!(self, Self::ForScript) {
            return self.try_array(values.map(|value| Reply::try_maybe(Some(value))));
        }
        let (mut encoded, mut count) = (Vec::new(), 0);
        values.try_for_each(|value| {
            let value = value.as_ref();
            self.admit(encoded.len() + value.len())?;
            count += 1;
            reserve(&mut encoded, value.len()).map(|()| write_bulk(&mut encoded, value.len(), [value]))
        })?;
        array_of(count, encoded)
    }

    /// A bulk string whose parts have `len` bytes in all. `None` for a script.
    pub(crate) fn long_bulk<'a>(
        self,
        len: usize,
        parts: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Option<Reply>, CommandError> {
        if matches!(self, Self::ForScript) {
            return Ok(None);
        }
        let mut encoded = Vec::new();
        self.admit(len)?;
        reserve(&mut encoded, len)?;
        write_bulk(&mut encoded, len, parts);
        Ok(Some(Reply::Encoded(encoded)))
    }

    pub(crate) fn admit(self, bytes: usize) -> Result<(), CommandError> {
        match self {
            Self::Bytes(most) if bytes > most.max(LONG_BYTES) => Err(CommandError::ReplyTooLarge),
            _ => Ok(()),
        }
    }
}

impl Reply {
    /// As [`maybe`](Self::maybe), for a string of the store, which may be long.
    #[inline]
    pub(crate) fn try_maybe(value: Option<impl AsRef<[u8]>>) -> Result<Self, CommandError> {
        afford(value.as_ref().map_or(0, |value| 2 * value.as_ref().len()))?;
        Ok(Self::maybe(value))
    }

    /// About how much memory it points to.
    fn heap_bytes(&self) -> usize {
        match self {
            Self::Array(items) => items
                .iter()
                .map(|item| 2 * size_of::<Self>() + item.heap_bytes())
                .sum(),
            other => other.size(),
        }
    }

    /// As [`write`](Self::write), but copies the shorter one of the two.
    pub(crate) fn append_to(self, out: &mut Vec<u8>) -> Result<(), CommandError> {
        match self {
            Self::Encoded(mut bytes) if bytes.len() > out.len() => {
                grow(&mut bytes, out.len())?;
                bytes.splice(..0, out.drain(..));
                *out = bytes;
            }
            reply => {
                reserve(out, reply.size())?;
                reply.write(out);
            }
        }
        Ok(())
    }
}

/// An array of so many items that are encoded already.
fn array_of(count: usize, items: Vec<u8>) -> Result<Reply, CommandError> {
    let mut head = Vec::new();
    length(&mut head, b'*', count);
    Reply::Encoded(items).append_to(&mut head)?;
    Ok(Reply::Encoded(head))
}

/// Makes room for a reply of this [size](Reply::size). A long buffer grows by a sixteenth, because
/// a limit of the process also counts the memory that is only reserved.
#[inline]
fn reserve(out: &mut Vec<u8>, size: usize) -> Result<(), CommandError> {
    // The size leaves out the text of numbers and errors.
    let bytes = size + 64 * ITEM_BYTES;
    if out.capacity() - out.len() >= bytes {
        return Ok(());
    }
    let step = out.len().min(LONG_BYTES).max(out.len() / 16);
    grow(out, bytes.max(step))
}

fn grow(out: &mut Vec<u8>, bytes: usize) -> Result<(), CommandError> {
    // A short buffer is copied to its new place.
    afford(bytes + out.len().min(LONG_BYTES))?;
    out.try_reserve_exact(bytes).map_err(|_| refuse())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reply_has_the_same_bytes_and_little_spare_room() {
        let (text, items) = (vec![b'x'; 3 * LONG_BYTES], || (0..300_000).map(|n| n.to_string()));
        let build = |room: Room| {
            let long = room.long_bulk(text.len(), text.chunks(1000))?;
            let long = long.unwrap_or_else(|| Reply::bulk(&text));
            room.try_array([Ok(Reply::Nil), room.bulks(items()), Ok(long), Ok(Reply::Int(7))])
        };
        let (tree, encoded) = (build(Room::ForScript), build(Room::ANY));
        let (Ok(tree @ Reply::Array(_)), Ok(Reply::Encoded(bytes))) = (tree, encoded) else {
            panic!("only a script gets the items");
        };
        assert!(bytes == tree.to_vec() && bytes.capacity() <= bytes.len() + LONG_BYTES);
        assert_eq!(
            build(Room::Bytes(4 * LONG_BYTES)),
            Err(CommandError::ReplyTooLarge)
        );
        assert_eq!(
            Room::ANY.long_bulk(usize::MAX / 4, []),
            Err(CommandError::NoMemory)
        );
    }
}
