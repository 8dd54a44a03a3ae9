//! Small persists through the redo log lose nothing that was promised, whenever the power fails or
//! the unit is killed.

use std::collections::HashSet;
use std::iter::once;
use std::ops::Range;

use outlive_media::redo::{self, Settling, with_log};
use outlive_media::simulated::{Cut, FlushFault, Happened, Image, Random, SimulatedMedia, Survival};
use outlive_media::{MediaError, Medium, Stored};

/// Length of the medium's data, before the log.
const LEN: u64 = 16 << 10;

fn open(media: &SimulatedMedia, stored: Stored) -> Result<Medium, MediaError> {
    let opened = redo::open(Box::new(media.clone()), stored, Settling::Inline);
    opened.map(Medium::new)
}

fn new() -> (SimulatedMedia, Medium) {
    let media = SimulatedMedia::new(with_log(LEN));
    let medium = open(&media, Stored::New).unwrap();
    assert_eq!(medium.len(), LEN);
    (media, medium)
}

fn content(medium: &Medium) -> Vec<u8> {
    let mut content = vec![0; usize::try_from(LEN).unwrap()];
    medium.load(0, &mut content).unwrap();
    content
}

fn index(at: u64) -> usize {
    usize::try_from(at).unwrap()
}

/// Persists everything in two ranges. A single range over the whole medium would empty the log.
fn persist_all(medium: &Medium) {
    medium.persist_ranges([0..64, 64..LEN]).unwrap();
}

/// What a unit has placed and promised from one event on.
struct Milestone {
    event: usize,
    placed: Vec<u8>,
    /// For each byte, the oldest store whose value may be left.
    promised: Vec<usize>,
}

/// All stores in order. Each has its own value.
struct History {
    /// The content before the first store, all of it persistent.
    before: Vec<u8>,
    stores: Vec<Range<usize>>,
    /// Numbers of the stores that failed on a full disk. Each of their bytes has the old or the new
    /// value.
    refused: HashSet<usize>,
    milestones: Vec<Milestone>,
}

impl History {
    fn value(store: usize) -> u8 {
        u8::try_from(store % 251 + 1).unwrap()
    }

    /// The newest store of a byte that did not fail.
    fn newest(&self, at: usize) -> usize {
        let is_there = |(number, store): (usize, &Range<usize>)| {
            (store.contains(&at) && !self.refused.contains(&number)).then_some(number)
        };
        self.stores
            .iter()
            .enumerate()
            .rev()
            .find_map(is_there)
            .unwrap_or(0)
    }

    /// Whether a failed store after `since` may have left this value at a byte.
    fn is_of_refused(&self, at: usize, value: u8, since: usize) -> bool {
        let mut refused = self.refused.iter().filter(|number| **number > since);
        refused.any(|number| self.stores[*number].contains(&at) && Self::value(*number) == value)
    }

    /// Checks the content after a crash between this milestone and the next one.
    fn allows(&self, milestone: &Milestone, content: &[u8]) -> Result<(), String> {
        for (at, (byte, promised)) in content.iter().zip(&milestone.promised).enumerate() {
            let newer = self.stores[*promised..]
                .iter()
                .enumerate()
                .filter(|(_, store)| store.contains(&at));
            let mut values = newer.map(|(number, _)| Self::value(promised + number));
            let is_old = *promised == 0 && *byte == self.before[at];
            if !is_old && !values.any(|value| value == *byte) {
                return Err(format!(
                    "byte {at} is {byte}, older than store {promised}, which was persistent"
                ));
            }
        }
        Ok(())
    }
}

/// Stores and persists at random places, short and long, over and next to earlier ones.
fn run(media: &SimulatedMedia, medium: &Medium, seed: u64, steps: usize) -> History {
    run_on(media, medium, seed, steps, |_| {})
}

/// Like [`run`], but calls `before_step` before each step, which may change the disk.
fn run_on(
    media: &SimulatedMedia,
    medium: &Medium,
    seed: u64,
    steps: usize,
    mut before_step: impl FnMut(&mut Random),
) -> History {
    let mut random = Random::new(seed);
    medium.persist().unwrap();
    media.forget();
    let mut history = History {
        before: content(medium),
        // Store 0 stands for the content before.
        stores: vec![Range::default()],
        refused: HashSet::new(),
        milestones: Vec::new(),
    };
    let mut milestone = Milestone {
        event: media.events(),
        placed: content(medium),
        promised: vec![0; usize::try_from(LEN).unwrap()],
    };
    let mut end = 0;
    for _ in 0..steps {
        history.milestones.push(Milestone {
            event: media.events(),
            placed: milestone.placed.clone(),
            promised: milestone.promised.clone(),
        });
        before_step(&mut random);
        let len = [8, 24, 200, 4096][index(random.below(4))];
        let at = match random.below(3) {
            0 => random.below((LEN - len) / 8) * 8,
            _ if end + len > LEN => 0,
            _ => end,
        };
        end = at + len;
        let range = index(at)..index(end);
        if random.below(2) == 0 {
            let value = History::value(history.stores.len());
            history.stores.push(range.clone());
            match medium.store(at, &vec![value; range.len()]) {
                Ok(()) => milestone.placed[range].fill(value),
                Err(error) => {
                    assert!(error.is_out_of_space(), "{error}");
                    history.refused.insert(history.stores.len() - 1);
                }
            }
            continue;
        }
        let ranges = match random.below(8) {
            0 => [0..LEN, 0..0],
            1 => [at..end, (at + 9000) % LEN..((at + 9000) % LEN + 64).min(LEN)],
            _ => [at.saturating_sub(300)..end, 0..0],
        };
        if let Err(error) = medium.persist_ranges(ranges.clone()) {
            assert!(error.is_out_of_space(), "{error}");
            continue;
        }
        for byte in ranges.into_iter().flatten() {
            milestone.promised[index(byte)] = history.newest(index(byte));
        }
    }
    milestone.event = media.events();
    history.milestones.push(milestone);
    history
}

/// Opens the medium after a cut, and checks that it keeps what was promised.
fn check(history: &History, cut: &Cut<'_>, seen: &mut HashSet<u64>) -> Result<(), String> {
    let before = history
        .milestones
        .partition_point(|milestone| milestone.event <= cut.event());
    let milestone = &history.milestones[before.saturating_sub(1)];
    let at = |what: String| format!("{what}; event {}", cut.event());
    let samples = (0..2).map(|n| Survival::Sampled((cut.event() as u64) << 8 | n));
    for survival in Survival::ADVERSARIAL.into_iter().chain(samples) {
        let image = cut.survivors(survival);
        if !seen.insert(image.fingerprint() ^ before as u64) {
            continue;
        }
        let medium =
            open(&SimulatedMedia::of(image), Stored::Before).map_err(|error| at(error.to_string()))?;
        history
            .allows(milestone, &content(&medium))
            .map_err(|what| at(format!("{what}; {survival:?}")))?;
    }
    // After a kill all placed bytes are there. Only the running store may be there in part.
    let left = SimulatedMedia::left(cut.persistent().clone(), cut.placed().clone());
    let found = content(&open(&left, Stored::Before).map_err(|error| at(error.to_string()))?);
    let next = &history.milestones[before.min(history.milestones.len() - 1)];
    let is_wrong = |at: &usize| {
        found[*at] != milestone.placed[*at]
            && found[*at] != next.placed[*at]
            && !history.is_of_refused(*at, found[*at], milestone.promised[*at])
    };
    let wrong = (0..found.len()).find(is_wrong);
    wrong.map_or(Ok(()), |byte| {
        Err(at(format!("byte {byte} is not what was placed, after a kill")))
    })
}

#[test]
fn nothing_promised_is_lost_wherever_power_goes() {
    let mut states = 0;
    for seed in 0..4 {
        let (media, medium) = new();
        let history = run(&media, &medium, seed, 80);
        let mut seen = HashSet::new();
        let checked = media.trace().each_cut(|cut| check(&history, cut, &mut seen));
        checked.unwrap_or_else(|what| panic!("seed {seed}: {what}"));
        states += seen.len();
    }
    println!("{states} crash states");
    assert!(states > 1000, "{states}");
}

/// Other files fill the disk and free some of it, again and again. Writes may fail, and a batch of
/// the log may be written only in part. Everything works again once there is room.
#[test]
fn nothing_promised_is_lost_on_a_disk_that_is_full_at_times() {
    let (mut states, mut refused) = (0, 0);
    for seed in 0..6 {
        let (media, medium) = new();
        let history = run_on(&media, &medium, seed, 120, |random| match random.below(6) {
            0 => media.fill_up(Some(random.below(3) * 3000)),
            1 => media.fill_up(None),
            _ => {}
        });
        refused += history.refused.len();
        let mut seen = HashSet::new();
        let checked = media.trace().each_cut(|cut| check(&history, cut, &mut seen));
        checked.unwrap_or_else(|what| panic!("seed {seed}: {what}"));
        states += seen.len();
        // The medium recovers by itself, and has lost nothing that it accepted.
        media.fill_up(None);
        let before = content(&medium);
        medium.store(0, b"there is room").unwrap();
        medium.persist().unwrap();
        let after = open(&SimulatedMedia::of(media.persistent()), Stored::Before).unwrap();
        let after = content(&after);
        assert_eq!(
            (&after[..13], &after[13..]),
            (&b"there is room"[..], &before[13..])
        );
    }
    println!("{states} crash states, {refused} stores refused");
    assert!(states > 1000 && refused > 20, "{states}, {refused}");
}

/// Enough persists for several laps of the log's ring. Only a sample of the events is cut.
#[test]
fn the_log_goes_round() {
    let (media, medium) = new();
    let mut random = Random::new(3);
    for lap in 0..4 {
        let history = run(&media, &medium, lap, 400);
        let mut seen = HashSet::new();
        let checked = media.trace().each_cut(|cut| match random.below(40) {
            0 => check(&history, cut, &mut seen),
            _ => Ok(()),
        });
        checked.unwrap_or_else(|what| panic!("lap {lap}: {what}"));
    }
}

/// A record that is overwritten repeatedly. Only its first part depends on the version.
fn record(version: u8, len: usize) -> Vec<u8> {
    [vec![version; 2056], vec![0xcc; len - 2056]].concat()
}

/// Bytes in a batch that is still being written are not persistent yet. A second caller must wait
/// for them, although it has nothing to log itself.
#[test]
fn a_persist_waits_for_the_batch_that_another_one_writes() {
    const MUCH: usize = 100_064;
    let media = SimulatedMedia::new(with_log(1 << 20));
    let medium = open(&media, Stored::New).unwrap();
    medium.store(0, &[1; 64]).unwrap();
    medium.store(MUCH as u64 - 64, &[1; 64]).unwrap();
    medium.persist_ranges([0..64, 64..1 << 19]).unwrap();
    medium.store(0, &[2; 64]).unwrap();
    media.hold_flushes(true);
    std::thread::scope(|scope| {
        // Too long for a note. So the logged parts are logged again, including the first 64 bytes.
        let store = scope.spawn(|| medium.store(0, &[3; MUCH]));
        media.await_flushing();
        let asked = medium.persists();
        let persist = scope.spawn(|| {
            medium.persist_ranges(once(0..64)).unwrap();
            media.survivors(Survival::None)
        });
        while medium.persists() == asked {
            std::thread::yield_now();
        }
        // A persist that did not wait would have ended by now.
        (0..10_000).for_each(|_| std::thread::yield_now());
        media.hold_flushes(false);
        let mut found = [0];
        let left = open(&SimulatedMedia::of(persist.join().unwrap()), Stored::Before).unwrap();
        left.load(0, &mut found).unwrap();
        assert_eq!(found, [3]);
        store.join().unwrap().unwrap();
    });
}

/// After the first power loss only the first page of a note is left, and nothing before it. After
/// the second one, a later note at the same place is there except for that page. The mix must not
/// count.
#[test]
fn a_note_in_pieces_of_two_lives_counts_for_nothing() {
    const RECORD: usize = 12_288;
    const BESIDE: u64 = RECORD as u64;
    /// Length of a note without its bytes.
    const AROUND: usize = 32;
    /// Number of notes on the first page. One more note extends to the second page.
    const MANY: usize = 80;
    const OVER: usize = 2216;
    let notes = medium_notes();
    let page = |from: &Image, to: &mut Image, number: u64| {
        let mut bytes = [0; 4096];
        from.read(notes + number * 4096, &mut bytes);
        to.write(notes + number * 4096, &bytes);
    };
    let begin = |medium: &Medium, version| {
        medium.store(0, &record(version, RECORD)).unwrap();
        medium.store(BESIDE, &[version; 8]).unwrap();
        persist_all(medium);
    };
    let (media, medium) = new();
    begin(&medium, 1);
    // Many notes, so that the next one has a high sequence.
    (0..MANY).for_each(|_| medium.store(BESIDE, &[2; 8]).unwrap());
    medium.store(0, &[2; OVER]).unwrap();
    medium.store(0, &record(2, RECORD)).unwrap();
    let mut disk = media.persistent();
    page(&media.placed(), &mut disk, 1);
    drop(medium);
    let media = SimulatedMedia::of(disk);
    let medium = open(&media, Stored::Before).unwrap();
    assert_eq!(content(&medium)[0], 1);
    begin(&medium, 3);
    // One note with the length of all those.
    medium.store(0, &[3; MANY * (AROUND + 8) + OVER]).unwrap();
    medium.store(0, &record(4, RECORD)).unwrap();
    persist_all(&medium);
    let mut disk = media.persistent();
    (2..5).for_each(|number| page(&media.placed(), &mut disk, number));
    let after = open(&SimulatedMedia::of(disk), Stored::Before).unwrap();
    assert_eq!(content(&after)[0], 4, "4 was persistent");
}

/// Start of the notes. Batches take three quarters of the log.
fn medium_notes() -> u64 {
    let blocks = (with_log(LEN) - LEN) / 4096 - 2;
    LEN + (blocks - blocks / 4) * 4096
}

/// On a medium without a log, a region may be at its end. A label there was written by a tenant,
/// and must be ignored.
#[test]
fn a_log_that_a_tenant_has_written_is_none() {
    const LEN: u64 = 8 << 20;
    let (logged, _) = new();
    let mut forged = [0; 4096];
    logged.placed().read(logged.placed().len() - 4096, &mut forged);
    let media = SimulatedMedia::new(LEN);
    drop(outlive_media::Volume::start(media.medium(), Stored::New).unwrap());
    // Makes the forged label fit the length of this medium.
    let label_len = u64::from_le_bytes(forged[32..40].try_into().unwrap());
    assert!(label_len < LEN);
    forged[32..40].copy_from_slice(&(LEN - (with_log(label_len) - label_len)).to_le_bytes());
    forged[12..16].fill(0);
    let crc = crc32c::crc32c(&forged[..56]);
    forged[12..16].copy_from_slice(&crc.to_le_bytes());
    media.medium().store(LEN - 4096, &forged).unwrap();
    let before = media.placed();
    let (seen, problem) = redo::open_for_check(Box::new(media.clone()), true).unwrap();
    assert!(problem.is_none());
    assert_eq!(seen.len(), LEN);
    assert!(media.placed() == before, "nothing was touched");
}

fn persists(media: &SimulatedMedia) -> usize {
    media
        .trace()
        .events()
        .filter(|event| *event == Happened::Persist)
        .count()
}

#[test]
fn many_places_cost_one_write_and_nothing_new_costs_none() {
    let (media, medium) = new();
    for place in 0..10 {
        medium.store(place * 1000, &[1; 64]).unwrap();
    }
    media.forget();
    let most = || once(0..LEN - 8);
    medium.persist_ranges(most()).unwrap();
    assert_eq!(
        media.trace().events().len(),
        2,
        "a batch is stored, and persisted"
    );
    persist_all(&medium);
    medium.persist_ranges(once(0..64)).unwrap();
    assert_eq!(persists(&media), 1);
    // A store over logged bytes costs a note, but no persist until a caller requests one.
    medium.store(8, &[2; 8]).unwrap();
    assert_eq!((persists(&media), media.trace().events().len()), (1, 4));
    medium.persist_ranges(once(0..64)).unwrap();
    assert_eq!((persists(&media), media.trace().events().len()), (2, 6));
    // A single place is written back in place.
    medium.store(200, &[3; 8]).unwrap();
    persist_all(&medium);
    assert_eq!((persists(&media), media.trace().events().len()), (3, 8));
}

#[test]
fn much_is_written_where_it_lies() {
    const MUCH: u64 = 1 << 20;
    let media = SimulatedMedia::new(with_log(8 * MUCH));
    let medium = open(&media, Stored::New).unwrap();
    medium.store(0, &vec![1; index(MUCH)]).unwrap();
    medium.store(4 * MUCH, &[1; 64]).unwrap();
    media.forget();
    medium.persist_ranges(once(0..MUCH)).unwrap();
    assert_eq!(media.trace().events().collect::<Vec<_>>(), [Happened::Persist]);
    let mut bytes = [0; 64];
    media.persistent().read(MUCH - 64, &mut bytes);
    assert_eq!(bytes, [1; 64]);
    media.persistent().read(4 * MUCH, &mut bytes);
    assert_eq!(bytes, [0; 64], "what others placed is none of its business");
}

#[test]
fn what_goes_along_is_there_with_the_next() {
    let (media, medium) = new();
    medium.store(0, &[1; 64]).unwrap();
    medium.store(9000, &[2; 64]).unwrap();
    media.forget();
    medium.settle_with_next(once(9000..9064)).unwrap();
    assert_eq!(persists(&media), 0);
    medium.persist_ranges(once(0..64)).unwrap();
    assert_eq!(persists(&media), 1);
    let after = open(&SimulatedMedia::of(media.persistent()), Stored::Before).unwrap();
    let content = content(&after);
    assert_eq!((content[0], content[9000]), (1, 2));
}

#[test]
fn a_log_that_cannot_be_written_poisons_the_medium() {
    let (media, medium) = new();
    medium.store(0, &[1; 64]).unwrap();
    media.fail_flushes(Some(FlushFault::Fails));
    assert!(matches!(medium.persist(), Err(MediaError::Poisoned { .. })));
    media.fail_flushes(None);
    assert!(medium.persist().is_err() && medium.store(0, &[2]).is_err());
}

/// An image whose log holds two persistent batches after its start.
fn with_two_batches() -> Image {
    let (media, medium) = new();
    for place in 0..2 {
        medium.store(place * 100, &[7; 64]).unwrap();
        medium.store(1000 + place * 100, &[7; 64]).unwrap();
        persist_all(&medium);
    }
    // Taken before the medium is closed, which would empty the log.
    media.persistent()
}

#[test]
fn a_read_only_open_sees_what_the_log_holds_and_changes_nothing() {
    let media = SimulatedMedia::of(with_two_batches());
    media.forget();
    let (view, problem) = redo::open_for_check(Box::new(media.clone()), false).unwrap();
    assert!(problem.is_none());
    let medium = Medium::new(view);
    assert_eq!(medium.len(), LEN);
    let mut bytes = [0; 164];
    medium.load(0, &mut bytes).unwrap();
    let expected = [[7; 64].as_slice(), &[0; 36], &[7; 64]].concat();
    assert_eq!(bytes[..], expected);
    let mut part = [0; 10];
    medium.load(58, &mut part).unwrap();
    assert_eq!(part, [7, 7, 7, 7, 7, 7, 0, 0, 0, 0]);
    assert!(medium.store(0, &[1]).is_err());
    assert_eq!(media.events(), 0);
}

#[test]
fn a_damaged_log_is_named_and_a_repair_goes_on_without_it() {
    let mut image = with_two_batches();
    // The log starts with two copies of its first batch. This damages the batch after them.
    image.write(LEN + 2 * 4096 + 60, b"damaged!");
    let media = SimulatedMedia::of(image);
    let refused = open(&media, Stored::Before);
    assert!(matches!(refused, Err(MediaError::RedoLog { .. })), "{refused:?}");
    let look = |repair| redo::open_for_check(Box::new(media.clone()), repair).unwrap();
    assert!(matches!(look(false).1, Some(MediaError::RedoLog { .. })));
    let (repaired, problem) = look(true);
    assert!(matches!(problem, Some(MediaError::RedoLog { .. })));
    let mut bytes = [0; 164];
    repaired.load(0, &mut bytes).unwrap();
    assert_eq!((bytes[0], bytes[100]), (0, 7), "what is whole was carried out");
    drop(repaired);
    assert!(look(false).1.is_none());
    open(&media, Stored::Before).unwrap();
}

#[test]
fn a_log_that_cannot_be_read_can_be_reset() {
    let media = SimulatedMedia::of(with_two_batches());
    media.poison(LEN + 5000);
    assert!(matches!(
        open(&media, Stored::Before),
        Err(MediaError::RedoLog { .. })
    ));
    let (repaired, problem) = redo::open_for_check(Box::new(media.clone()), true).unwrap();
    assert!(problem.is_some());
    drop(repaired);
    let medium = open(&media, Stored::Before).unwrap();
    medium.store(0, &[9; 64]).unwrap();
    medium.persist().unwrap();
    let after = open(&SimulatedMedia::of(media.persistent()), Stored::Before).unwrap();
    assert_eq!(content(&after)[0], 9, "nothing of the old log is carried out");
}

#[test]
fn one_label_is_enough_and_a_medium_without_a_log_stays_as_it_is() {
    let mut image = with_two_batches();
    image.write(image.len() - 4096, &[0xee; 64]);
    let medium = open(&SimulatedMedia::of(image), Stored::Before).unwrap();
    assert_eq!(content(&medium)[0], 7);
    let plain = SimulatedMedia::new(LEN);
    assert_eq!(open(&plain, Stored::Before).unwrap().len(), LEN);
}
