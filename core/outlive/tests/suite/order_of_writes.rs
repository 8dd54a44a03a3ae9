//! Which writes and persists of the library reach the device, and in which order. Acknowledgements
//! follow that order.

use std::time::Duration;

use outlive::{OpenOptions, Primary, RegionSpec, Session};
use outlive_media::simulated::Happened;

use crate::support::{Device, Server, eventually};

const MEDIUM: u64 = 16 << 20;
/// Bytes of a set's header.
const HEADER: u64 = 112;
const METADATA_PAGE: u64 = 4096;
const SEAL: u64 = 88;
/// The record of a short lineage.
const LINEAGE: u64 = 512;
const FLOOR_RECORD: u64 = 48;
const CATALOG: u64 = 64 << 10;
/// Regions begin after it.
const CATALOG_END: u64 = CATALOG + (1 << 20);

fn quiet() -> OpenOptions {
    OpenOptions {
        take_over: true,
        heartbeat: Duration::ZERO,
        ..OpenOptions::default()
    }
}

fn owner(server: &Server) -> (Session, Primary) {
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    let primary = session.primary("r", &quiet()).expect("opened");
    (session, primary)
}

/// Waits for the catalog's floor record. It follows the catalog's last change, and no call waits
/// for it.
fn await_floor(device: &Device) {
    eventually(|| {
        let trace = device.media().trace();
        let stored = |event| match event {
            Happened::Store { at, len } if (CATALOG..CATALOG_END).contains(&at) => Some(len),
            _ => None,
        };
        (trace.events().filter_map(stored).last() == Some(FLOOR_RECORD)).then_some(())
    });
}

/// Lengths of stores, and 0 for each persist. Leaves out the catalog's floor record, which arrives
/// at any time after a change.
fn events(device: &Device) -> Vec<u64> {
    let trace = device.media().trace();
    let length = |event| match event {
        Happened::Store { at, len } if len == FLOOR_RECORD && at < CATALOG_END => None,
        Happened::Store { len, .. } => Some(len),
        Happened::Persist => Some(0),
    };
    trace.events().filter_map(length).collect()
}

#[test]
fn an_append_is_one_write_and_one_persist() {
    let (device, server) = Device::new(MEDIUM);
    let (session, primary) = owner(&server);
    await_floor(&device);
    let writes = || session.status().expect("told").units[0].writes;
    let before = writes();
    device.media().forget();
    primary
        .append([7; 1000])
        .expect("appended")
        .wait()
        .expect("committed");
    assert_eq!(events(&device), [HEADER + 1000, 0]);
    assert_eq!(writes() - before, 1, "the network carries one operation, too");
}

/// The old seal is invalidated and that is persistent before the first byte of payload is written.
/// The new seal is published only after the payload is persistent.
#[test]
fn a_save_makes_each_step_persistent_before_the_next() {
    let (device, server) = Device::new(MEDIUM);
    let (_session, primary) = owner(&server);
    for _ in 0..3 {
        device.media().forget();
        primary
            .save(vec![7; 1000])
            .expect("saved")
            .wait()
            .expect("committed");
        assert_eq!(events(&device), [SEAL, 0, 1000, 0, SEAL, 0]);
    }
}

/// A single persist covers the sets that a predecessor only placed, the metadata page, and the
/// takeover set. The region has no new owner before it is done.
#[test]
fn a_takeover_is_told_once_its_set_and_what_was_read_are_persistent() {
    let (device, server) = Device::new(MEDIUM);
    let (session, primary) = owner(&server);
    device.media().forget();
    let next = session.primary("r", &quiet()).expect("taken over");
    let events = events(&device);
    assert!(
        events.ends_with(&[METADATA_PAGE, LINEAGE, HEADER, 0, FLOOR_RECORD]),
        "{events:?}"
    );
    drop((primary, next));
}

/// Without heartbeats there is no regular floor record. Followers need one to learn of a generation
/// that has written nothing yet.
#[test]
fn an_owner_without_heartbeats_says_once_who_it_is() {
    let (device, server) = Device::new(MEDIUM);
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    device.media().forget();
    let primary = session.primary("r", &quiet()).expect("opened");
    let trace = device.media().trace();
    let says =
        |event: &Happened| matches!(event, Happened::Store { at, len: FLOOR_RECORD } if *at >= CATALOG_END);
    assert_eq!(trace.events().filter(says).count(), 1);
    drop(primary);
}

/// The journal has no room for the takeover set either, until a save makes some.
#[test]
fn a_takeover_without_room_for_its_set_is_told_once_what_was_read_is_persistent() {
    let (device, server) = Device::new(MEDIUM);
    let session = server.session();
    let small = RegionSpec::checkpoint(64 << 10);
    session.create("r", &small).expect("created");
    let mut primary = session.primary("r", &quiet()).expect("opened");
    while let Ok(commit) = primary.append([7; 1000]) {
        commit.wait().expect("committed");
    }
    loop {
        device.media().forget();
        primary = session.primary("r", &quiet()).expect("taken over");
        let events = events(&device);
        if !events.contains(&HEADER) {
            assert!(
                events.ends_with(&[METADATA_PAGE, LINEAGE, 0, FLOOR_RECORD]),
                "{events:?}"
            );
            break;
        }
    }
    drop(primary);
}

/// A new geometry: first the copies that it needs, then one copy of the control block, then the
/// other.
#[test]
fn a_growth_makes_each_step_persistent_before_the_next() {
    let (device, server) = Device::new(MEDIUM);
    let (_session, primary) = owner(&server);
    device.media().forget();
    primary.resize(2 << 20).expect("grown");
    let mut events = events(&device);
    // The owner renews its lineage after each new connection, and no call waits for that.
    events.pop_if(|last| *last == LINEAGE);
    let control = 88;
    assert!(events.ends_with(&[0, control, 0, control, 0]), "{events:?}");
}

/// However many commits are in flight, none is acknowledged before its flush, or before a set that
/// was appended earlier.
#[test]
fn commits_are_acknowledged_in_order() {
    let (device, server) = Device::new(MEDIUM);
    let (_session, primary) = owner(&server);
    device.media().hold_flushes(true);
    let commits: Vec<_> = (0..200u16)
        .map(|number| primary.append(number.to_le_bytes()).expect("appended"))
        .collect();
    device.media().await_flushing();
    for commit in [&commits[0], &commits[199]] {
        assert_eq!(commit.wait_for(Duration::from_millis(20)).expect("alive"), None);
    }
    device.media().hold_flushes(false);
    let mut sequence = 0;
    let mut done = 0;
    while done < commits.len() {
        // Whichever commit is checked first, all earlier ones are acknowledged by then.
        let probe = (done + 37).min(commits.len() - 1);
        while commits[probe]
            .wait_for(Duration::from_secs(1))
            .expect("alive")
            .is_none()
        {}
        for commit in &commits[done..=probe] {
            let receipt = commit
                .wait_for(Duration::ZERO)
                .expect("alive")
                .expect("acknowledged before");
            assert!(receipt.sequence > sequence);
            sequence = receipt.sequence;
        }
        done = probe + 1;
    }
}
