//! A returning mirror gets what it has missed. The tests count the bytes that each unit must read.

use outlive_fabric::Exposure;
use outlive_fabric::testing::{KEY, noise};
use outlive_layout::checksum::Checksum;
use outlive_layout::heartbeat::FLOOR_OFFSET;
use outlive_layout::lineage::Epoch;
use outlive_layout::survey::{Mirror, RawChunk, RawFormat, Scope, Survey};
use outlive_layout::{
    Annex, Geometry, Reader, RecoveryOptions, SetPlan, SnapshotPlan, Source, Start, Wanted, Writer,
};

use super::deafness::take_read_bytes;
use super::*;

const ID: RegionId = RegionId(REGION.0);
const MIB: u64 = 1 << 20;
const SIZE: u64 = 64 * MIB;
/// What a full region has in its snapshot and in its journal, or in its raw part.
const IN_USE: u64 = 18 * MIB;
const CHUNK: u64 = 64 << 10;
/// A snapshot lists the offset and the checksum of each chunk.
const LISTED: RawFormat = RawFormat::new(listed_chunks, sum).complete();

fn listed_chunks(snapshot: &[u8]) -> Option<Vec<RawChunk>> {
    let (numbers, _) = snapshot.strip_prefix(b"LIST")?.as_chunks();
    let chunk =
        |pair: &[[u8; 8]]| RawChunk::new(u64::from_le_bytes(pair[0]), CHUNK, u64::from_le_bytes(pair[1]));
    Some(numbers.chunks(2).map(chunk).collect())
}

fn sum(bytes: &[u8]) -> u64 {
    Checksum::unseeded().with(bytes).value().into()
}

fn index(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap()
}

/// What survives a power cut at one unit.
struct Image(Vec<u8>);

impl Source for Image {
    type Error = !;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), !> {
        into.copy_from_slice(&self.0[index(offset)..][..into.len()]);
        Ok(())
    }
}

/// A region with an owner that writes as a primary does. The second mirror comes and goes.
struct Region {
    units: [Unit; 3],
    link: Link,
    writer: Writer,
    level: Level,
}

impl Region {
    fn new(geometry: &Geometry, len: u64, level: Level) -> Self {
        let units = units_with(ROLES, index(len));
        for unit in &units[..2] {
            write_at(unit, &[0, 4096], &geometry.format(ID)[0].1[..2048]);
        }
        let (link, writer) = Self::open(&units, 1, level);
        let mut region = Self {
            units,
            link,
            writer,
            level,
        };
        await_copies(&mut region.link, 2);
        region
    }

    fn full(level: Level) -> Self {
        let mut region = Self::new(&Geometry::new(SIZE, 2, IN_USE / 2).unwrap(), SIZE, level);
        region.save(&noise(1, index(IN_USE / 2)));
        (0..IN_USE / 2 / CHUNK).for_each(|_| region.append(CHUNK));
        region
    }

    fn open(units: &[Unit], generation: u64, level: Level) -> (Link, Writer) {
        let mut link = open_in(generation, units, Rights::ReadWrite).expect("most members are there");
        let len = link.len();
        let mut reader = Reader::open(&mut link, ID, len).unwrap();
        let found = reader
            .recover(&mut link, Start::Everything, &RecoveryOptions::default())
            .unwrap();
        link.footprint().note_journal_end(found.point.head);
        link.own(level, false).expect("they take a view");
        let (mut writer, takeover) = Writer::resume(ID, &found.point, generation, 0).unwrap();
        writer.note_map(reader.map().clone());
        let epoch = Epoch::new(generation, generation, writer.last_sequence());
        let (offset, record) = found.records.next(found.end, epoch, true).write(ID);
        commit(&mut link, offset, &record);
        commit_set(&mut link, &mut writer, &takeover, &[]);
        (link, writer)
    }

    fn take_over(&mut self) {
        (self.link, self.writer) = Self::open(&self.units, self.writer.generation() + 1, self.level);
    }

    fn append(&mut self, len: u64) {
        let payload = noise(self.writer.last_sequence(), index(len));
        let set = self.writer.append(&payload, 0).unwrap();
        commit_set(&mut self.link, &mut self.writer, &set, &payload);
    }

    fn save(&mut self, payload: &[u8]) {
        let begun = self.begin_save(payload);
        self.seal(&begun, payload);
    }

    fn begin_save(&mut self, payload: &[u8]) -> SnapshotPlan {
        let plan = self.writer.begin_snapshot(payload.len() as u64, 0).unwrap();
        self.link.footprint().note_save(plan.journal_start());
        commit(&mut self.link, plan.invalidate().0, &plan.invalidate().1);
        for (chunk, at) in payload.chunks(index(MIB)).zip(0..) {
            self.write_unsealed(plan.payload_offset() + at * MIB, chunk);
        }
        plan
    }

    fn write_unsealed(&mut self, address: u64, bytes: &[u8]) {
        for (offset, part) in self.writer.map().split(address, bytes.len()) {
            self.link
                .footprint()
                .note_unsealed(offset..offset + part.len() as u64);
            commit(&mut self.link, offset, &bytes[part]);
        }
    }

    /// Adds so many bytes to the ring and to each slot. A raw part gives up its last mebibytes.
    fn expand(&mut self, bytes: u64) {
        let now = self.writer.geometry();
        let more = u64::from(now.slots + 1) * bytes;
        let size = if now.has_raw_part {
            self.link.len()
        } else {
            now.size + more
        };
        let mut wanted = Wanted::new(size, now.max_snapshot + bytes);
        (wanted.ring_len, wanted.unused_from) = (now.ring_len + bytes, size - more);
        let plan = self.writer.plan_expansion(&wanted).unwrap();
        for (offset, block) in [plan.first_control(), plan.second_control()] {
            commit(&mut self.link, *offset, block);
        }
        self.writer.resized(&plan);
    }

    fn seal(&mut self, plan: &SnapshotPlan, payload: &[u8]) {
        let sums: Vec<_> = payload
            .chunks(index(MIB))
            .map(|it| Checksum::unseeded().with(it))
            .collect();
        let (offset, annex) = plan.annex(&Annex::new("", plan.length(), MIB, &sums));
        commit(&mut self.link, offset, &annex);
        let sealed = plan.seal(&plan.checksum().with(payload));
        commit(&mut self.link, sealed.publish().0, &sealed.publish().1);
        self.writer.snapshot_committed(&sealed);
        self.writer.snapshot_verified(&sealed);
        self.link.footprint().forget_unsealed();
    }

    /// Writes these chunks of the raw part, adds them to the list, and saves that.
    fn save_chunks(&mut self, list: &mut Vec<u8>, places: std::ops::Range<u64>) {
        for place in places {
            let chunk = noise(place, index(CHUNK));
            self.write_unsealed(self.writer.geometry().raw_part().unwrap() + place * CHUNK, &chunk);
            list.extend([place * CHUNK, sum(&chunk)].map(u64::to_le_bytes).concat());
        }
        self.save(list);
    }

    fn lose_mirror(&mut self) {
        self.units[1].stop();
        self.append(100);
        let status = Arc::clone(self.link.mirrors.as_ref().unwrap());
        let lost = (self.units[1].id, MemberState::Unreachable);
        self.poll_until(|| status.members().contains(&lost));
    }

    fn poll_until(&mut self, is_done: impl Fn() -> bool) {
        let begun = Instant::now();
        while !is_done() {
            assert!(begun.elapsed() < LONG, "it never happens");
            self.link
                .endpoint
                .wait(&mut Vec::new(), Duration::from_micros(100))
                .unwrap();
        }
    }

    fn reconnect(&mut self, is_restarted: bool) {
        match is_restarted {
            true => self.units[1].start(),
            false => self.units[1].listener = Some(listen(&self.units[1].target)),
        }
        self.read_bytes();
        rejoin(&self.link, &self.units[1]);
    }

    /// The most that one of the mirrors has read since the last call.
    fn read_bytes(&self) -> u64 {
        take_read_bytes(&self.units[0]).max(take_read_bytes(&self.units[1]))
    }

    /// Lets the mirror return, checks it, and returns the [bytes](Self::read_bytes) that it took.
    fn resync(&mut self, is_restarted: bool) -> u64 {
        self.reconnect(is_restarted);
        await_copies(&mut self.link, 2);
        self.assert_same();
        self.read_bytes()
    }

    fn image(&self, mirror: usize) -> Image {
        Image(self.units[mirror].target.memory().persistent())
    }

    /// Each mirror verifies by itself, and both have the same sets.
    fn assert_same(&self) {
        let len = self.link.len();
        let [first, second] = [0, 1].map(|mirror| {
            let mut source = self.image(mirror);
            let (sets, findings) = Reader::open(&mut source, ID, len)
                .unwrap()
                .log(&mut source)
                .unwrap();
            assert_eq!(findings, [], "on mirror {mirror}");
            let alone = &mut [Mirror {
                source,
                in_sync: true,
            }];
            assert_eq!(Survey::of(alone, ID, len, Scope::RawPart(&[LISTED])).lost, []);
            sets
        });
        assert_eq!(first, second);
    }

    /// Gives the mirror, whose unit is stopped, a disk with these bytes.
    fn replace_disk(&mut self, bytes: &[u8]) {
        let table = self.units[1].target.memory().table(&[(KEY, Rights::ReadWrite)]);
        table.write(KEY, 0, bytes).unwrap();
        table.persist(KEY, 0, bytes.len() as u64).unwrap();
    }
}

fn commit_set(link: &mut Link, writer: &mut Writer, set: &SetPlan, payload: &[u8]) {
    link.footprint().note_journal_end(writer.head());
    let bytes = [&set.header, payload].concat();
    let wrap = set.wrap.iter().map(|wrap| (wrap.offset, &wrap.header[..]));
    let mut writes = Vec::new();
    for (address, bytes) in wrap.chain([(set.offset, &bytes[..])]) {
        writes.extend(
            writer
                .map()
                .split(address, bytes.len())
                .map(|(offset, part)| (offset, &bytes[part])),
        );
    }
    link.commit(&writes, true).expect("it is committed");
    writer.journal_committed(set.sequence);
    commit(link, FLOOR_OFFSET, &writer.floor_record(0).encode(ID));
}

#[test]
fn a_blip_or_a_restart_costs_what_was_missed_with_or_without_a_takeover() {
    let mut region = Region::full(Level::Persistent);
    for (is_restarted, is_taken_over) in [(false, false), (false, true), (true, false), (true, true)] {
        region.lose_mirror();
        if is_taken_over {
            region.take_over();
        }
        (0..10).for_each(|_| region.append(CHUNK));
        let read = region.resync(is_restarted);
        assert!(read < 3 * 10 * CHUNK, "{read} {is_restarted} {is_taken_over}");
    }
}

#[test]
fn a_late_mirror_that_is_lost_after_it_was_left_out_gets_only_what_it_missed() {
    let mut region = Region::full(Level::Persistent);
    let unheard = Unheard::of(&region.units[1]);
    region.append(100);
    let begun = Instant::now();
    while named_in_sync(&region.units[1])[1] {
        assert!(begun.elapsed() < LONG, "it never gets the view");
        region.append(100);
    }
    region.units[1].stop();
    region.take_over();
    drop(unheard);
    assert!(region.resync(false) < MIB);
}

#[test]
fn an_older_disk_gets_all_that_it_lacks() {
    let mut region = Region::full(Level::Persistent);
    let older = region.image(1);
    region.append(CHUNK);
    region.save(&noise(2, index(MIB)));
    for is_restarted in [true, false] {
        region.lose_mirror();
        region.replace_disk(&older.0);
        assert!((MIB..3 * MIB).contains(&region.resync(is_restarted)));
    }
}

#[test]
fn a_restart_at_level_placed_compares_the_bytes_in_use() {
    let mut region = Region::full(Level::Placed);
    region.lose_mirror();
    let mut torn = region.image(1);
    torn.0[index(region.writer.geometry().journal_offset(MIB))..][..4096].fill(0);
    region.replace_disk(&torn.0);
    assert!((IN_USE..IN_USE + MIB).contains(&region.resync(true)));
}

#[test]
fn a_blank_disk_gets_the_bytes_in_use_and_another_owner_continues() {
    let mut region = Region::full(Level::Persistent);
    region.lose_mirror();
    region.replace_disk(&vec![0; index(SIZE)]);
    assert!((IN_USE..IN_USE + MIB).contains(&region.resync(true)));

    region.lose_mirror();
    region.replace_disk(&vec![0; index(SIZE)]);
    region.reconnect(true);
    let (status, unit) = (
        Arc::clone(region.link.mirrors.as_ref().unwrap()),
        region.units[1].id,
    );
    let has_come_far = |member: &(UnitId, MemberState)| {
        member.0 == unit && matches!(member.1, MemberState::Resyncing(70..) | MemberState::InSync)
    };
    region.poll_until(|| status.members().iter().any(has_come_far));
    region.units[1].stop();
    region.take_over();
    let read = region.resync(false);
    assert!(read < IN_USE * 5 / 6, "{read}");
}

#[test]
fn damage_of_the_lead_is_not_copied_but_repaired_from_the_returning_mirror() {
    let mut region = Region::full(Level::Placed);
    let geometry = region.writer.geometry().clone();
    for offset in [
        geometry.slot_offset(0) + 3 * MIB,
        geometry.journal_offset(3 * MIB),
    ] {
        region.lose_mirror();
        write_at(&region.units[0], &[offset], b"rot");
        region.resync(true);
    }
}

#[test]
fn a_raw_part_costs_the_missed_chunks_if_their_format_is_known() {
    crate::register_raw_format(LISTED);
    let geometry = Geometry::with_raw_part(SIZE, SIZE / 2, 2, MIB).unwrap();
    let mut region = Region::new(&geometry, SIZE, Level::Persistent);
    let mut list = b"LIST".to_vec();
    region.save_chunks(&mut list, 0..IN_USE / CHUNK);
    region.lose_mirror();
    for first in [400, 410, 420] {
        region.save_chunks(&mut list, first..first + 3);
    }
    assert!(region.resync(true) < MIB);

    region.lose_mirror();
    region.replace_disk(&vec![0; index(SIZE)]);
    assert!((IN_USE..IN_USE + MIB).contains(&region.resync(true)));

    region.lose_mirror();
    region.save_chunks(&mut b"of another format".to_vec(), 500..501);
    region.resync(false);
    assert!(region.image(0).0[index(SIZE / 2)..] == region.image(1).0[index(SIZE / 2)..]);
}

#[test]
fn a_missed_expansion_costs_neither_the_snapshot_nor_the_raw_part() {
    crate::register_raw_format(LISTED);
    let mut plain = Region::new(
        &Geometry::new(SIZE - 3 * MIB, 2, IN_USE).unwrap(),
        SIZE,
        Level::Persistent,
    );
    plain.save(b"first");
    plain.save(&noise(1, index(IN_USE)));
    plain.lose_mirror();
    plain.expand(MIB);
    plain.append(CHUNK);
    assert!(plain.resync(false) < MIB);

    let mut raw = Region::new(
        &Geometry::with_raw_part(SIZE, SIZE / 2, 2, MIB).unwrap(),
        SIZE,
        Level::Persistent,
    );
    let mut list = b"LIST".to_vec();
    raw.save_chunks(&mut list, 0..IN_USE / CHUNK);
    raw.lose_mirror();
    raw.expand(MIB);
    for first in [400, 410] {
        raw.save_chunks(&mut list, first..first + 3);
    }
    assert!(raw.resync(false) < MIB);
}

/// The ring is short, so the owner overwrites what is being copied.
#[test]
fn a_mirror_that_comes_and_goes_at_random_has_everything_whenever_it_is_in_sync() {
    come_and_go(false);
}

#[test]
fn a_mirror_that_comes_and_goes_during_expansions_has_everything() {
    come_and_go(true);
}

fn come_and_go(expands: bool) {
    let mut random = fastrand::Rng::with_seed(1);
    let mut region = Region::new(
        &Geometry::new(4 * MIB, 3, MIB).unwrap(),
        6 * MIB,
        Level::Persistent,
    );
    let (mut saving, mut checks) = (None::<(SnapshotPlan, Vec<u8>)>, 0);
    for step in 0..1200 {
        if expands && step % 40 == 20 {
            region.expand(12 << 10);
            saving
                .iter_mut()
                .for_each(|(begun, _)| begun.follow(region.writer.geometry()));
        }
        let is_there = region.units[1].listener.is_some();
        let is_full = region.writer.usage().used > MIB / 2;
        match random.u8(..20) {
            _ if is_full || random.u8(..12) == 0 => match saving.take() {
                Some((begun, payload)) => region.seal(&begun, &payload),
                None => {
                    let payload = noise(step, random.usize(..index(region.writer.geometry().max_snapshot)));
                    saving = Some((region.begin_save(&payload), payload));
                }
            },
            0 | 1 if is_there => region.lose_mirror(),
            0..=2 if !is_there => region.reconnect(false),
            3 if !is_there => {
                saving = None;
                region.take_over();
            }
            3 => {
                await_copies(&mut region.link, 2);
                region.assert_same();
                checks += 1;
            }
            _ => region.append(random.u64(..100_000)),
        }
    }
    assert!(checks > 10, "{checks}");
}

#[test]
fn an_owner_remembers_a_faulty_mirror_over_a_new_connection() {
    let mut region = Region::full(Level::Persistent);
    let offset = region
        .writer
        .geometry()
        .journal_offset(region.writer.head() - 8 * CHUNK);
    write_at(&region.units[1], &[offset], b"wrong bytes");
    let link = &mut region.link;
    link.endpoint.post_checksum(link.data.key, offset, 100).unwrap();
    link.drain(None).unwrap();
    await_copies(link, 1);
    // As in the pause of an expansion or a pin.
    let mut next = open_in(1, &region.units, Rights::ReadWrite).unwrap();
    next.mirrors.as_ref().unwrap().inherit(link.footprint());
    next.own(Level::Persistent, false).unwrap();
    region.link = next;
    await_copies(&mut region.link, 2);
    region.assert_same();
}

#[test]
fn other_bytes_after_a_wrap_mark_cost_a_restarted_mirror_only_a_resync() {
    let geometry = Geometry::new(MIB, 2, CHUNK).unwrap();
    let mut region = Region::new(&geometry, MIB, Level::Persistent);
    // What an earlier lap has left on the one mirror that was there.
    write_at(&region.units[0], &[geometry.ring_end() - 8], b"old lap");
    while region.writer.head() < geometry.ring_len {
        region.save(b"a state");
        region.append(geometry.ring_len / 5 * 2);
    }
    region.units[1].stop();
    region.units[1].start();
    let mut next = open_in(2, &region.units, Rights::ReadWrite).unwrap();
    let journal = region.writer.tail()..region.writer.head();
    assert!(journal.contains(&(geometry.ring_len - 8)));
    next.footprint().note_journal_end(journal.end);
    next.keep_mirrors(|| super::super::InFlight {
        geometry,
        map: region.writer.map().clone(),
        committed: journal.end,
        verified: journal.start,
        journal,
    });
    next.own(Level::Persistent, false).unwrap();
    await_copies(&mut next, 2);
    region.assert_same();
}
