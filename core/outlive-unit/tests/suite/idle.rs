//! An idle owner gives the disk no work.

use outlive_layout::heartbeat::WORD_OFFSET;
use outlive_layout::{FloorRecord, RegionId};
use outlive_media::MediaSpec;

use crate::rig::{Rig, options};

/// The heartbeat that an owner of region 1 sends at this second.
fn heartbeat(second: u8, floor: u64) -> Vec<u8> {
    let record = FloorRecord {
        generation: 1,
        floor,
        snapshot: 0,
        time_ns: u64::from(second) * 1_000_000_000,
    };
    [&[second][..], &[0; 63], &record.encode(RegionId([1; 16]))].concat()
}

#[test]
fn readers_see_every_heartbeat_but_the_file_gets_only_those_with_news() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("unit.media");
    let spec = MediaSpec::File {
        path: path.clone(),
        size: Some(16 << 20),
    };
    let rig = Rig::on(spec.open_volume().unwrap(), options());
    let region = rig.region(1, &[(0, 8)]);
    let (mut owner, mut reader) = (rig.open(region, true, 1), rig.open(region, false, 1));
    let mut file_after = |seconds: std::ops::Range<u8>, floor| {
        for bytes in seconds.map(|second| heartbeat(second, floor)) {
            owner.write(owner.data, WORD_OFFSET, &bytes).unwrap();
            assert_eq!(reader.read(reader.data, WORD_OFFSET, bytes.len()).unwrap(), bytes);
        }
        std::fs::read(&path).unwrap()
    };
    let before = file_after(0..3, 7);
    assert!(
        file_after(3..200, 7) == before,
        "an idle heartbeat has changed the file"
    );
    assert!(
        file_after(200..201, 8) != before,
        "a new floor is not in the file"
    );
}
