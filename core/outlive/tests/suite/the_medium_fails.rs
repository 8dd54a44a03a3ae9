//! A failing device. Every call gets an error that names the failure, and nothing is acknowledged
//! that is not true. After a restart of the unit, everything that was acknowledged is there.

use outlive::admin::AccessRight;
use outlive::{Error, OpenOptions, Primary, RegionSpec, Session};
use outlive_media::simulated::FlushFault;

use crate::support::{Device, Server};

const MEDIUM: u64 = 16 << 20;

/// Two regions, each with an owner and one acknowledged set.
fn two_owners(server: &Server) -> (Session, Vec<Primary>) {
    let session = server.session();
    let owners = ["one", "other"].map(|name| {
        session
            .create(name, &RegionSpec::checkpoint(1 << 20))
            .expect("created");
        let primary = session.primary(name, &OpenOptions::default()).expect("opened");
        let commit = primary.append(b"acknowledged").expect("appended");
        commit.wait().expect("committed");
        primary
    });
    (session, owners.into())
}

fn media_failed<T>(outcome: Result<T, Error>, reason: &str) {
    match outcome.map(drop) {
        Err(Error::MediaFailed { reason: said }) => assert!(said.contains(reason), "{said}"),
        other => panic!("{other:?}"),
    }
}

/// Checks that both regions hold what was acknowledged, and can be written to again.
fn whole_again(server: &mut Server, owners: Vec<Primary>) {
    drop(owners);
    server.restart();
    let session = server.session();
    for name in ["one", "other"] {
        let options = OpenOptions {
            take_over: true,
            ..OpenOptions::default()
        };
        let primary = session.primary(name, &options).expect("opened");
        let found = session.backup(name).expect("opened").read_all().expect("read");
        assert_eq!(found.updates[0].bytes, b"acknowledged");
        primary
            .append(b"more")
            .expect("appended")
            .wait()
            .expect("committed");
    }
    assert_eq!(session.status().expect("told").units[0].poisoned, "");
}

#[test]
fn a_flush_that_fails_or_is_short_ends_every_region_until_the_unit_is_restarted() {
    for (fault, reason) in [(FlushFault::Fails, "gone"), (FlushFault::Short, "half of it")] {
        let (device, mut server) = Device::new(MEDIUM);
        let (session, owners) = two_owners(&server);
        let mut backup = session.backup("other").expect("opened");
        device.media().fail_flushes(Some(fault));
        media_failed(
            owners[0].append(b"not sure").and_then(outlive::Commit::wait),
            reason,
        );
        // The device works again, but does not say what it has lost. So the unit serves no client,
        // whichever region's flush failed.
        device.media().fail_flushes(None);
        media_failed(
            owners[1]
                .append(b"of another region")
                .and_then(outlive::Commit::wait),
            reason,
        );
        media_failed(
            owners[1]
                .save("of another region")
                .and_then(outlive::Commit::wait),
            reason,
        );
        media_failed(
            owners[0].confirm().and_then(outlive::writing::Confirm::wait),
            reason,
        );
        media_failed(backup.read_all(), reason);
        assert!(session.status().expect("told").units[0].poisoned.contains(reason));
        // The manager cannot change the catalog either.
        media_failed(session.create("new", &RegionSpec::raw(4096)), reason);
        let take_over = OpenOptions {
            take_over: true,
            ..OpenOptions::default()
        };
        media_failed(session.primary("other", &take_over), reason);
        media_failed(session.grant("one", "heir", AccessRight::Reader), reason);
        assert!(owners.iter().all(|owner| owner.ended().is_some()));
        media_failed(session.status(), reason);
        // The restart finds the last verified state.
        whole_again(&mut server, owners);
    }
}

#[test]
fn a_full_device_acknowledges_nothing_that_did_not_fit() {
    let (device, mut server) = Device::new(MEDIUM);
    let (_session, owners) = two_owners(&server);
    device.media().fill_up(Some(600));
    let outcome = owners[0].append([7; 4000]).and_then(outlive::Commit::wait);
    assert!(
        matches!(outcome, Err(Error::DiskFull { .. })),
        "{:?}",
        outcome.map(drop)
    );
    device.media().fill_up(None);
    whole_again(&mut server, owners);
}

/// A page of the journal that cannot be read is not taken for the journal's end. The error names
/// it, and a successor needs consent to continue.
#[test]
fn a_line_that_cannot_be_read_stops_readers_and_successors_by_name() {
    let (device, mut server) = Device::new(MEDIUM);
    let (session, owners) = two_owners(&server);
    let marked = [0x4d; 4096];
    let commit = owners[0].append(marked).expect("appended");
    let lost = commit.wait().expect("committed").sequence;
    drop(owners);
    let at = find(&device, &marked[..64]);
    device.media().poison(at + 512);
    let named = |error: &Error| matches!(error, Error::Corrupt { sequence, .. } if *sequence == lost);
    let read = session.backup("one").and_then(|mut backup| backup.read_all());
    assert!(read.as_ref().is_err_and(named), "{read:?}");
    let take_over = OpenOptions {
        take_over: true,
        ..OpenOptions::default()
    };
    let opened = session.primary("one", &take_over).map(drop);
    assert!(opened.as_ref().is_err_and(named), "{opened:?}");
    // Other regions are not affected.
    let close = |primary: outlive::Primary| primary.close().expect("closed");
    close(session.primary("other", &take_over).expect("opened"));
    let consent = OpenOptions {
        accept_loss: true,
        ..take_over
    };
    close(session.primary("one", &consent).expect("with consent"));
    server.stop();
}

fn find(device: &Device, bytes: &[u8]) -> u64 {
    let image = device.media().placed();
    let mut window = vec![0; bytes.len()];
    let mut starts = (0..image.len() - bytes.len() as u64).step_by(8);
    let found = starts.find(|at| {
        image.read(*at, &mut window);
        window == bytes
    });
    found.expect("the bytes are on the medium")
}
