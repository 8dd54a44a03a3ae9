//! A medium that was restored from a copy gives the same generations and sequences again. The
//! lineage tells its history from the one that it has lost.
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::sync::mpsc;
use std::time::Duration;

use outlive::layers::Relation;
use outlive::status::Place;
use outlive::{Backup, Commit, Error, OpenOptions, Primary, Session};

use crate::support::{Server, eventually, forget_floors, primary_of};

/// A region with the update "base", and a copy of its medium from that time.
struct Site {
    server: Server,
    session: Session,
    copy: Vec<u8>,
}

impl Site {
    fn new() -> Self {
        let mut server = Server::on_file("16MiB");
        let (session, primary) = primary_of(&server, "r");
        append(&primary, "base");
        primary.close().unwrap();
        server.stop();
        let copy = std::fs::read(server.medium()).unwrap();
        server.resume();
        Self {
            server,
            session,
            copy,
        }
    }

    fn restore(&mut self) {
        self.server.stop();
        std::fs::write(self.server.medium(), &self.copy).unwrap();
        self.server.resume();
    }

    fn own(&self) -> Primary {
        self.session.primary("r", &OpenOptions::default()).unwrap()
    }

    fn write(&self, updates: &[&str]) {
        let primary = self.own();
        updates.iter().for_each(|update| append(&primary, update));
        primary.close().unwrap();
    }

    fn reader(&self) -> Backup {
        let mut backup = self.session.backup("r").unwrap();
        backup.read_new().unwrap();
        backup
    }

    fn state(&self) -> String {
        let sets = self.reader().read_all().unwrap();
        sets.iter()
            .map(|set| String::from_utf8_lossy(&set.bytes))
            .collect()
    }
}

fn append(primary: &Primary, update: &str) {
    primary.append(update).unwrap().wait().unwrap();
}

fn refusal<T>(result: outlive::Result<T>) -> Option<Relation> {
    match result {
        Err(Error::WentBack { relation, .. }) => Some(relation),
        other => other.map(|_| None).unwrap(),
    }
}

#[test]
fn another_history_is_not_taken_for_new_sets_damage_or_an_overrun() {
    for (first, saves) in [("kept", false), ("of another length", false), ("kept", true)] {
        let mut site = Site::new();
        site.write(&["lost"]);
        let running = site.reader();
        site.restore();
        let primary = site.own();
        append(&primary, first);
        append(&primary, "next");
        if saves {
            primary.save("whole").unwrap().wait().unwrap();
        }
        primary.close().unwrap();
        let mut resumed = site.session.backup("r").unwrap();
        resumed.resume(&running.position().unwrap()).unwrap();
        for mut backup in [running, resumed] {
            let fresh = backup.read_new().unwrap();
            let read: String = fresh
                .sets
                .iter()
                .map(|set| String::from_utf8_lossy(&set.bytes))
                .collect();
            assert!(fresh.diverged.is_some(), "{fresh:?}");
            assert_eq!(read, site.state());
        }
    }
}

#[test]
fn a_position_after_an_owner_that_wrote_nothing_is_in_the_same_history() {
    let site = Site::new();
    let mut position = site.reader().position().unwrap();
    for updates in [&[][..], &["next"], &[], &[], &["last"]] {
        site.write(updates);
        let mut backup = site.session.backup("r").unwrap();
        backup.resume(&position).unwrap();
        let fresh = backup.read_new().unwrap();
        assert!(fresh.diverged.is_none(), "{fresh:?}");
        assert_eq!(fresh.sets.len(), updates.len());
        position = backup.position().unwrap();
    }
}

#[test]
fn a_backup_keeps_its_state_until_that_is_written_back() {
    let mut site = Site::new();
    site.write(&["lost"]);
    let (mut first, mut second) = (site.reader(), site.reader());
    second.keep_state();
    site.restore();
    // Owners that only read do not fork the history.
    (0..3).for_each(|_| site.write(&[]));
    assert_eq!(refusal(second.read_new()), Some(Relation::Lost));
    assert_eq!(refusal(second.read_all()), Some(Relation::Lost));

    let taken = eventually(|| first.takeover(&Default::default()).ok());
    assert!(taken.certificate.ahead.is_some() && taken.unread.is_empty());
    assert_eq!(refusal(second.read_new()), Some(Relation::Lost));
    taken.primary.save("baselost").unwrap().wait().unwrap();
    assert_eq!(second.read_new().unwrap().sets[0].bytes, b"baselost");
}

#[test]
fn a_fork_lasts_until_one_side_replaces_the_other() {
    let mut site = Site::new();
    site.write(&["lost"]);
    let mut of_lost = site.reader();
    site.restore();
    site.write(&["other"]);
    let mut of_other = site.reader();
    of_lost.keep_state();
    of_other.keep_state();
    assert_eq!(refusal(of_lost.read_new()), Some(Relation::Forked));
    assert_eq!(
        refusal(of_lost.takeover_from(2, &Default::default())),
        Some(Relation::Forked)
    );
    assert_eq!(site.state(), "baseother");

    let place = Place {
        region: of_lost.region().id,
        generation: 2,
        sequence: of_lost.sequence(),
    };
    let options = OpenOptions {
        take_over: true,
        ..OpenOptions::default()
    };
    let lineage = of_lost.lineage();
    let primary = site
        .session
        .primary_holding("r", &options, &place, &lineage)
        .unwrap();
    assert_eq!(primary.found(&lineage), Relation::Forked);
    primary.save("baselost").unwrap().wait().unwrap();
    for mut backup in [of_lost, of_other] {
        assert_eq!(backup.read_new().unwrap().sets[0].bytes, b"baselost");
    }
}

#[test]
fn an_owner_from_before_a_restore_cannot_write_under_the_same_label_and_generation() {
    let mut site = Site::new();
    // It notices the lost connection only with its next commit.
    let options = OpenOptions {
        heartbeat: Duration::from_secs(3600),
        ..OpenOptions::default()
    };
    let mut former = site.session.primary("r", &options).unwrap();
    append(&former, "lost");
    let (tell, told) = mpsc::channel();
    former.on_setback(move |setback| tell.send(setback.relation).unwrap());
    site.restore();
    let present = site.own();
    assert_eq!(present.generation(), former.generation());
    append(&present, "kept");
    append(&present, "next");

    let late = former.append("late").and_then(Commit::wait);
    assert!(late.as_ref().is_err_and(Error::is_fenced), "{late:?}");
    assert_eq!(told.try_recv(), Ok(Relation::Forked));
    assert!(former.reopen().is_err_and(|error| error.is_fenced()));
    assert_eq!(site.state(), "basekeptnext");
}

#[test]
fn a_copy_with_neither_snapshot_nor_floor_is_not_taken_for_empty() {
    let (mut site, mut there) = (Site::new(), Server::on_file("16MiB"));
    site.write(&["lost"]);
    let (session, copy) = primary_of(&there, "r");
    copy.note_original(&site.reader());
    append(&copy, "baselost");
    copy.close().unwrap();
    there.stop();
    forget_floors(&there);
    there.resume();
    let mut copy = session.backup("r").unwrap();
    assert_eq!(site.reader().relate_copy(&mut copy).unwrap(), Relation::Contained);
    site.restore();
    assert!(site.reader().relate_copy(&mut copy).unwrap().is_missing());
}
