//! A backup that takes over knows in advance what it will read.

use crate::region::primary::Primary;
use crate::region::{REGION, Region};
use outlive_layout::{Cursor, Geometry, Reader, RecoveryOptions, Source, Start};

/// Answers only what was announced.
struct Announced<'a> {
    region: &'a mut Region,
    reads: [(u64, u64); 2],
    blank: (u64, u64),
}

impl Source for Announced<'_> {
    type Error = !;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), !> {
        let end = offset + into.len() as u64;
        let is_within = |(start, len): &(u64, u64)| *start <= offset && end <= start + len;
        assert!(
            self.reads.iter().any(is_within),
            "{offset}..{end} of {:?}",
            self.reads
        );
        self.region.read_at(offset, into)
    }

    fn is_blank(&mut self, offset: u64, len: u64) -> Result<bool, !> {
        assert_eq!((offset, len), self.blank);
        self.region.is_blank(offset, len)
    }
}

#[test]
fn what_is_announced_is_all_that_is_read() {
    let geometry = Geometry::new(1 << 20, 2, 8192).expect("fits");
    let mut primary = Primary::create(&geometry);
    // As on a new medium, behind the takeover mark.
    let journal = usize::try_from(geometry.journal_offset(512)).expect("small");
    primary.region.placed[journal..].fill(0);
    primary.region.commit();
    primary.append(100).expect("room");
    primary.commit();
    let mut reader = Reader::open(&mut primary.region, REGION, geometry.size).expect("formatted");
    let mut cursor = Cursor::beginning();
    reader.follow(&mut primary.region, &mut cursor).expect("whole");
    for _ in 0..3 {
        primary.append(700).expect("room");
    }
    primary.commit();

    let (reads, blank) = reader.first_reads(&cursor);
    let mut source = Announced {
        region: &mut primary.region,
        reads,
        blank,
    };
    assert!(reader.has_reached(&mut source, &cursor).expect("announced"));
    let recovery = reader.recover(&mut source, Start::Cursor(&cursor), &RecoveryOptions::default());
    assert_eq!(recovery.expect("announced").updates.len(), 3);
}
