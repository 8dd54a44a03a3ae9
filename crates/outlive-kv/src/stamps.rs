//! An old journal has a transaction with a stamp for each watched key. It says what the key
//! held when the client began to watch it. If a key holds anything else, no command is carried out.

use std::io::{self, BufWriter, Write};

use ring::digest::{Context, SHA256};

use crate::number::count;
use crate::store::{Entry, Store};

/// Bytes of a stamp. Two different values never have the same stamp in practice.
const STAMP_BYTES: usize = 16;
/// Size of the buffer between the encoder, which writes single bytes, and the digest.
const BUFFER_BYTES: usize = 4 << 10;

/// Whether each key holds what its stamp says. Each item is a database, a key and a stamp.
pub(crate) fn are_current(watched: &[[&[u8]; 3]], stores: &[Store], now_ms: u64) -> bool {
    watched.iter().all(|[database, key, then]| {
        let store = count(database).ok().and_then(|at| stores.get(at));
        store.is_some_and(|store| stamp(store.view_at(now_ms).entry(key)) == *then)
    })
}

/// A digest of a key's value and deadline; empty if the key does not exist.
pub(crate) fn stamp(entry: Option<&Entry>) -> Vec<u8> {
    struct Digest(Context);
    impl Write for Digest {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.update(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    let Some(entry) = entry else {
        return Vec::new();
    };
    let mut digest = Digest(Context::new(&SHA256));
    let buffer = BufWriter::with_capacity(BUFFER_BYTES, &mut digest);
    // The encoding is that of snapshots, which members of different versions share.
    let encoded = postcard::to_io(entry, buffer).map(|mut buffer| buffer.flush());
    assert!(matches!(encoded, Ok(Ok(()))), "a digest takes any bytes");
    digest.0.finish().as_ref()[..STAMP_BYTES].to_vec()
}
