//! A disk whose flushes take very long. A live primary is not taken over, and one that is killed or
//! stopped is taken over soon.

use std::time::Duration;

use outlive_media::MediaSpec;
use outlive_media::slowed::{DiskSpeed, SlowDisk};
use outlive_pair::{Member, PairConfig, Request, Role};
use outlive_unit::Unit;

use crate::support::child::{self, ChildMember, say};
use crate::support::counter::Counter;
use crate::support::{Server, becomes, config, settled, within};

/// Long enough for a busy machine, and much shorter than a flush.
const SUSPECT_AFTER: Duration = Duration::from_secs(2);

fn watchful(advertise: &str) -> PairConfig {
    let mut config = config("pair", advertise);
    config.suspect_after = SUSPECT_AFTER;
    config
}

/// In the child: adds one, again and again.
async fn work(session: outlive::Session) {
    let member = Member::start(session, watchful("child:1"), Counter::default()).expect("a member");
    settled(&member, Role::Primary).await;
    say("primary");
    loop {
        // While the disk flushes, the call waits for it.
        let _ = member.call(Request::plain("add 1")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn only_a_primary_that_is_killed_or_stopped_is_taken_over() {
    if let Some(session) = child::session() {
        return work(session).await;
    }
    for end in [ChildMember::kill, |child: &mut ChildMember| child.pause()] {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let spec: MediaSpec = format!("file:{}/media,size=64MiB", folder.path().display())
            .parse()
            .expect("a medium");
        let disk = SlowDisk::new(DiskSpeed::default());
        let of_unit = disk.clone();
        let server = Server::with(move |options| {
            let volume = spec.open_volume_on(&of_unit).expect("a volume");
            Unit::on(volume, options)
        });
        let mut primary = child::start(
            "a_slow_disk::only_a_primary_that_is_killed_or_stopped_is_taken_over",
            &server,
        );
        assert_eq!(primary.hear(), "primary");
        let backup = server.member_with(watchful("b:2"));
        settled(&backup, Role::Backup).await;

        disk.set_speed(DiskSpeed {
            flush: Duration::from_secs(3600),
            ..DiskSpeed::default()
        });
        disk.await_flushing();
        let changed = backup.wait_until(|view| view.role != Role::Backup);
        let changed = tokio::time::timeout(3 * SUSPECT_AFTER, changed).await;
        assert!(changed.is_err(), "the primary lives: {changed:?}");

        end(&mut primary);
        within(backup.wait_until(|view| view.role != Role::Backup)).await;
        disk.set_speed(DiskSpeed::default());
        becomes(&backup, Role::Primary).await;
        within(backup.call(Request::plain("add 1")))
            .await
            .expect("served");
    }
}
