//! A new owner keeps the mirrors that were in sync.

use outlive_fabric::Refusal;
use outlive_layout::Geometry;
use outlive_layout::heartbeat::WORD_OFFSET;

use super::super::InFlight;
use super::*;

const JOURNAL_BYTES: u64 = 60_000;
const COMMITTED_BYTES: u64 = 50_000;

fn geometry() -> Geometry {
    Geometry::new(LEN as u64, 2, 8192).unwrap()
}

/// A region whose owner has gone, with both mirrors in sync.
fn abandoned() -> [Unit; 3] {
    let units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    commit(&mut link, 0, &geometry().format(RegionId(REGION.0))[0].1[..2048]);
    units
}

/// Opens the region, and returns as soon as the owner may write.
fn succeed(units: &[Unit]) -> Link {
    let mut link = open_in(2, units, Rights::ReadWrite).expect("all are there");
    link.keep_mirrors(|| InFlight {
        map: Default::default(),
        geometry: geometry(),
        journal: 0..JOURNAL_BYTES,
        committed: COMMITTED_BYTES,
        verified: 0,
    });
    link.own(Level::Persistent, false).expect("they take a view");
    link
}

fn byte(unit: &Unit, offset: u64) -> u8 {
    unit.target.memory().persistent()[usize::try_from(offset).unwrap()]
}

#[test]
fn what_was_in_flight_is_made_equal_before_the_first_view_and_nothing_else_is_compared() {
    let units = abandoned();
    let unsure = geometry().journal_offset(COMMITTED_BYTES + 8);
    let unread = geometry().slot_offset(1);
    write_at(&units[0], &[unsure, WORD_OFFSET, unread], &[7]);
    let link = succeed(&units);
    assert_eq!((link.copies(), link.is_busy()), (2, false));
    for offset in [unsure, WORD_OFFSET] {
        assert_eq!(byte(&units[0], offset), byte(&units[1], offset));
    }
    assert_eq!((byte(&units[0], unread), byte(&units[1], unread)), (7, 0));
}

#[test]
fn a_restarted_mirror_is_kept_only_if_it_has_the_committed_sets() {
    for lacks in [false, true] {
        let mut units = abandoned();
        if lacks {
            write_at(&units[0], &[geometry().journal_offset(800)], &[7]);
        }
        units[1].stop();
        units[1].start();
        let mut link = succeed(&units);
        assert_eq!(link.copies(), if lacks { 1 } else { 2 });
        await_copies(&mut link, 2);
        assert_equal(&units);
    }
}

/// A backup has read the sets before its takeover, and they have rotted on the lead since.
#[test]
fn sets_that_do_not_verify_on_the_lead_are_not_copied_to_another_mirror() {
    let units = abandoned();
    let rotten = geometry().journal_offset(COMMITTED_BYTES + 8);
    write_at(&units[0], &[rotten], &[7]);
    let mut link = open_in(2, &units, Rights::ReadWrite).expect("all are there");
    link.keep_mirrors(|| InFlight {
        map: Default::default(),
        geometry: geometry(),
        journal: 0..JOURNAL_BYTES,
        committed: COMMITTED_BYTES,
        verified: JOURNAL_BYTES,
    });
    link.own(Level::Persistent, false).expect("they take a view");
    assert_eq!(link.copies(), 1);
    assert_eq!((byte(&units[0], rotten), byte(&units[1], rotten)), (7, 0));
}

#[test]
fn a_backup_that_loses_a_race_at_the_first_member_leaves_the_others_to_the_winner() {
    let units = abandoned();
    let reader = silence::reader_of_all(&units);
    let mut opened = grant(2, &units, Rights::ReadWrite);
    let refusing: Arc<dyn Transport> = Arc::new(Fenced(opened.members[0].data_address.clone()));
    // Its connection does not accept such a ticket, so it asks on a new one.
    opened.members[0].ticket_id.fill(0);
    let mut others = grant(2, &units, Rights::ReadWrite);
    others.members = opened.members[1..].to_vec();
    let lost = connect(&refusing, opened, Some(reader)).map(drop);
    assert!(
        matches!(lost, Err(LinkError::Refused(Refusal::Fenced { .. }))),
        "{lost:?}"
    );
    let loopback: Arc<dyn Transport> = Arc::new(Loopback);
    connect(&loopback, others, None).expect("their tickets are unused");
}

/// A unit at this address has admitted another owner.
struct Fenced(String);

impl Transport for Fenced {
    fn control(&self, _: Duration) -> Connecting {
        unreachable!("no manager is needed")
    }

    fn data(&self, address: &str, _: &Ticket, _: &ConnectOptions) -> Result<Box<dyn Endpoint>, FabricError> {
        assert_eq!(address, self.0);
        Err(FabricError::Refused(Refusal::Fenced { generation: 2 }))
    }
}

/// A witness gets no commits, so no later flush makes up for a view that was only placed.
#[test]
fn nothing_is_committed_on_one_mirror_before_the_witness_has_persisted_that_view() {
    let mut units = units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    units[1].stop();
    commit(&mut link, 300_000, b"on one mirror");
    assert_eq!(named_in_sync(&units[2])[..2], [true, false]);
}

#[test]
fn witnesses_that_ask_for_a_report_are_not_taken_for_a_successor() {
    for (generation, is_fenced) in [(1, false), (2, true)] {
        let mut units = units_of([MemberRole::Mirror, MemberRole::Witness, MemberRole::Witness]);
        let mut link = owner(&units);
        let status = link.mirrors.clone().unwrap();
        let await_connected = |link: &mut Link, count| {
            while status
                .members()
                .iter()
                .filter(|(_, state)| *state != MemberState::Unreachable)
                .count()
                != count
            {
                link.endpoint
                    .wait(&mut Vec::new(), Duration::from_millis(10))
                    .unwrap();
            }
        };
        commit(&mut link, 300_000, b"settled");
        await_connected(&mut link, 3);
        for witness in &units[1..] {
            witness.target.newest().stop(Refusal::Fenced { generation });
        }
        await_connected(&mut link, 1);
        units[0].stop();
        let mut polls = std::iter::repeat_with(|| link.endpoint.poll(&mut Vec::new()));
        let error = LinkError::from(polls.find_map(Result::err).unwrap());
        assert_eq!(matches!(error, LinkError::Refused(_)), is_fenced, "{error:?}");
    }
}
