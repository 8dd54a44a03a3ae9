//! Lines and pages that the device cannot read. Readers return the intact data, and the next owner
//! repairs the region.

use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::{
    Cursor, Finding, Fresh, Geometry, ReadError, ReadOptions, Reader, Recovery, RecoveryOptions, SetPlan,
    Settling, Start, Writer,
};

use crate::damaged::{Damaged, LINE, Unreadable};
use crate::judge::{Outcome, judge};
use crate::model::{Model, Use, index};
use crate::region::REGION;
use crate::region::primary::{Primary, SAVE_PHASES, state_of, update_payload};

const PAGE: usize = 4096;

#[test]
fn whatever_cannot_be_read_is_named_and_takes_nothing_else_with_it() {
    let model = Model::new();
    for unit in [LINE, PAGE] {
        for from in (0..model.bytes.len()).step_by(unit) {
            let mut source = Damaged::of(&model.bytes);
            source.poison(from, unit);
            let hit: Vec<usize> = (from..from + unit).collect();
            let end = model.end().1;
            let at_the_end = from < end + SET_HEADER_BYTES && end < from + unit;
            let outcome = if at_the_end && !hits_a_set(&model, &hit) {
                end_unreadable(&model, &mut source)
            } else if hit.iter().any(|at| *model.use_of(*at) == Use::Floor) {
                heartbeat_unreadable(&mut source)
            } else {
                judge(&model, &mut source, &hit)
            };
            if let Err(wrong) = outcome {
                panic!("{unit} bytes at {from}: {wrong}");
            }
        }
    }
}

/// The next owner accepts the loss, if there is one, continues, and rewrites what it could not
/// read. From then on readers report no damage to the region's content.
#[test]
fn the_next_owner_makes_the_region_whole() {
    let model = Model::new();
    for unit in [LINE, PAGE] {
        for from in (0..model.bytes.len()).step_by(unit) {
            let mut source = Damaged::of(&model.bytes);
            source.poison(from, unit);
            let place = format!("{unit} bytes at {from}");
            let len = model.bytes.len() as u64;
            let mut reader = Reader::open(&mut source, REGION, len).expect("one control block copy is whole");
            let options = RecoveryOptions {
                accept_loss: true,
                scan_whole: false,
            };
            let recovery = reader.recover(&mut source, Start::Everything, &options);
            let recovery = recovery.unwrap_or_else(|error| panic!("{place}: {error}"));
            let kept = state_of(recovery.snapshot.as_ref(), &recovery.updates);
            assert!(model.states.contains(&kept), "{place}");
            let appended = go_on(&mut source, &recovery);
            // If another unreadable line follows further on, a write to it fails, so no committed
            // set is unreadable. If the journal ends directly before such a line, readers stop
            // there, because they cannot know that the line holds no set.
            let options = ReadOptions {
                accept_loss: true,
                ..ReadOptions::default()
            };
            let read = reader.read(&mut source, &options);
            let read = read.unwrap_or_else(|error| panic!("{place}: {error}"));
            let expected = if appended { [kept, vec![77]].concat() } else { kept };
            assert_eq!(
                state_of(read.snapshot.as_ref(), &read.updates),
                expected,
                "{place}"
            );
            let head = reader.head(&mut source).expect("readable");
            assert_eq!(head.unreadable, [], "{place}");
        }
    }
}

/// Readers get the device's own error only if no control block copy is left.
#[test]
fn with_both_control_blocks_unreadable_the_error_is_the_devices() {
    let model = Model::new();
    let mut source = Damaged::of(&model.bytes);
    source.poison(0, LINE);
    source.poison(4096, LINE);
    let opened = Reader::open(&mut source, REGION, model.bytes.len() as u64);
    assert!(matches!(opened, Err(ReadError::Source { .. })), "{opened:?}");
}

/// Consent is needed if the snapshot with the unreadable seal had freed journal space that was
/// reused since, whatever the floor record says. It is not needed if that snapshot had freed none,
/// even without a floor record.
#[test]
fn an_unreadable_seal_needs_consent_where_the_journal_does_not_hold_everything_without_it() {
    let model = Model::new();
    for seal in model.seals.iter().filter(|seal| seal.slot != model.newest.slot) {
        let mut source = Damaged::of(&model.bytes);
        source.poison(index(model.geometry.seal_offset(seal.slot)), LINE);
        source.poison(8256, LINE);
        let outcome = Outcome::of(&mut source).expect("opened");
        let state = |reading: &outlive_layout::Reading| state_of(reading.snapshot.as_ref(), &reading.updates);
        assert_eq!(outcome.read.as_ref().map(state).expect("whole"), model.state);
    }
    let lapped = Lapped::new();
    for forgotten in [false, true] {
        let mut source = lapped.without_seal();
        if forgotten {
            source.bytes[8256..8256 + 48].fill(0);
        }
        let outcome = Outcome::of(&mut source).expect("opened");
        assert!(outcome.read.is_err(), "{:?}", outcome.read);
        assert!(outcome.recovered.is_err());
        assert!(outcome.consented.is_ok());
    }
}

/// A backup can continue without a snapshot. But its next save would overwrite the slot with the
/// unreadable seal, and that slot may hold the only copy of some data.
#[test]
fn a_takeover_at_a_cursor_asks_before_it_writes_over_a_seal_that_cannot_be_read() {
    let lapped = Lapped::new();
    let mut source = lapped.without_seal();
    let recovered = recover_at(&mut source, Start::Cursor(&lapped.cursor), false);
    assert!(
        matches!(&recovered, Err(ReadError::Corrupt { finding: Finding::SealLost { slot, .. } }) if *slot == lapped.newest),
        "{recovered:?}"
    );
    let consented = recover_at(&mut source, Start::Cursor(&lapped.cursor), true).expect("consented to");
    assert!(consented.findings.iter().any(Finding::is_corruption));
}

/// The line at which the journal continues also holds the end of the previous set. The backup has
/// read that set, but no reader can read it again. The takeover must report this damage instead of
/// leaving it behind without consent.
#[test]
fn a_takeover_at_a_cursor_finds_what_the_device_lost_before_it() {
    let lapped = Lapped::new();
    let end = lapped.end();
    assert_ne!((end + 1) % LINE, 0, "the set before ends within a line");
    let mut source = Damaged::of(&lapped.bytes);
    source.poison(end, 1);
    recover_at(&mut source, Start::Cursor(&lapped.cursor), false).expect_err("something is lost");
    let recovery = recover_at(&mut source, Start::Cursor(&lapped.cursor), true).expect("consented to");
    assert!(recovery.again && !recovery.passed, "the last set is gone");
    let kept = state_of(recovery.snapshot.as_ref(), &recovery.updates);
    assert_eq!(kept, lapped.state[..lapped.state.len() - 1]);
    assert!(go_on(&mut source, &recovery), "nothing is in its way");
    let mut reader = Reader::open(&mut source, REGION, lapped.bytes.len() as u64).expect("whole");
    let read = reader.read(&mut source, &ReadOptions::default());
    let read = read.expect("what was consented to is over");
    assert_eq!(
        state_of(read.snapshot.as_ref(), &read.updates),
        [kept, vec![77]].concat()
    );
}

/// Recovery must give up early, because a device may take seconds for each unreadable block.
#[test]
fn a_long_stretch_that_cannot_be_read_is_soon_given_up() {
    let geometry = Geometry::new(16 << 20, 2, 4096).expect("fits");
    let mut primary = Primary::create(&geometry);
    primary.append(300).expect("room");
    let lost = primary.append(5000).expect("room");
    primary.commit();
    let mut source = Damaged::of(&primary.region.placed);
    let from = index(lost.offset) + 4096;
    source.poison(from, source.bytes.len() - from);
    let recovery = recover_at(&mut source, Start::Everything, true).expect("consented to");
    assert_eq!(state_of(None, &recovery.updates), primary.items[..1]);
    assert!(source.refusals < 1_000, "{} blocks were tried", source.refusals);
}

/// After a transient read error, readers try again. They neither report a loss nor overwrite the
/// data.
#[test]
fn what_cannot_be_read_for_a_moment_is_left_as_it_is() {
    let lapped = Lapped::new();
    let seal = lapped.geometry.seal_offset(lapped.newest);
    let slot = lapped.geometry.slot_offset(lapped.newest);
    for place in [seal, slot, 8256, 4096] {
        let mut source = Damaged::of(&lapped.bytes);
        source.poison(index(place), LINE);
        source.is_transient = true;
        let recovered =
            recover_at(&mut source, Start::Cursor(&lapped.cursor), false).expect("nothing is lost");
        assert_eq!(recovered.repairs, [], "{place}");
        source.poison(index(place), LINE);
        let mut reader = Reader::open(&mut source, REGION, lapped.bytes.len() as u64).expect("whole");
        source.poison(index(place), LINE);
        let read = reader
            .read(&mut source, &ReadOptions::default())
            .expect("nothing is lost");
        assert_eq!(
            state_of(read.snapshot.as_ref(), &read.updates),
            lapped.state,
            "{place}"
        );
    }
}

/// Only the floor record distinguishes a torn set from a damaged one. Without it, recovery must not
/// call a set "never acknowledged" unless the operator consents.
#[test]
fn without_the_floor_record_a_torn_end_needs_consent() {
    let lapped = Lapped::new();
    let mut source = Damaged::of(&lapped.bytes);
    source.bytes[index(lapped.last) + SET_HEADER_BYTES] ^= 1;
    let told = Outcome::of(&mut source)
        .expect("opened")
        .recovered
        .expect("no record of it");
    assert_eq!(told.torn_sets, 1);
    source.poison(8256, LINE);
    let outcome = Outcome::of(&mut source).expect("opened");
    assert!(outcome.recovered.is_err());
    let consented = recover_at(&mut source, Start::Everything, true).expect("consented to");
    assert!(consented.findings.iter().any(Finding::is_corruption));
}

fn recover_at(
    source: &mut Damaged,
    start: Start<'_>,
    accept_loss: bool,
) -> Result<Recovery, ReadError<Unreadable>> {
    let len = source.bytes.len() as u64;
    let mut reader = Reader::open(source, REGION, len).expect("one control block copy is whole");
    let options = RecoveryOptions {
        accept_loss,
        scan_whole: false,
    };
    reader.recover(source, start, &options)
}

/// A region with two snapshots. The newer one freed journal space that was overwritten since, while
/// the floor record still names the older one. A backup has read everything.
struct Lapped {
    bytes: Vec<u8>,
    geometry: Geometry,
    newest: u32,
    /// Offset of the last set, and the length of its payload.
    last: u64,
    length: u64,
    cursor: Cursor,
    state: Vec<u32>,
}

impl Lapped {
    fn new() -> Self {
        let geometry = Geometry::new(12_288 + 3 * 8192 + 16_384, 3, 4096).expect("fits");
        let mut primary = Primary::create(&geometry);
        primary.append(300).expect("room");
        primary.commit();
        primary.save(SAVE_PHASES, &mut |_| {});
        primary.beat();
        primary.commit();
        let mut reader = Reader::open(&mut primary.region, REGION, geometry.size).expect("whole");
        let read = reader.read(&mut primary.region, &ReadOptions::default());
        let mut cursor = read.expect("whole").cursor;
        let (mut last, mut length) = (0, 0);
        for save in [true, false] {
            for _ in 0..4 {
                let plan = primary.append(2500).expect("room");
                (last, length) = (plan.offset, plan.length);
            }
            primary.commit();
            let fresh = reader.follow(&mut primary.region, &mut cursor);
            assert!(matches!(fresh, Ok(Fresh::Sets { .. })), "{fresh:?}");
            if save {
                primary.save(SAVE_PHASES, &mut |_| {});
            }
        }
        let head = reader.head(&mut primary.region).expect("whole");
        let newest = head.snapshots().first().expect("two").slot;
        Self {
            bytes: primary.region.placed.clone(),
            geometry,
            newest,
            last,
            length,
            cursor,
            state: primary.items,
        }
    }

    /// Offset of the last set's last byte.
    fn end(&self) -> usize {
        index(self.last + self.length) + SET_HEADER_BYTES - 1
    }

    fn without_seal(&self) -> Damaged {
        let mut source = Damaged::of(&self.bytes);
        source.poison(index(self.geometry.seal_offset(self.newest)), LINE);
        source
    }
}

/// The next owner repairs the region, takes over, and appends an item. Returns whether the device
/// accepted the item.
fn go_on(source: &mut Damaged, recovery: &Recovery) -> bool {
    for step in recovery.settling() {
        if let Settling::Write(offset, bytes) = step {
            assert!(source.write(offset, bytes), "repairs write whole lines");
        }
    }
    let (mut writer, takeover) = Writer::resume(REGION, &recovery.point, 9, 7).expect("room");
    assert!(post(source, &takeover, &[]), "the takeover set");
    let payload = update_payload(77, 9);
    let plan = writer.append(&payload, 7).expect("room");
    post(source, &plan, &payload)
}

/// Writes a set. Returns false if the device refuses.
fn post(source: &mut Damaged, plan: &SetPlan, payload: &[u8]) -> bool {
    let wrap = plan
        .wrap
        .as_ref()
        .is_none_or(|wrap| source.write(wrap.offset, &wrap.header));
    wrap && source.write(plan.offset, &[&plan.header[..], payload].concat())
}

fn hits_a_set(model: &Model, hit: &[usize]) -> bool {
    hit.iter().any(|at| matches!(model.use_of(*at), Use::Set(_)))
}

/// The place of the next set is unreadable. A crash never causes this, so an acknowledged set may
/// have been there.
fn end_unreadable(model: &Model, source: &mut Damaged) -> Result<(), String> {
    let outcome = Outcome::of(source).ok_or("not opened")?;
    let corrupt = |error: &ReadError<_>| matches!(error, ReadError::Corrupt { finding } if finding.offset() == Some(model.end().1 as u64));
    let stopped = outcome.read.as_ref().is_err_and(corrupt) && outcome.recovered.as_ref().is_err_and(corrupt);
    let consented = outcome.consented.as_ref().map_err(ToString::to_string)?;
    let kept = state_of(consented.snapshot.as_ref(), &consented.updates) == model.state;
    if stopped && kept && !outcome.findings().is_empty() {
        Ok(())
    } else {
        Err(format!("stopped: {stopped}, kept: {kept}"))
    }
}

/// An unreadable heartbeat block is reported, but costs no data.
fn heartbeat_unreadable(source: &mut Damaged) -> Result<(), String> {
    let outcome = Outcome::of(source).ok_or("not opened")?;
    let named = outcome
        .findings()
        .iter()
        .any(|finding| matches!(finding, Finding::Unreadable { offset: 8256, .. }));
    match (&outcome.read, &outcome.recovered) {
        (Ok(_), Ok(_)) if named => Ok(()),
        (read, recovered) => Err(format!("{named} {read:?} {recovered:?}")),
    }
}
