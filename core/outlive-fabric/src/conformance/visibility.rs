//! Which connections see what was placed, and when.

use std::io::IoSlice;
use std::sync::mpsc;
use std::thread;

use crc32c::crc32c;

use super::Harness;
use super::bench::{Bench, MEMORY_BYTES, collect, index, noise, only, read, write};
use crate::testing::KEY;
use crate::{Endpoint, Outcome, RemoteKey, Rights};

/// On one connection a read posted after a write returns that write's bytes.
pub(super) fn a_read_sees_the_writes_before_it<H: Harness>() {
    let bench = Bench::<H>::new(MEMORY_BYTES);
    let mut endpoint = bench.connect(Rights::ReadWrite);
    for round in 0..200u64 {
        endpoint
            .post_write(KEY, 13, &[IoSlice::new(&round.to_le_bytes())])
            .expect("posted");
        endpoint.post_read(KEY, 13, 8).expect("posted");
    }
    let completions = collect(&mut endpoint, 400);
    for (round, pair) in (0..200u64).zip(completions.chunks(2)) {
        assert_eq!(pair[1].result, Ok(Outcome::Read(round.to_le_bytes().to_vec())));
    }
}

/// A completed write is in the target's memory, where every connection reads it.
pub(super) fn what_is_placed_is_seen_by_everybody<H: Harness>() {
    let bench = Bench::<H>::new(MEMORY_BYTES);
    let mut writer = bench.connect(Rights::ReadWrite);
    let mut readers = [Rights::Read, Rights::ReadWrite].map(|rights| bench.connect(rights));
    for round in 0..120u64 {
        let offset = round % 13;
        let bytes = noise(round, if round % 10 == 0 { 150_001 } else { 33 });
        assert_eq!(write(&mut writer, KEY, offset, &bytes), Ok(Outcome::Placed));
        assert!(
            bench.placed()[index(offset)..][..bytes.len()] == bytes,
            "round {round}: it is in the memory"
        );
        let asked = u32::try_from(bytes.len()).expect("short");
        for reader in &mut readers {
            let seen = read(reader, KEY, offset, asked);
            assert!(seen == Ok(Outcome::Read(bytes.clone())), "round {round}");
        }
    }
}

/// A client that learns of a completed write through another channel reads that write or a later
/// one.
pub(super) fn written_told_and_read<H: Harness>() {
    const ROUNDS: u64 = 500;
    let bench = Bench::<H>::new(4096);
    let mut writer = bench.connect(Rights::ReadWrite);
    let mut reader = bench.connect(Rights::Read);
    let (tell, told) = mpsc::channel();
    let writing = thread::spawn(move || {
        for round in 1..=ROUNDS {
            assert_eq!(
                write(&mut writer, KEY, 5, &round.to_le_bytes()),
                Ok(Outcome::Placed)
            );
            tell.send(round).expect("the reader is alive");
        }
    });
    for round in told {
        let Ok(Outcome::Read(bytes)) = read(&mut reader, KEY, 5, 8) else {
            panic!("it can be read");
        };
        let seen = u64::from_le_bytes(bytes.try_into().expect("eight bytes"));
        assert!(
            (round..=ROUNDS).contains(&seen),
            "{seen} was read after {round} was told"
        );
    }
    writing.join().expect("written");
}

/// A read that runs beside a write may see part of it. Each byte has either its old or its new
/// value.
pub(super) fn a_read_beside_a_write_sees_each_byte_old_or_new<H: Harness>() {
    const LEN: usize = 100_003;
    let bench = Bench::<H>::new(MEMORY_BYTES);
    let mut writer = bench.connect(Rights::ReadWrite);
    let mut reader = bench.connect(Rights::Read);
    assert_eq!(write(&mut writer, KEY, 7, &[0x55; LEN]), Ok(Outcome::Placed));
    let writing = thread::spawn(move || {
        for round in 0..60 {
            let fill = if round % 2 == 0 { 0xaa } else { 0x55 };
            writer
                .post_write(KEY, 7, &[IoSlice::new(&[fill; LEN])])
                .expect("posted");
            collect(&mut writer, 1);
        }
    });
    let asked = u32::try_from(LEN).expect("short");
    while !writing.is_finished() {
        let Ok(Outcome::Read(bytes)) = read(&mut reader, KEY, 7, asked) else {
            panic!("it can be read");
        };
        assert_eq!(bytes.len(), LEN);
        assert!(
            bytes.iter().all(|byte| matches!(byte, 0x55 | 0xaa)),
            "a byte that nobody wrote"
        );
    }
    writing.join().expect("written");
}

/// The checksum covers exactly the bytes that a read in its place would return. It is refused
/// wherever that read would be.
pub(super) fn a_checksum_is_that_of_what_a_read_brings<H: Harness>() {
    let bench = Bench::<H>::new(MEMORY_BYTES);
    let mut endpoint = bench.connect(Rights::ReadWrite);
    let end = MEMORY_BYTES as u64;
    for (round, len) in (1..).zip([0, 1, 9, 4097, 131_072, 131_073, 500_001, end - 5]) {
        let bytes = noise(round, index(len));
        endpoint
            .post_write(KEY, 5, &[IoSlice::new(&bytes)])
            .expect("posted");
        let asked = u32::try_from(len).expect("short");
        endpoint.post_checksum(KEY, 5, asked).expect("posted");
        let completions = collect(&mut endpoint, 2);
        let expected = Outcome::Checksum(crc32c(&bytes));
        assert_eq!(completions[1].result, Ok(expected), "{len} bytes");
    }
    let mut reader = bench.connect(Rights::Read);
    for (key, offset, len) in [
        (KEY, 0, 9),
        (KEY, end, 1),
        (KEY, 1, 1 << 20),
        (RemoteKey(8), 0, 1),
    ] {
        let told = reader.post_checksum(key, offset, len).expect("posted");
        let told = only(&mut reader, told).map(|_| ());
        assert_eq!(told, read(&mut reader, key, offset, len).map(|_| ()));
    }
}
