//! A save from lent memory is sealed only after its approval.

use outlive::Error;
use outlive::writing::SaveOptions;

use crate::support::{Server, primary_of};

#[test]
fn without_approval_the_snapshot_before_stays() {
    let server = Server::in_memory("16MiB");
    let (_session, primary) = primary_of(&server, "r");
    primary.save("before").unwrap().wait().unwrap();
    let lend = || {
        primary
            .save_lent(["lent".into()], &SaveOptions::default())
            .unwrap()
    };
    let state = || primary.read_all().unwrap().snapshot.unwrap().bytes;
    let reason = |commit: outlive::Commit| match commit.wait() {
        Err(Error::Withdrawn { reason, .. }) => reason,
        other => panic!("{other:?}"),
    };

    let (commit, approval) = lend();
    approval.decide(|| Some("an objection".to_owned()));
    assert_eq!(reason(commit), "an objection");
    let (commit, approval) = lend();
    drop(approval);
    assert_eq!(reason(commit), "it was not approved");
    let (commit, approval) = lend();
    assert!(commit.withdraw("not wanted"));
    approval.decide(|| None);
    assert_eq!(reason(commit), "not wanted");
    assert_eq!(state(), b"before");

    let (commit, approval) = lend();
    approval.decide(|| None);
    commit.wait().unwrap();
    assert_eq!(state(), b"lent");
}
