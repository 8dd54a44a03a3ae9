//! A pinned snapshot is overwritten by no owner until one releases it.

use outlive::writing::SaveOptions;
use outlive::{Error, Growth, OpenOptions, Primary, RegionSpec, Reshape, Session};

use crate::support::Server;

fn open(session: &Session) -> Primary {
    let options = OpenOptions {
        take_over: true,
        ..OpenOptions::default()
    };
    session.primary("r", &options).expect("opened")
}

fn save(primary: &Primary, label: &'static str, is_pinned: bool) -> outlive::Result<u64> {
    let options = SaveOptions::default().label(label).pinned(is_pinned);
    Ok(primary.save_with([label.into()], &options)?.wait()?.sequence)
}

/// Saves more often than there are slots. Returns the labels of the earlier snapshots that stay.
fn survivors(session: &Session, primary: &Primary) -> Vec<String> {
    for _ in 0..6 {
        save(primary, "later", false).expect("saved");
    }
    let mut kept = session.backup("r").expect("opened").snapshots().expect("listed");
    assert!(
        kept.iter().all(|kept| kept.pinned == (kept.label != "later")),
        "{kept:?}"
    );
    kept.retain(|kept| kept.pinned);
    kept.into_iter().map(|kept| kept.label).collect()
}

#[test]
fn pins_survive_owners_a_restart_and_another_shape() {
    let mut server = Server::on_file("32MiB");
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20).slots(4))
        .unwrap();
    let first = open(&session);
    save(&first, "with its commit", true).unwrap();
    first.pin(&[save(&first, "afterwards", false).unwrap()]).unwrap();
    let both = ["with its commit", "afterwards"];
    assert_eq!(survivors(&session, &first), both);
    drop(first);
    server.restart();

    let mut second = open(&session);
    second.hold(&[]).unwrap();
    assert_eq!(survivors(&session, &second), both);
    let larger = Reshape {
        slots: Some(5),
        ..Reshape::default()
    };
    second.reshape(&larger).unwrap();
    assert_eq!(survivors(&session, &second), both);
    let oldest = session.backup("r").unwrap().snapshots().unwrap()[0].sequence;
    second.unpin(&[oldest]).unwrap();
    assert_eq!(survivors(&session, &open(&session)), ["afterwards"]);
}

#[test]
fn a_save_without_a_free_slot_is_refused_also_after_growth() {
    let server = Server::in_memory("32MiB");
    let session = server.session();
    session.create("r", &RegionSpec::checkpoint(1 << 20)).unwrap();
    let first = open(&session);
    let pinned = save(&first, "pinned", true).unwrap();
    save(&first, "newest", false).unwrap();
    first.grow(&Growth::new(4 << 20, 1 << 20, 0)).unwrap();

    let second = open(&session);
    assert!(first.unpin(&[pinned]).unwrap_err().is_fenced());
    let refused = save(&second, "later", false).unwrap_err();
    assert!(refused.to_string().contains("pinned"), "{refused}");
    let missing = second.unpin(&[pinned, 999]);
    assert!(matches!(missing, Err(Error::NoSuchSet { sequence: 999, .. })));
    save(&second, "later", false).unwrap_err();
    second.unpin(&[pinned]).unwrap();
    assert!(survivors(&session, &second).is_empty());
}
