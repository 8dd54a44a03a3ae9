//! Shared by the tests: a server, a primary in a process of its own, and damage to a medium.

pub(crate) mod child;
mod deaf;
mod device;
mod interrupted;

use std::path::Path;
use std::time::{Duration, Instant};

use outlive::{OpenOptions, Primary, RegionSpec, Session};

pub(crate) use deaf::Deaf;
pub(crate) use device::Device;
pub(crate) use interrupted::{Interrupted, Interruption};
pub(crate) use outlive_testing::Server;

/// Long enough for a restart on a busy machine.
pub(crate) const RETRY_FOR: Duration = Duration::from_secs(20);

/// A session and an open region of 1 MiB.
pub(crate) fn primary_of(server: &Server, name: &str) -> (Session, Primary) {
    let session = server.session();
    session
        .create(name, &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    let primary = session.primary(name, &OpenOptions::default()).expect("opened");
    (session, primary)
}

/// Every byte of a region's data.
pub(crate) fn whole_region(session: &Session, name: &str) -> Vec<u8> {
    let mut reader = session.raw_reader(name).expect("opened");
    let mut bytes = vec![0; usize::try_from(reader.size()).expect("small")];
    reader.read(0, &mut bytes).expect("read");
    bytes
}

/// Retries until `done` returns a value. Fails after a minute.
pub(crate) fn eventually<T>(mut done: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = done() {
            return value;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "not within a minute");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Offset of the only occurrence of `needle` in the medium's file.
pub(crate) fn find_in(path: &Path, needle: &[u8]) -> u64 {
    let bytes = std::fs::read(path).expect("a medium");
    let mut found = offsets_of(needle, &bytes);
    let at = found.next().expect("the bytes are on the medium");
    assert!(found.next().is_none(), "the bytes are there once");
    at as u64
}

/// Skips the blocks that lack the first byte, because an unoptimised search of a medium is slow.
pub(crate) fn offsets_of(needle: &[u8], bytes: &[u8]) -> impl Iterator<Item = usize> {
    const BLOCK: usize = 4096;
    let blocks = bytes.chunks(BLOCK).enumerate();
    blocks
        .filter(move |(_, block)| block.contains(&needle[0]))
        .flat_map(|(index, block)| index * BLOCK..index * BLOCK + block.len())
        .filter(move |at| bytes[*at..].starts_with(needle))
}

/// Zeroes every floor record on the server's medium, as if none had reached the device.
pub(crate) fn forget_floors(server: &Server) {
    let path = server.medium();
    let mut bytes = std::fs::read(&path).expect("a medium");
    let found: Vec<_> = offsets_of(b"OutlvFLR", &bytes).collect();
    for at in found {
        bytes[at..at + 48].fill(0);
    }
    std::fs::write(&path, bytes).expect("written");
}

/// Changes bytes of a file.
pub(crate) fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    use std::os::unix::fs::FileExt;
    let file = std::fs::OpenOptions::new()
        .write(true)
        .open(path)
        .expect("a medium");
    file.write_all_at(bytes, at).expect("written");
}
