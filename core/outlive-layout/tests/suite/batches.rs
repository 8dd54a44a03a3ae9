//! The round trips of a read, for a source that can make several small reads in one.

use crate::region::REGION;
use crate::region::primary::{Primary, SAVE_PHASES, state_of};
use outlive_layout::{Batch, Geometry, ReadError, ReadOptions, Reader, Source};

/// Makes the reads of a batch one by one.
pub(crate) fn batch_of(
    source: &mut impl Source<Error = !>,
    reads: [(u64, u64); 2],
    blank: (u64, u64),
) -> Batch {
    let pieces = reads.map(|(offset, len)| {
        let mut bytes = vec![0; index(len)];
        source.read_at(offset, &mut bytes).unwrap();
        bytes
    });
    let is_blank = blank.1 > 0 && source.is_blank(blank.0, blank.1).unwrap();
    Batch { pieces, is_blank }
}

fn index(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap()
}

struct Remote {
    primary: Primary,
    round_trips: usize,
}

impl Source for Remote {
    type Error = !;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), !> {
        self.round_trips += 1;
        self.primary.region.read_at(offset, into)
    }

    fn is_blank(&mut self, offset: u64, len: u64) -> Result<bool, !> {
        self.round_trips += 1;
        self.primary.region.is_blank(offset, len)
    }

    fn read_batch(&mut self, reads: [(u64, u64); 2], blank: (u64, u64)) -> Result<Option<Batch>, !> {
        self.round_trips += 1;
        Ok(Some(batch_of(&mut self.primary.region, reads, blank)))
    }
}

impl Remote {
    /// A snapshot and two updates, after the journal was filled this many times.
    fn new(slots: u32, laps: usize) -> (Self, Reader) {
        let geometry = Geometry::new(1 << 20, slots, 32 << 10).unwrap();
        let mut primary = Primary::create(&geometry);
        let unwritten =
            geometry.journal_offset(primary.writer.head())..geometry.ring_start + geometry.ring_len;
        primary.region.placed[index(unwritten.start)..index(unwritten.end)].fill(0);
        for _ in 0..laps {
            while primary.append(20_000).is_ok() {}
            primary.commit();
            primary.save(SAVE_PHASES, &mut |_| {});
        }
        let mut remote = Self {
            primary,
            round_trips: 0,
        };
        remote.save_and_append();
        let reader = Reader::open(&mut remote, REGION, geometry.size).unwrap();
        (remote, reader)
    }

    fn save_and_append(&mut self) {
        self.primary.append(100).unwrap();
        self.primary.commit();
        self.primary.save(SAVE_PHASES, &mut |_| {});
        self.primary.append(200).unwrap();
        self.primary.append(300).unwrap();
        self.primary.commit();
    }

    fn round_trips_of_a_read(&mut self, reader: &mut Reader) -> usize {
        self.round_trips = 0;
        let reading = reader.read(self, &ReadOptions::default()).unwrap();
        assert_eq!(
            state_of(reading.snapshot.as_ref(), &reading.updates),
            self.primary.items
        );
        self.round_trips
    }
}

#[test]
fn a_snapshot_and_some_updates_take_two_round_trips() {
    for (slots, laps) in [(2, 0), (2, 2), (5, 0), (5, 3)] {
        let (mut remote, mut reader) = Remote::new(slots, laps);
        assert_eq!(
            remote.round_trips_of_a_read(&mut reader),
            2,
            "{slots} slots, {laps} laps"
        );
    }
}

#[test]
fn a_newer_snapshot_than_the_reader_knew_costs_more_only_once() {
    let (mut remote, mut reader) = Remote::new(2, 0);
    remote.save_and_append();
    assert!(remote.round_trips_of_a_read(&mut reader) > 2);
    assert_eq!(remote.round_trips_of_a_read(&mut reader), 2);
}

#[test]
fn damage_is_found_as_without_a_batch() {
    let (mut remote, mut reader) = Remote::new(2, 0);
    remote.primary.beat();
    remote.primary.commit();
    let in_last_set = reader
        .geometry()
        .journal_offset(remote.primary.writer.head() - 50);
    remote.primary.region.placed[index(in_last_set)] ^= 1;
    let read = reader.read(&mut remote, &ReadOptions::default());
    assert!(matches!(read, Err(ReadError::Corrupt { .. })), "{read:?}");
}
