//! An owner of another content is refused before it fences anything.

use outlive::layers::{Content, Declaration, Duty};
use outlive::status::Place;
use outlive::{BackupOptions, Error, OpenOptions, Primary, RegionSpec, Reshape, Session, TakeoverOptions};
use outlive_testing::Server;

use crate::support::eventually;

fn site() -> (Server, Session) {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20))
        .expect("a region");
    (server, session)
}

fn taking_over() -> OpenOptions {
    OpenOptions {
        take_over: true,
        ..OpenOptions::default()
    }
}

fn saved(session: &Session, declaration: Declaration) -> Primary {
    let primary = session
        .declaring(declaration)
        .primary("r", &taking_over())
        .expect("an owner");
    primary.save("state").expect("a save").wait().expect("a commit");
    primary
}

fn declared(session: &Session) -> Option<Content> {
    session.describe("r").expect("it exists").purpose.content
}

#[test]
fn every_way_to_own_a_region_is_checked() {
    let (_server, session) = site();
    let options = taking_over();
    let standing_by = BackupOptions {
        stand_by: Some(options.clone()),
        ..BackupOptions::default()
    };
    let owner = saved(&session, Declaration::of(Content::Pair));
    let seen = session.describe("r").unwrap();
    let place = Place {
        region: seen.id,
        generation: 1,
        sequence: 0,
    };
    for other in [session.clone(), session.declaring(Declaration::of(Content::Heap))] {
        for error in [
            other.primary("r", &options).err(),
            other.primary_since(&seen, &options).err(),
            other.primary_beyond("r", &options, &place).err(),
            other.backup_with("r", &standing_by).err(),
            other
                .backup("r")
                .unwrap()
                .takeover(&TakeoverOptions::default())
                .err(),
        ] {
            assert!(
                matches!(
                    error,
                    Some(Error::OtherContent {
                        holds: Content::Pair,
                        ..
                    })
                ),
                "{error:?}"
            );
        }
    }
    owner.append("not fenced").unwrap().wait().unwrap();
    saved(&session, Declaration::maintenance());
    assert_eq!(declared(&session), Some(Content::Pair));
    saved(&session, Declaration::replacing(Some(Content::Heap)));
    assert_eq!(declared(&session), Some(Content::Heap));
}

#[test]
fn a_plain_owner_pins_and_reshapes_a_run_or_a_group_and_cannot_overwrite_it() {
    for content in [Content::TrainingRun, Content::Group] {
        let (_server, session) = site();
        session.create("other", &RegionSpec::checkpoint(1 << 20)).unwrap();
        let job = saved(&session, Declaration::of(content).part_of("all"));
        let open = || session.primary("r", &OpenOptions::default());
        assert!(matches!(open(), Err(Error::Owned { .. })));
        job.close().unwrap();

        let is_refusal = |error| matches!(error, Some(Error::OtherContent { holds, .. }) if holds == content);
        let assert_protected = |plain: &Primary| {
            assert!(is_refusal(plain.save("x").err()));
            assert!(is_refusal(plain.begin_save().err()));
            assert!(is_refusal(plain.append("x").err()));
            assert!(is_refusal(plain.clear().err()));
        };
        let mut plain = open().unwrap();
        assert_protected(&plain);
        let slots = Some(4);
        plain
            .reshape(&Reshape {
                slots,
                ..Reshape::default()
            })
            .unwrap();
        assert_protected(&plain);
        plain.pin(&[plain.newest_snapshot_sequence()]).unwrap();
        plain.release().unwrap();
        plain.reopen().unwrap();
        assert_protected(&plain);
        let taken = session
            .backup("r")
            .unwrap()
            .takeover(&TakeoverOptions::default())
            .unwrap();
        assert_protected(&taken.primary);
        assert!(is_refusal(taken.primary.replace_with("other").err()));

        let purpose = session.describe("r").unwrap().purpose;
        assert_eq!((purpose.content, &*purpose.parent), (Some(content), "all"));
        let kept = session.backup("r").unwrap().snapshots().unwrap();
        assert!(
            matches!(&kept[..], [state] if state.pinned && state.bytes == 5),
            "{kept:?}"
        );
    }
}

#[test]
fn a_mistaken_layer_claims_neither_an_empty_region_nor_plain_checkpoints() {
    let (_server, session) = site();
    let pair = session.declaring(Declaration::of(Content::Pair));
    for left in [Content::Pair, Content::Checkpoints] {
        pair.primary("r", &taking_over()).unwrap().close().unwrap();
        assert_eq!(declared(&session), Some(left));
        saved(&session, Declaration::default());
    }
}

#[test]
fn a_successor_that_needs_no_manager_declares_itself_afterwards() {
    let (_server, session) = site();
    let _script = saved(&session, Declaration::default());
    let duty = || session.describe("r").unwrap().purpose.duty;
    assert_eq!(duty(), Some(Duty::Job));
    let takeover = TakeoverOptions::owner("billing process 2");
    let options = BackupOptions {
        stand_by: Some(takeover.open.clone()),
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with("r", &options).unwrap();
    eventually(|| backup.stands_by().then_some(()));
    let _taken = backup.takeover(&takeover).unwrap();
    eventually(|| duty().filter(|duty| *duty == Duty::Service));
}
