//! `outlive.del KEYS`: a `DEL` whose keys would not fit into a request or among a script's effects.
//!
//! Keys that are deleted together mostly begin alike. So `KEYS` is one word, with three fields for
//! each key: a byte that counts the bytes which it shares with the start of the previous key, the
//! length of its rest as a varint, and that rest.

use super::{Args, Call, Command, NO_KEYS, Outcome, shrink};
use crate::error::CommandError;
use crate::reply::Reply;
use crate::store::Store;

const NAME: &str = "outlive.del";

pub(super) const COMMANDS: &[Command] = &[shrink(NAME, 2, NO_KEYS, delete)];

/// The keys of one `outlive.del`.
#[derive(Default)]
pub(crate) struct PackedKeys {
    bytes: Vec<u8>,
    previous: Vec<u8>,
}

impl PackedKeys {
    /// Upper bound on the bytes of the command beside its keys, with its database.
    const HEAD_BYTES: usize = 96;

    pub(crate) fn push(&mut self, key: &[u8]) {
        let shared = self
            .previous
            .iter()
            .zip(key)
            .take_while(|(one, other)| one == other);
        let shared = u8::try_from(shared.count()).unwrap_or(u8::MAX);
        let rest = &key[shared.into()..];
        postcard::to_io(&(shared, rest.len()), &mut self.bytes).expect("a vector takes any bytes");
        self.bytes.extend_from_slice(rest);
        self.previous.truncate(shared.into());
        self.previous.extend_from_slice(rest);
    }

    /// Upper bound on the bytes of the command.
    pub(crate) fn bound_bytes(&self) -> usize {
        Self::HEAD_BYTES + self.bytes.len()
    }

    pub(crate) fn words(&self) -> [&[u8]; 2] {
        [NAME.as_bytes(), &self.bytes]
    }
}

/// Visits the keys of any command, also if they are packed.
pub(crate) fn each_named_key(call: &Call<'_>, visit: impl FnMut(&[u8])) {
    match call.command.name {
        // A malformed list changes nothing.
        NAME => drop(each_key(call.args()[0], visit)),
        _ => call.keys().for_each(visit),
    }
}

fn delete(store: &mut Store, args: Args<'_>) -> Outcome {
    // A malformed list changes nothing.
    each_key(args[0], |_| {})?;
    let mut deleted = 0;
    each_key(args[0], |key| deleted += usize::from(store.delete(key)))?;
    Ok(Reply::count(deleted))
}

fn each_key(mut packed: &[u8], mut visit: impl FnMut(&[u8])) -> Result<(), CommandError> {
    let mut key = Vec::new();
    while !packed.is_empty() {
        let (shared, rest): (u8, &[u8]);
        ((shared, rest), packed) = postcard::take_from_bytes(packed).or(Err(CommandError::Syntax))?;
        if usize::from(shared) > key.len() {
            return Err(CommandError::Syntax);
        }
        key.truncate(shared.into());
        key.extend_from_slice(rest);
        visit(&key);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::store::Entry;
    use crate::value::Text;

    proptest! {
        #[test]
        fn keys_survive_their_packing(keys in prop::collection::vec("(a{300})?[ab]{0,4}", 0..20)) {
            let (mut packed, mut unpacked) = (PackedKeys::default(), Vec::new());
            keys.iter().for_each(|key| packed.push(key.as_bytes()));
            each_key(&packed.bytes, |key| unpacked.push(key.escape_ascii().to_string()))?;
            prop_assert_eq!(unpacked, keys);
        }
    }

    #[test]
    fn the_stored_form_stays_and_a_malformed_one_deletes_nothing() {
        let mut packed = PackedKeys::default();
        packed.push(b"job:1");
        packed.push(b"job:22");
        assert_eq!(packed.bytes, b"\x00\x05job:1\x04\x0222");
        let mut store = Store::default();
        store.put(b"job:1", Entry::lasting(Text::default()));
        for end in [&b"\x07\x00"[..], b"\x00\x02x", b"\x00"] {
            let malformed = [&packed.bytes[..], end].concat();
            assert_eq!(delete(&mut store, &[&malformed]), Err(CommandError::Syntax));
        }
        assert_eq!(delete(&mut store, &[&packed.bytes]), Ok(Reply::Int(1)));
    }
}
