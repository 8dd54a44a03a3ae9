//! A region gets larger, more or fewer snapshots, and keeps what it holds.

use std::sync::mpsc;
use std::thread;

use outlive::writing::SaveOptions;
use outlive::{Error, OpenOptions, RegionSpec, Reshape};

use crate::support::{Server, child, eventually, primary_of};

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

fn taking_over() -> OpenOptions {
    OpenOptions {
        take_over: true,
        ..OpenOptions::default()
    }
}

fn discarding() -> Reshape {
    Reshape {
        discard_leftover: true,
        ..larger()
    }
}

#[test]
fn an_owner_that_hung_in_a_reshape_leaves_its_successors_copy_alone() {
    let server = Server::in_memory("64MiB");
    let (session, mut old) = primary_of(&server, "r");
    old.save("state").unwrap().wait().unwrap();
    let copies = || {
        let regions = session.regions().unwrap().into_iter();
        regions.filter(|found| found.name != "r").collect::<Vec<_>>()
    };
    let (hangs, has_hung) = mpsc::channel();
    let (wake, woken) = mpsc::channel::<()>();
    let mut old = Some(thread::spawn(move || {
        old.reshape_while(&discarding(), || {
            let _ = hangs.send(());
            let _ = woken.recv();
            Ok::<(), Error>(())
        })
    }));
    has_hung.recv().unwrap();
    let olds = copies().remove(0);

    let mut new = session.primary("r", &taking_over()).unwrap();
    let mut wake = Some(wake);
    new.reshape_while(&discarding(), || {
        drop(wake.take());
        if let Some(old) = old.take() {
            let error = old.join().unwrap().unwrap_err();
            assert!(error.is_fenced(), "{error}");
        }
        // Whenever the old owner wakes, the name that it deletes or creates is not this one.
        assert!(matches!(&copies()[..], [only] if only.name != olds.name));
        Ok::<(), Error>(())
    })
    .unwrap();
    assert!(copies().is_empty());
    let sets = session.backup("r").unwrap().read_all().unwrap();
    assert_eq!(sets.snapshot.unwrap().bytes, b"state");
}

/// Says how it has ended.
#[test]
fn child_owns_a_region() {
    child::run(|session, region| {
        let primary = session.primary(region, &OpenOptions::default()).unwrap();
        thread::spawn(move || {
            let error = eventually(|| primary.ended());
            println!("\nis fenced: {}", error.is_fenced());
            std::process::exit(0);
        })
    });
}

#[test]
fn an_owner_that_was_away_while_its_successor_reshaped_is_fenced() {
    let mut server = Server::on_file("32MiB");
    let spec = RegionSpec::checkpoint(1 << 20);
    server.session().create("r", &spec).unwrap();
    let mut old = child::start("snapshots_grow::child_owns_a_region", &server, "r");
    old.stop();
    // So the unit cannot tell it over its connection.
    server.restart();
    let mut new = server.session().primary("r", &taking_over()).unwrap();
    new.reshape(&larger()).unwrap();
    old.go_on();
    old.await_line("is fenced: true");
}
