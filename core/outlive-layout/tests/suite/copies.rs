//! A cursor that was reached in one copy of a region, and another copy that may lack the last sets.

use crate::region::REGION;
use crate::region::primary::{Primary, SAVE_PHASES};
use outlive_layout::{Cursor, Geometry, ReadOptions, Reader};

fn geometry() -> Geometry {
    Geometry::new(64 * 1024, 2, 8192).expect("fits")
}

/// Whether a copy with these bytes has everything before the cursor.
fn has_reached(primary: &mut Primary, bytes: &[u8], cursor: &Cursor) -> bool {
    let kept = std::mem::replace(&mut primary.region.placed, bytes.to_vec());
    let region = &mut primary.region;
    let mut reader = Reader::open(region, REGION, geometry().size).expect("formatted");
    let reached = reader.has_reached(region, cursor).expect("memory does not fail");
    primary.region.placed = kept;
    reached
}

fn read(primary: &mut Primary) -> Cursor {
    let region = &mut primary.region;
    let mut reader = Reader::open(region, REGION, geometry().size).expect("formatted");
    let reading = reader.read(region, &ReadOptions::default()).expect("whole");
    reading.cursor
}

#[test]
fn the_last_set_must_be_there_whole() {
    let mut primary = Primary::create(&geometry());
    let [mark, first, second] = [None, Some(100), Some(100)].map(|length| {
        let plan = length.map(|length| primary.append(length).expect("room"));
        primary.commit();
        (plan, primary.region.placed.clone(), read(&mut primary))
    });
    for (_, bytes, cursor) in [&mark, &first, &second] {
        assert!(has_reached(&mut primary, bytes, cursor));
        assert!(
            has_reached(&mut primary, &second.1, cursor),
            "later sets do not matter"
        );
    }
    assert!(!has_reached(&mut primary, &first.1, &second.2));
    let (Some(plan), mut torn, cursor) = second else {
        panic!("it was appended");
    };
    let last = usize::try_from(plan.offset + 112 + plan.length).expect("small") - 20;
    torn[last] ^= 1;
    assert!(
        !has_reached(&mut primary, &torn, &cursor),
        "only a part has arrived"
    );
}

#[test]
fn a_snapshot_must_be_sealed() {
    let mut primary = Primary::create(&geometry());
    primary.append(100).expect("room");
    primary.commit();
    let before = primary.region.placed.clone();
    primary.save(SAVE_PHASES, &mut |_| {});
    let cursor = read(&mut primary);
    let after = primary.region.placed.clone();
    assert!(has_reached(&mut primary, &after, &cursor));
    assert!(!has_reached(&mut primary, &before, &cursor));
}
