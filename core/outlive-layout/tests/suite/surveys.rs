//! A survey finds what is damaged on one mirror, and takes the right bytes from another one, but
//! never bytes of another history.

use std::io;
use std::ops::Range;

use outlive_layout::checksum::Checksum;
use outlive_layout::survey::{Mirror, PieceKind, RawChunk, RawFormat, Scope, Survey};
use outlive_layout::{Geometry, ReadOptions, Reader, SetPlan, Source, Start, Wanted};
use proptest::prelude::*;

use crate::region::REGION;
use crate::region::primary::{Primary, SAVE_PHASES, state_of};

fn geometry() -> Geometry {
    Geometry::new(64 * 1024, 2, 8192).expect("fits")
}

/// A mirror's bytes, of which the device may be unable to read some.
#[derive(Clone)]
struct Copy {
    bytes: Vec<u8>,
    unreadable: Range<u64>,
}

impl Copy {
    fn of(primary: &Primary) -> Self {
        Self {
            bytes: primary.region.placed.clone(),
            unreadable: 0..0,
        }
    }

    fn flipped(mut self, offset: u64) -> Self {
        self.bytes[index(offset)] ^= 4;
        self
    }

    fn state(&mut self) -> Option<Vec<u32>> {
        let len = self.bytes.len() as u64;
        let mut reader = Reader::open(self, REGION, len).ok()?;
        let reading = reader.read(self, &ReadOptions::default()).ok()?;
        Some(state_of(reading.snapshot.as_ref(), &reading.updates))
    }

    /// Whether a scrub finds no damage.
    fn is_clean(&mut self) -> bool {
        let len = self.bytes.len() as u64;
        let scrubbed = Reader::open(self, REGION, len).and_then(|mut reader| reader.scrub(self, &mut |_| {}));
        scrubbed.is_ok_and(|scrubbed| scrubbed.findings.iter().all(|finding| finding.is_harmless()))
    }
}

impl Source for Copy {
    type Error = io::Error;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        if offset < self.unreadable.end && offset + into.len() as u64 > self.unreadable.start {
            return Err(io::ErrorKind::InvalidData.into());
        }
        into.copy_from_slice(&self.bytes[index(offset)..][..into.len()]);
        Ok(())
    }

    fn is_unreadable(_: &io::Error) -> bool {
        true
    }
}

fn index(offset: u64) -> usize {
    usize::try_from(offset).unwrap()
}

/// Surveys the copies, of which the first `in_sync` are in sync, and writes the patches.
fn repair(copies: &mut [Copy], in_sync: usize, scope: Scope<'_>) -> Survey {
    let len = copies[0].bytes.len() as u64;
    let mirrors = copies.iter_mut().enumerate().map(|(place, source)| Mirror {
        source,
        in_sync: place < in_sync,
    });
    let survey = Survey::of(&mut mirrors.collect::<Vec<_>>(), REGION, len, scope);
    for (copy, found) in copies.iter_mut().zip(&survey.mirrors) {
        let mut patches = found.patches.clone();
        while let Some((offset, bytes)) = patches.take_last(5000) {
            copy.bytes[index(offset)..][..bytes.len()].copy_from_slice(&bytes);
            if offset <= copy.unreadable.start && offset + bytes.len() as u64 >= copy.unreadable.end {
                copy.unreadable = 0..0;
            }
        }
    }
    survey
}

fn append(primary: &mut Primary, count: usize) -> Vec<SetPlan> {
    let mut one = |_| {
        let plan = primary.append(300).expect("room");
        primary.commit();
        plan
    };
    let plans = (0..count).map(&mut one).collect();
    primary.beat();
    primary.commit();
    plans
}

/// A region with sets before, between and behind its snapshots.
fn used(snapshots: usize) -> (Primary, Vec<SetPlan>) {
    let mut primary = Primary::create(&geometry());
    for _ in 0..snapshots {
        append(&mut primary, 20);
        primary.save(SAVE_PHASES, &mut |_| {});
    }
    let plans = append(&mut primary, 20);
    (primary, plans)
}

const ALL: Scope<'_> = Scope::Everything(&[]);

proptest! {
    #[test]
    fn any_stretch_of_one_mirror_is_restored_from_the_other(
        snapshots in 0usize..7,
        start in 0usize..64 << 10,
        len in prop_oneof![Just(1), 1usize..200, 1usize..9000],
        fill: u8,
        other_is_in_sync: bool,
    ) {
        let (primary, _) = used(snapshots);
        let mut copies = [Copy::of(&primary), Copy::of(&primary)];
        let end = (start + len).min(64 << 10);
        // Without the floor record, nothing says which of a stale mirror's pieces were committed.
        prop_assume!(other_is_in_sync || end <= 8192 || start >= 12288);
        copies[0].bytes[start..end].fill(fill);
        let survey = repair(&mut copies, 1 + usize::from(other_is_in_sync), ALL);
        prop_assert_eq!(survey.lost, []);
        prop_assert!(survey.mirrors[1].patches.is_empty());
        prop_assert_eq!(copies[0].state(), Some(primary.items));
    }

    #[test]
    fn after_the_repair_of_a_flipped_bit_a_scrub_finds_nothing(snapshots in 0usize..7, offset in 0u64..64 << 10) {
        let (primary, _) = used(snapshots);
        let mut copies = [Copy::of(&primary).flipped(offset), Copy::of(&primary)];
        let was_clean = copies[0].is_clean();
        let survey = repair(&mut copies, 2, ALL);
        prop_assert!(was_clean || !survey.mirrors[0].damaged.is_empty());
        prop_assert!(copies[0].is_clean());
    }

    #[test]
    fn an_unreadable_block_is_patched_whole(snapshots in 1usize..7, block in 3u64..16) {
        let (primary, _) = used(snapshots);
        let mut copies = [Copy::of(&primary), Copy::of(&primary)];
        copies[0].unreadable = block * 4096..(block + 1) * 4096;
        let survey = repair(&mut copies, 2, ALL);
        prop_assert!(survey.mirrors[0].patches.is_empty() || copies[0].unreadable.is_empty());
        prop_assert_eq!(copies[0].state(), Some(primary.items));
    }

    /// The stale mirror holds earlier laps of the ring, and earlier snapshots in the same slots.
    #[test]
    fn a_stale_mirror_changes_nothing_on_a_whole_one(before in 0usize..5, since in 0usize..5, phases in 0..SAVE_PHASES) {
        let (mut primary, _) = used(before);
        let stale = Copy::of(&primary);
        for _ in 0..since {
            primary.save(SAVE_PHASES, &mut |_| {});
            append(&mut primary, 20);
        }
        primary.save(phases, &mut |_| {});
        primary.region.land();
        let survey = repair(&mut [Copy::of(&primary), stale], 1, ALL);
        prop_assert!(survey.lost.is_empty() && survey.mirrors[0].patches.is_empty(), "{:?}", survey.mirrors[0].damaged);
    }
}

#[test]
fn mirrors_that_are_damaged_in_different_sets_repair_each_other() {
    let (primary, plans) = used(1);
    let damaged = |sets: [usize; 2]| {
        let flip = |copy: Copy, set: usize| copy.flipped(plans[set].offset + 150);
        sets.into_iter().fold(Copy::of(&primary), flip)
    };
    let mut copies = [damaged([2, 9]), damaged([3, 19])];
    let survey = repair(&mut copies, 2, ALL);
    let found = survey.mirrors[1].damaged.iter().map(|piece| piece.sequence);
    assert_eq!(found.collect::<Vec<_>>(), [plans[3].sequence, plans[19].sequence]);
    assert!(copies.iter().all(|copy| copy.bytes == primary.region.placed));
}

#[test]
fn a_snapshot_that_is_damaged_in_different_stripes_is_pieced_together() {
    let geometry = Geometry::new(2 << 20, 2, 640_000).unwrap();
    let mut primary = Primary::create(&geometry);
    primary.items = (0..155_000).collect();
    primary.save(SAVE_PHASES, &mut |_| {});
    let mut copies = [31_000, 589_000].map(|at| Copy::of(&primary).flipped(geometry.slot_offset(0) + at));
    assert_eq!(copies[0].state(), None);
    assert_eq!(repair(&mut copies, 2, ALL).lost, []);
    assert!(copies.iter().all(|copy| copy.bytes == primary.region.placed));
}

#[test]
fn the_seal_of_an_empty_slot_is_emptied_again() {
    let (primary, _) = used(0);
    let mut copies = [
        Copy::of(&primary).flipped(geometry().seal_offset(1)),
        Copy::of(&primary),
    ];
    repair(&mut copies, 2, ALL);
    assert!(copies[0].bytes == primary.region.placed);
}

#[test]
fn a_set_that_is_damaged_everywhere_is_lost() {
    let (primary, plans) = used(1);
    let copy = Copy::of(&primary).flipped(plans[5].offset + 150);
    let lost = repair(&mut [copy.clone(), copy], 2, ALL).lost;
    assert_eq!((lost.len(), lost[0].sequence), (1, plans[5].sequence));
}

#[test]
fn the_last_set_is_kept_although_no_floor_names_it() {
    let (mut primary, _) = used(1);
    let before = primary.read().cursor;
    let last = primary.append(300).unwrap();
    primary.commit();
    let mut copies = [Copy::of(&primary).flipped(last.offset + 150), Copy::of(&primary)];
    assert_ne!(copies[0].state(), Some(primary.items.clone()), "it looks torn");
    repair(&mut copies, 2, Scope::Behind(&before));
    assert_eq!(copies[0].state(), Some(primary.items));
}

#[test]
fn a_set_that_a_later_owner_has_replaced_is_not_taken_from_a_stale_mirror() {
    let (mut primary, _) = used(1);
    let acknowledged = primary.region.clone();
    let void = primary.append(300).unwrap();
    primary.region.land();
    let stale = Copy::of(&primary);
    primary.region = acknowledged;
    primary.taken_over(Start::Everything);
    append(&mut primary, 3);
    // The takeover set lies where the stale mirror has the set that was never acknowledged.
    let mut copies = [Copy::of(&primary).flipped(void.offset + 60), stale];
    let survey = repair(&mut copies, 1, ALL);
    assert!(survey.mirrors[0].patches.is_empty());
    assert_eq!(survey.lost[0].offset, void.offset);
}

#[test]
fn chunks_of_the_raw_part_are_verified_by_their_format() {
    // Each item of a snapshot names a chunk that is filled with it.
    fn sum(bytes: &[u8]) -> u64 {
        Checksum::unseeded().with(bytes).value().into()
    }
    let chunks = |payload: &[u8]| {
        let chunk = |item: &[u8]| RawChunk::new(u64::from(item[0]) * 100, 100, sum(&[item[0]; 100]));
        Some(payload.chunks(4).map(chunk).collect())
    };
    let formats = [RawFormat::new(chunks, sum)];
    let geometry = Geometry::with_raw_part(68 * 1024, 4096, 2, 8192).unwrap();
    let start = geometry.raw_part().unwrap();
    let mut primary = Primary::create(&geometry);
    primary.region.placed.extend((0..40).flat_map(|item| [item; 100]));
    append(&mut primary, 20);
    primary.save(SAVE_PHASES, &mut |_| {});
    let whole = Copy::of(&primary);
    for scope in [Scope::Everything(&formats), Scope::BeforeCopying(&formats)] {
        // No snapshot refers to chunk 30.
        let damaged = whole.clone().flipped(start + 750).flipped(start + 3050);
        let survey = repair(&mut [damaged, whole.clone()], 1, scope);
        let [piece] = survey.mirrors[0].damaged[..] else {
            panic!("{survey:?}");
        };
        assert_eq!((piece.kind, piece.offset), (PieceKind::Chunk, start + 700));
        assert_eq!(survey.raw_bytes, Some(2000));
    }
    let alone = repair(&mut [whole.flipped(start + 750)], 1, Scope::RawPart(&formats));
    assert_eq!(alone.lost[0].offset, start + 700);
}

const LEN_BEFORE_MOVE: u64 = 68 << 10;
const LEN_AFTER_MOVE: u64 = 256 << 10;

/// A mirror before its slots and its ring move to new space, and some sets after that.
fn before_and_after_a_move() -> (Copy, Copy) {
    let mut primary = Primary::create(&Geometry::with_raw_part(LEN_BEFORE_MOVE, 4096, 2, 8192).unwrap());
    primary.region.grow(LEN_AFTER_MOVE);
    append(&mut primary, 5);
    primary.save(SAVE_PHASES, &mut |_| {});
    append(&mut primary, 5);
    let before = Copy::of(&primary);
    let wanted = Wanted::new(LEN_AFTER_MOVE, 16 << 10);
    let plan = primary.writer.plan_move(&wanted).unwrap().unwrap();
    for range in plan.copies() {
        let bytes = &before.bytes[index(range.from)..][..index(range.len)];
        primary.region.post(range.to, &[bytes]);
    }
    for (offset, bytes) in [plan.first_control(), plan.second_control()] {
        primary.region.post(*offset, &[&bytes[..]]);
    }
    primary.commit();
    primary.writer.resized(&plan);
    append(&mut primary, 5);
    (before, Copy::of(&primary))
}

#[test]
fn a_geometry_that_has_outgrown_the_connection_is_not_replaced_by_a_stale_one() {
    let (stale, moved) = before_and_after_a_move();
    let mut copies = [moved, stale];
    for copy in &mut copies {
        copy.bytes.truncate(index(LEN_BEFORE_MOVE));
    }
    let survey = repair(&mut copies, 1, ALL);
    assert!(survey.mirrors[0].patches.is_empty());
    assert_eq!((survey.lost.len(), survey.lost[0].kind), (1, PieceKind::Control));
}

/// A mirror that changes after so many reads.
struct Changing {
    reads_left: usize,
    before: Copy,
    after: Copy,
}

impl Source for Changing {
    type Error = io::Error;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        if self.reads_left == 0 {
            return self.after.read_at(offset, into);
        }
        self.reads_left -= 1;
        self.before.read_at(offset, into)
    }
}

#[test]
fn a_move_at_any_moment_of_a_survey_is_not_damage() {
    let (before, after) = before_and_after_a_move();
    for reads_left in 0.. {
        let source = Changing {
            reads_left,
            before: before.clone(),
            after: after.clone(),
        };
        let mut mirrors = [Mirror {
            source,
            in_sync: true,
        }];
        let survey = Survey::of(&mut mirrors, REGION, LEN_AFTER_MOVE, ALL);
        assert_eq!(survey.lost, [], "moved after {reads_left} reads");
        assert!(survey.mirrors[0].patches.is_empty() && survey.mirrors[0].failure.is_none());
        if mirrors[0].source.reads_left > 0 {
            break;
        }
    }
}

#[test]
fn an_expanded_region_is_repaired_on_both_sides_of_each_border_between_extents() {
    let mut primary = Primary::create(&Geometry::new(64 * 1024, 2, 4096).unwrap());
    primary.expand(800, None);
    primary.continue_from((0..1500).collect());
    primary.save(SAVE_PHASES, &mut |_| {});
    let across = primary.append(1000).unwrap().offset;
    primary.expand(40, None);
    let with_split_header = primary.append(10).unwrap().offset;
    primary.commit();
    primary.beat();
    primary.commit();
    let (slot, across) = (primary.writer.geometry().slot_offset(0), across + 2 * 4096);
    for address in [
        100,
        slot + 4095,
        slot + 4096,
        across + 799,
        across + 800,
        with_split_header + 40,
    ] {
        let whole = Copy::of(&primary);
        let mut copies = [whole.clone().flipped(primary.writer.map().offset(address)), whole];
        let survey = repair(&mut copies, 2, Scope::Everything(&[]));
        assert_eq!(
            (survey.mirrors[0].damaged.len(), survey.lost.len()),
            (1, 0),
            "{address}"
        );
        assert!(
            copies[0].bytes == copies[1].bytes && copies[0].is_clean(),
            "{address}"
        );
        assert_eq!(copies[0].state().as_ref(), Some(&primary.items));
    }
}
