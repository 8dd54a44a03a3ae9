//! A successor's name is in the region's metadata page before the successor is admitted, and
//! durable there before it changes anything. No takeover waits for its own connection to end.

use std::io::IoSlice;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use outlive_fabric::{
    CloseReason, Connection, ConnectionId, Endpoint, FabricError, Outcome, Refusal, RegionId,
};
use outlive_layout::{MetadataPage, RegionKind};
use outlive_media::simulated::SimulatedMedia;
use outlive_media::{Stored, Volume};
use outlive_proto::v1::{AttachRequest, ErrorCode, TicketHolder};

use crate::controlled::Controlled;
use crate::rig::{BLOCK, PATIENCE, Rig, SECRET, options};

/// A write that does not have to wait is placed in far less time on any machine. The tests do not
/// assert how long such a write takes.
const NOT_YET: Duration = Duration::from_millis(100);

pub(crate) fn page(region: RegionId, generation: u64, owner: &str) -> MetadataPage {
    MetadataPage {
        region: outlive_layout::RegionId(region.0),
        name: "r".into(),
        kind: RegionKind::Raw,
        size: 4096,
        slots: 0,
        max_snapshot: 0,
        generation,
        owner: owner.into(),
        owner_identity: "local".into(),
        created_ms: 1,
        ranges: vec![(0, 4096)],
        access: Vec::new(),
    }
}

#[test]
fn a_page_that_names_a_successor_is_not_written_over_by_who_does_not_know_it() {
    let rig = Rig::memory();
    let region = rig.region(1, &[(0, 2)]);
    rig.describe(region, &page(region, 1, "a:1")).unwrap();
    let _old = rig.open(region, true, 1);
    let mut new = rig.connect(&rig.stand_by(region, "b:1", 2)).unwrap();
    let named = |bytes: Vec<u8>| MetadataPage::decode(&bytes).unwrap();
    let metadata = new.metadata;
    assert_eq!(
        named(new.read(metadata, 0, 4096).unwrap()),
        page(region, 2, "b:1")
    );

    let late = rig.describe(region, &page(region, 1, "a:1")).unwrap_err();
    assert_eq!(
        (late.code, late.generation, late.owner.as_str()),
        (ErrorCode::Fenced, 2, "b:1")
    );
    assert_eq!(named(new.read(metadata, 0, 4096).unwrap()).owner, "b:1");
    rig.describe(region, &page(region, 2, "b:2")).unwrap();
    assert_eq!(named(new.read(metadata, 0, 4096).unwrap()).owner, "b:2");
}

#[test]
#[ignore = "long"]
fn a_writer_does_not_succeed_itself_over_its_own_connection() {
    let rig = Rig::memory();
    let region = rig.region(1, &[(0, 2)]);
    rig.describe(region, &page(region, 1, "a:1")).unwrap();
    let writer = rig.open(region, true, 1);
    let begun = std::time::Instant::now();
    let refused = writer.show(&rig.stand_by(region, "a:1", 2)).err().unwrap();
    assert!(
        matches!(refused, FabricError::Refused(Refusal::Protocol(_))),
        "{refused}"
    );
    // Otherwise it would wait for its own end, for as long as a fence waits.
    assert!(begun.elapsed() < outlive_unit::UnitOptions::STOP_TIMEOUT);
}

#[test]
fn a_page_that_has_rotted_stops_no_successor_and_is_whole_afterwards() {
    let rig = Rig::memory();
    let region = rig.region(1, &[(0, 2)]);
    rig.describe(region, &page(region, 1, "a:1")).unwrap();
    let medium = rig.unit.volume().medium();
    medium.store(rig.attached.allocatable_start + 40, b"rot").unwrap();
    let mut new = rig.connect(&rig.stand_by(region, "b:1", 2)).unwrap();
    let metadata = new.metadata;
    let read = MetadataPage::decode(&new.read(metadata, 0, 4096).unwrap());
    assert_eq!(read.unwrap(), page(region, 2, "b:1"));
}

#[test]
fn a_region_without_a_page_lets_no_successor_in_and_disturbs_nobody() {
    let rig = Rig::memory();
    let region = rig.region(1, &[(0, 2)]);
    let mut owner = rig.open(region, true, 1);
    let refused = rig.connect(&rig.stand_by(region, "b:1", 2)).err().unwrap();
    assert!(
        matches!(refused, FabricError::Refused(Refusal::Ticket)),
        "{refused}"
    );
    let data = owner.data;
    owner.write(data, 0, b"undisturbed").unwrap();
}

#[test]
fn a_successor_reads_immediately_and_writes_when_its_name_is_durable() {
    /// Releases the flushes, also if the test fails: the unit would wait for them.
    struct Held<'a>(&'a SimulatedMedia);
    impl Drop for Held<'_> {
        fn drop(&mut self) {
            self.0.hold_flushes(false);
        }
    }

    let media = SimulatedMedia::new(16 << 20);
    let rig = Rig::on(Volume::start(media.medium(), Stored::New).unwrap(), options());
    let region = rig.region(1, &[(0, 2)]);
    rig.describe(region, &page(region, 1, "a:1")).unwrap();
    let mut old = rig.open(region, true, 1);
    old.write(old.data, 0, b"placed").unwrap();
    let backup = rig.open(region, false, 1);
    let persistent = || {
        let (image, start) = (media.persistent(), rig.attached.allocatable_start);
        let (mut name, mut data) = (vec![0; 4096], vec![0; 6]);
        image.read(start, &mut name);
        image.read(start + BLOCK, &mut data);
        (MetadataPage::decode(&name).unwrap().owner, data)
    };

    media.hold_flushes(true);
    let held = Held(&media);
    let mut new = backup.show(&rig.stand_by(region, "b:1", 2)).unwrap();
    media.await_flushing();
    assert_eq!(new.read(new.data, 0, 6).unwrap(), b"placed");
    new.endpoint
        .post_write(new.data, 0, &[IoSlice::new(b"wrote!")])
        .unwrap();
    let mut completions = Vec::new();
    assert_eq!(new.endpoint.wait(&mut completions, NOT_YET).unwrap(), 0);
    assert_eq!(persistent(), ("a:1".to_owned(), vec![0; 6]));

    drop(held);
    assert_eq!(new.endpoint.wait(&mut completions, PATIENCE).unwrap(), 1);
    assert_eq!(completions.remove(0).result, Ok(Outcome::Placed));
    // The data that the successor found is now persistent together with its name. Its own write is
    // not: no client asked to persist it.
    assert_eq!(persistent(), ("b:1".to_owned(), b"placed".to_vec()));
}

#[test]
fn a_successor_whose_name_cannot_be_made_durable_changes_nothing() {
    let media = Controlled::new();
    let rig = Rig::on(media.volume(Stored::New), options());
    let region = rig.region(1, &[(0, 2)]);
    rig.describe(region, &page(region, 1, "a:1")).unwrap();
    let backup = rig.open(region, false, 1);
    media.fail_flushes(true);
    let mut new = backup.show(&rig.stand_by(region, "b:1", 2)).unwrap();
    let stored = media.stored();
    let refused = new.write(new.data, 0, b"wrote!").unwrap_err();
    assert!(
        matches!(&refused, Refusal::Media(reason) if reason.contains("the device is gone")),
        "{refused}"
    );
    assert_eq!(media.stored(), stored);
}

/// An adapter writes without asking the unit or the medium.
#[test]
fn an_adapter_of_a_successor_whose_name_is_not_durable_is_let_at_nothing() {
    struct Adapted;
    impl Connection for Adapted {
        fn id(&self) -> ConnectionId {
            ConnectionId(u64::MAX)
        }
        fn peer(&self) -> String {
            "an adapter".into()
        }
        fn stop(&self, _: Refusal) {}
        fn await_stopped(&self, _: Duration) -> bool {
            true
        }
    }

    for fails in [false, true] {
        let media = Controlled::new();
        let rig = Rig::on(media.volume(Stored::New), options());
        let region = rig.region(1, &[(0, 2)]);
        rig.describe(region, &page(region, 1, "a:1")).unwrap();
        let ticket = rig.stand_by(region, "b:1", 2);
        media.fail_flushes(fails);
        let admission = rig.unit.admission();
        let proven = admission.challenge(ticket.id, &Adapted).unwrap();
        let admitted = admission.admit(&proven, Arc::new(Adapted)).unwrap();
        assert_eq!(admitted.exposure.ranges().is_empty(), fails);
        admission.closed(Adapted.id(), CloseReason::Closed);
    }
}

/// Attaches another manager. Returns the holders of the tickets that are left.
fn elect(rig: &mut Rig, keep_standby_tickets: bool) -> Vec<TicketHolder> {
    let request = AttachRequest {
        keep_standby_tickets,
        proof: SECRET.to_vec(),
        build: Some(outlive_proto::v1::Build::current()),
        ..AttachRequest::default()
    };
    let attached = rig.call(async |mut admin| admin.attach(request).await).unwrap();
    rig.generation = attached.manager_generation;
    attached.ticket_holders
}

/// A manager of release 0.1.0 does not ask, and relies on every attach voiding all tickets.
#[test]
fn standby_tickets_outlast_an_attach_only_if_both_managers_ask_for_it() {
    for (previous, next) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut rig = Rig::memory();
        elect(&mut rig, previous);
        let region = rig.region(1, &[(0, 2)]);
        rig.describe(region, &page(region, 1, "a:1")).unwrap();
        let ordinary = rig.admit_for("other", region, false, 1, 60_000).unwrap();
        let standby = [2, 3].map(|generation| rig.stand_by(region, "b:1", generation));
        let holder = (previous && next).then(|| TicketHolder {
            region: region.0.to_vec(),
            identity: "local".into(),
        });
        assert_eq!(elect(&mut rig, next), holder.as_slice());
        assert!(rig.connect(&ordinary).is_err());
        assert_eq!(rig.connect(&standby[0]).is_ok(), previous && next);
    }
}

#[test]
fn a_takeover_in_progress_outlasts_a_new_manager_and_its_tickets() {
    /// Meets the test when a fence begins to wait for it, and again before it confirms.
    struct SlowToStop(Barrier);
    impl Connection for SlowToStop {
        fn id(&self) -> ConnectionId {
            ConnectionId(u64::MAX)
        }
        fn peer(&self) -> String {
            "the former owner".into()
        }
        fn stop(&self, _: Refusal) {}
        fn await_stopped(&self, _: Duration) -> bool {
            self.0.wait();
            self.0.wait();
            true
        }
    }

    let mut rig = Rig::memory();
    let region = rig.region(1, &[(0, 2)]);
    rig.describe(region, &page(region, 1, "a:1")).unwrap();
    elect(&mut rig, true);
    let (admission, old) = (rig.unit.admission(), Arc::new(SlowToStop(Barrier::new(2))));
    let ticket = rig.admit(region, true, 1, 60_000).unwrap();
    let _admitted = admission.admit(&ticket, Arc::<SlowToStop>::clone(&old)).unwrap();
    let (backup, ticket) = (rig.open(region, false, 1), rig.stand_by(region, "b:1", 2));
    let taking = std::thread::spawn(move || backup.show(&ticket));

    old.0.wait();
    elect(&mut rig, true);
    for generation in 2..5 {
        rig.stand_by(region, "b:1", generation);
    }
    old.0.wait();
    let mut new = taking.join().unwrap().unwrap();
    new.write(new.data, 0, b"second").unwrap();
}
