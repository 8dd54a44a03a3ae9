use outlive_fabric::testing::noise;
use outlive_layout::survey::RawChunk;
use outlive_layout::view::mirrored_ranges;

use super::*;

const LEN: usize = 1 << 20;

fn of<'a>(bytes: &'a [u8], range: &Range<u64>) -> &'a [u8] {
    &bytes[index(range.start)..index(range.end)]
}

fn sum(bytes: &[u8]) -> u32 {
    Checksum::unseeded().with(bytes).value()
}

enum Answer {
    Sum(u64, u32),
    Bytes(u64, Vec<u8>),
    Check(u32),
    Flushed,
}

/// Two units whose operations are carried out in order, and whose answers arrive each at its own
/// pace.
struct Units {
    copying: Copying,
    lead: Vec<u8>,
    target: Vec<u8>,
    answers: [VecDeque<Answer>; 2],
    /// The target's gap record.
    recorded: Ranges,
    comparisons: u64,
    is_damaged: bool,
}

impl Units {
    fn new(plan: Plan, len: usize, most: u32) -> Self {
        Self {
            copying: Copying::new(plan, Ranges::default(), most),
            lead: noise(1, len),
            target: vec![0; len],
            answers: Default::default(),
            recorded: Ranges::default(),
            comparisons: 0,
            is_damaged: false,
        }
    }

    fn post(&mut self) -> Option<()> {
        let [of_lead, of_target] = &mut self.answers;
        match self.copying.next(Load::default())? {
            Step::Record(gaps) => self.recorded = gaps,
            Step::Compare(id, range) => {
                self.comparisons += 1;
                of_lead.push_back(Answer::Sum(id, sum(of(&self.lead, &range))));
                of_target.push_back(Answer::Sum(id, sum(of(&self.target, &range))));
            }
            Step::Read(id, range) => of_lead.push_back(Answer::Bytes(id, of(&self.lead, &range).to_vec())),
            Step::Write(range, bytes) => {
                self.target[index(range.start)..index(range.end)].copy_from_slice(&bytes);
                of_target.push_back(Answer::Check(sum(&bytes)));
            }
            Step::Persist { is_last } => of_target.extend(is_last.then_some(Answer::Flushed)),
            Step::Damaged => self.is_damaged = true,
        }
        (!self.is_damaged).then_some(())
    }

    fn answer(&mut self, unit: usize) -> Option<()> {
        match self.answers[unit].pop_front()? {
            Answer::Sum(id, sum) => self.copying.summed(id, unit == 1, Some(sum)),
            Answer::Bytes(id, bytes) => self.copying.read(id, bytes),
            Answer::Check(sum) => assert!(self.copying.checked(sum, Load::default())),
            Answer::Flushed => self.copying.persisted(),
        }
        Some(())
    }

    /// Returns whether another one is needed.
    fn round_trip(&mut self) -> bool {
        while self.post().is_some() {}
        while self.answer(0).or(self.answer(1)).is_some() {}
        !self.copying.is_whole() && !self.is_damaged
    }
}

#[test]
fn a_mirror_gets_equal_while_the_owner_writes_everywhere() {
    let mut random = fastrand::Rng::with_seed(7);
    let mut units = Units::new(Plan::whole(LEN as u64), LEN, 64 << 10);
    let mut writes = 0;
    while !units.copying.is_whole() {
        if random.u8(..) < 200 {
            let offset = random.usize(..LEN - 9000);
            let parts = [random.usize(..100), random.usize(..8000)].map(|len| vec![random.u8(..); len]);
            let whole = parts.concat();
            for unit in [&mut units.lead, &mut units.target] {
                unit[offset..offset + whole.len()].copy_from_slice(&whole);
            }
            let written = offset as u64..(offset + whole.len()) as u64;
            units
                .copying
                .note_write(written, &[IoSlice::new(&parts[0]), IoSlice::new(&parts[1])]);
            writes += 1;
        }
        match random.usize(..3) {
            2 => units.post(),
            unit => units.answer(unit),
        };
    }
    assert!(writes > 50 && units.copying.percent() == 100);
    for range in mirrored_ranges(LEN as u64) {
        assert!(of(&units.lead, &range) == of(&units.target, &range), "{range:?}");
    }
}

#[test]
fn a_blank_disk_is_hardly_read_takes_a_round_trip_for_a_mebibyte_and_has_its_gaps_recorded() {
    let mut units = Units::new(Plan::whole(64 * LEN as u64), 64 * LEN, u32::MAX);
    let mut round_trips = 1;
    while units.round_trip() {
        round_trips += 1;
        let done = units
            .recorded
            .iter()
            .next()
            .map_or(64 * LEN, |gap| index(gap.start));
        assert!(done <= 8192 || units.lead[8192..done] == units.target[8192..done]);
        assert!(done as u64 + RECORD_EVERY_BYTES + MAX_WINDOW_BYTES > units.copying.bytes.done);
    }
    assert!(
        round_trips <= 64 && units.comparisons <= 64,
        "{round_trips} {}",
        units.comparisons
    );
}

#[test]
fn nothing_of_a_section_or_a_chunk_is_written_before_all_of_it_has_verified() {
    for is_rotten in [false, true] {
        let right = sum(&noise(1, LEN));
        let chunk = RawChunk::new(0, LEN as u64, right.into());
        for part in [
            Part::section(0..LEN as u64, right),
            Part::chunks(&[chunk], |it| sum(it).into()),
        ] {
            let mut units = Units::new(
                Plan {
                    parts: vec![part],
                    needs_survey: false,
                },
                LEN,
                4096,
            );
            units.lead[LEN - 1] ^= u8::from(is_rotten);
            while units.round_trip() {}
            assert_eq!(units.is_damaged, is_rotten);
            assert!(units.target == if is_rotten { vec![0; LEN] } else { units.lead });
        }
    }
}

#[test]
fn a_piece_that_the_target_cannot_read_is_rewritten_and_must_be_kept() {
    let mut copying = Copying::new(Plan::whole(1 << 20), Ranges::default(), 1 << 20);
    let load = Load::default();
    assert!(matches!(copying.next(load), Some(Step::Record(_))));
    let Some(Step::Compare(id, range)) = copying.next(load) else {
        panic!("it begins with a comparison");
    };
    copying.summed(id, true, None);
    copying.summed(id, false, Some(1));
    assert_eq!(copying.next(load), Some(Step::Read(id, range.clone())));
    let bytes = vec![7; index(range.end)];
    copying.read(id, bytes.clone());
    assert_eq!(copying.next(load), Some(Step::Write(range, bytes.clone())));
    assert!(!copying.checked(sum(&bytes) ^ 1, load));
}
