//! A region gets larger, more or fewer snapshots, and keeps what it holds.

use outlive::{Error, OpenOptions, RegionSpec, Reshape, SaveOptions};

use crate::support::{Server, primary_of};

fn larger() -> Reshape {
    Reshape {
        max_snapshot: Some(2 << 20),
        ..Reshape::default()
    }
}

#[test]
fn labels_times_held_snapshots_updates_and_rights_stay() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    let spec = RegionSpec::checkpoint(1 << 20).slots(4).reader("alice");
    session.create("r", &spec).unwrap();
    let mut primary = session.primary("r", &OpenOptions::default()).unwrap();
    let saved = ["a", "b", "c", "d"].map(|state| {
        let options = SaveOptions::default().label(state).dated(1000);
        primary
            .save_with([state.into()], &options)
            .unwrap()
            .wait()
            .unwrap()
    });
    primary.hold(&[saved[0].sequence]).unwrap();
    drop(primary.append("not awaited").unwrap());
    let slots = Some(3);
    primary.reshape(&Reshape { slots, ..larger() }).unwrap();

    let mut backup = session.backup("r").unwrap();
    let kept = backup.snapshots().unwrap();
    let found: Vec<_> = kept.iter().map(|kept| (&*kept.label, kept.unix_ms)).collect();
    assert_eq!(found, [("a", 1000), ("c", 1000), ("d", 1000)]);
    assert_eq!(primary.held(), [kept[0].sequence]);
    let sets = backup.read_all().unwrap();
    assert!(
        sets.iter()
            .map(|set| &set.bytes[..])
            .eq([&b"d"[..], b"not awaited"])
    );
    assert_eq!(session.describe("r").unwrap().may_read, ["alice"]);
    primary.save(vec![7; 2 << 20]).unwrap().wait().unwrap();
}

#[test]
fn after_a_failure_the_region_is_as_it_was_and_its_owner_goes_on() {
    let server = Server::in_memory("32MiB");
    let (session, mut primary) = primary_of(&server, "r");
    primary.save(vec![7; 10_000]).unwrap().wait().unwrap();
    let id = primary.region();
    for max_snapshot in [Some(100), Some(1 << 30)] {
        let error = primary
            .reshape(&Reshape {
                max_snapshot,
                ..larger()
            })
            .unwrap_err();
        assert!(
            matches!(error, Error::TooLarge { .. } | Error::NoSpace { .. }),
            "{error}"
        );
    }
    let stopped = primary.reshape_while(&larger(), || Err(Error::Closed));
    assert!(matches!(stopped, Err(Error::Closed)));
    assert!(session.regions().unwrap().iter().map(|region| region.id).eq([id]));
    primary.append("goes on").unwrap().wait().unwrap();

    session
        .create("r+resized", &RegionSpec::checkpoint(1 << 20))
        .unwrap();
    assert!(matches!(
        primary.reshape(&larger()),
        Err(Error::RegionExists { .. })
    ));
    let discard_leftover = true;
    primary
        .reshape(&Reshape {
            discard_leftover,
            ..larger()
        })
        .unwrap();
}

#[test]
fn an_owner_that_is_fenced_meanwhile_replaces_nothing() {
    let server = Server::in_memory("32MiB");
    let (session, mut primary) = primary_of(&server, "r");
    let options = OpenOptions {
        take_over: true,
        ..OpenOptions::default()
    };
    let take_over = || {
        session
            .primary("r", &options)?
            .save("the successor's")?
            .wait()
            .map(drop)
    };
    assert!(
        primary
            .reshape_while(&larger(), take_over)
            .unwrap_err()
            .is_fenced()
    );
    let sets = session.backup("r").unwrap().read_all().unwrap();
    assert_eq!(sets.snapshot.unwrap().bytes, b"the successor's");
}
