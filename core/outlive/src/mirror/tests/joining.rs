//! A fourth member joins, and another one is lost meanwhile.

use super::*;

/// The usual three, and a blank witness.
fn four_units() -> [Unit; 4] {
    let target = TestTarget::new(Memory::new(usize::try_from(WITNESS_BYTES).unwrap(), false));
    let listener = Some(listen(&target));
    let [a, b, witness] = units();
    [
        a,
        b,
        witness,
        Unit {
            id: [4; 16],
            role: MemberRole::Witness,
            target,
            listener,
        },
    ]
}

fn announce(link: &Link, units: &[Unit]) {
    let members = units.iter().map(|unit| (unit.id, unit.role)).collect();
    let sent = link
        .mirrors
        .as_ref()
        .unwrap()
        .news
        .send(MemberEvent::Members(members));
    assert!(sent.is_ok());
}

#[test]
fn a_fourth_member_counts_only_once_it_is_connected() {
    for is_connected in [false, true] {
        let mut units = four_units();
        let mut link = owner(&units[..3]);
        await_copies(&mut link, 2);
        announce(&link, &units);
        if is_connected {
            rejoin(&link, &units[3]);
            await_vote(&mut link, &units[3]);
        }
        commit(&mut link, 300_000, b"first");
        commit(&mut link, 300_000, b"again");
        drop(link);
        units[0].stop();
        assert_eq!(named_in_sync(&units[1]).len(), 3 + usize::from(is_connected));
        let mut next = open_in(2, &units, Rights::ReadWrite).expect("most members vote");
        next.own(Level::Persistent, false).expect("they take a view");
    }
}

#[test]
fn no_fourth_member_joins_while_another_is_silent() {
    let units = four_units();
    let mut link = owner(&units);
    await_copies(&mut link, 2);
    let paused = Paused::of(&units[1]);
    announce(&link, &units);
    commit(&mut link, 300_000, b"two of three are enough");
    assert_eq!(named_in_sync(&units[0]), [true, false, false]);
    drop(paused);
    await_vote(&mut link, &units[3]);
}

#[test]
fn an_operator_continues_a_region_that_lost_a_member_before_the_fourth_voted() {
    let mut units = four_units();
    let view = View::first(units.iter().map(|unit| (unit.id, unit.role))).encode(RegionId(REGION.0));
    units[..3].iter().for_each(|unit| write_view(unit, &view));
    write_at(&units[1], &[300_000], b"kept");
    units[0].stop();
    assert!(open(&units, Rights::ReadWrite).is_err());
    let transport: Arc<dyn Transport> = Arc::new(Loopback);
    let promoted = connect_accepting_loss(&transport, grant(2, &units, Rights::ReadWrite), units[1].id);
    let mut link = promoted.expect("two of the three vote").0.link;
    link.own(Level::Persistent, false).expect("they take a view");
    drop(link);
    let (mut link, mut found) = (
        open_in(3, &units, Rights::ReadWrite).expect("it opens again"),
        [0; 4],
    );
    link.read(300_000, &mut found).expect("it reads");
    assert_eq!(&found, b"kept");
}
