//! A unit that returns with an older copy of its medium, and so of its catalog.

use super::*;
use crate::support::delete_when_lost;

async fn copy(site: &mut Site, place: usize) -> Vec<u8> {
    site.agreed().await;
    site.close(place).await;
    let copy = std::fs::read(site.medium(place)).unwrap();
    site.reopen(place).await;
    site.attached().await;
    copy
}

/// Writes the first view of the owner with this grant.
fn write_view(region: &Region, granted: &Opened) {
    let id = RegionId(region.id.as_slice().try_into().unwrap());
    for mut member in connect(granted) {
        let [view, _] = views(region, &mut member);
        let mut view = View {
            generation: granted.generation,
            ..view.unwrap()
        };
        for named in &mut view.members {
            let grant = granted.members.iter().find(|grant| grant.unit == named.unit);
            named.incarnation = grant.map_or(0, |grant| grant.incarnation);
        }
        member.write(VIEW_OFFSETS[0], &view.encode(id)).unwrap().unwrap();
    }
}

/// The next manager reads the older catalog first.
async fn revert(site: &mut Site, place: usize, copy: &[u8]) {
    site.close(place).await;
    site.manager.stop();
    let path = site.medium(place);
    std::fs::remove_file(path).unwrap();
    std::fs::write(path, copy).unwrap();
    site.reopen(place).await;
    site.restart_manager(place).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rights_revocations_and_deletions_do_not_go_back_with_it() {
    let mut site = Site::new().await;
    for name in ["kept", "gone", "again"] {
        site.create(name).await.unwrap();
    }
    for name in ["revoked", "removed"] {
        site.client
            .change("kept", name, AccessRight::Reader, true)
            .await
            .unwrap();
    }
    let copy = copy(&mut site, A).await;
    site.client.revoke("revoked").await.unwrap();
    site.client
        .change("kept", "removed", AccessRight::Reader, false)
        .await
        .unwrap();
    for name in ["gone", "again"] {
        site.client.delete(name).await.unwrap();
    }
    site.agreed().await;
    let again = site.create("again").await.unwrap();
    site.agreed().await;

    revert(&mut site, A, &copy).await;
    for name in ["revoked", "removed"] {
        // Every attempt is refused, also while the manager has yet to read a unit.
        site.until("the refusal is final", async || {
            let refused = open_reader(&site.client_as(name), "kept").await.unwrap_err();
            match refused.code {
                ErrorCode::NoAccess | ErrorCode::NoSuchRegion => true,
                ErrorCode::UnitUnreachable => false,
                _ => panic!("{refused}"),
            }
        })
        .await;
    }
    assert!(open_reader(&site.client, "gone").await.is_err());
    assert_eq!(site.client.show("again").await.unwrap().id, again.id);
    site.agreed().await;
    assert_eq!(site.client.list().await.len(), 2);
}

/// Gives a unit an empty medium, which is another unit to the regions that named it.
async fn blank(site: &mut Site, place: usize) {
    site.close(place).await;
    site.replace(place).await;
    site.until("the empty medium is adopted", async || {
        site.status(place).await.member.unwrap().id == site.id(place)
    })
    .await;
    site.agreed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_outlasts_all_other_members_of_its_region() {
    let mut site = Site::new().await;
    for name in ["gone", "replaced", "new"] {
        site.create(name).await.unwrap();
    }
    let copy = copy(&mut site, A).await;
    site.client.delete("gone").await.unwrap();
    site.open("replaced", "p").await.unwrap();
    let new = site.client.rename("new", "replaced", 1).await.unwrap();
    assert_eq!(site.client.list().await, [new]);
    delete_when_lost(&site.client, "replaced").await;
    for place in [B, C] {
        blank(&mut site, place).await;
    }
    let again = site.create("gone").await.unwrap();
    site.agreed().await;

    revert(&mut site, A, &copy).await;
    site.attached().await;
    let listed = site.client.list().await;
    assert_eq!(Vec::from_iter(listed.iter().map(|it| &it.id)), [&again.id]);
    site.agreed().await;
    site.until("the deleted regions are gone from the old disk", async || {
        site.catalog(A).await.unwrap().regions().len() == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_copy_that_returns_after_its_deletion_gets_a_name_of_its_own() {
    let mut site = Site::new().await;
    let single = CreateRegionRequest {
        copies: 1,
        ..mirrored("r")
    };
    create(&site.client, single).await.unwrap();
    let mut place = A;
    while site.catalog(place).await.unwrap().regions().len() == 0 {
        place += 1;
    }
    let copy = copy(&mut site, place).await;
    site.client.delete("r").await.unwrap();
    let again = site.create("r").await.unwrap();
    site.agreed().await;

    revert(&mut site, place, &copy).await;
    let names = async || Vec::from_iter(site.client.list().await.into_iter().map(|it| it.name));
    site.until(
        "it is renamed",
        async || matches!(&names().await[..], [new, old] if new == "r" && old.starts_with("r+old-")),
    )
    .await;
    assert_eq!(site.client.show("r").await.unwrap().id, again.id);
    site.client.delete(&names().await[1]).await.unwrap();
    site.agreed().await;
    assert_eq!(names().await, ["r"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_does_not_bring_an_earlier_owner_back_with_a_member_that_missed_the_takeover() {
    for is_closed in [false, true] {
        let mut site = Site::new().await;
        let region = site.create("r").await.unwrap();
        site.all_granted("r", site.open("r", "earlier").await).await;
        let copy = copy(&mut site, A).await;
        site.close(C).await;
        write_view(&region, &site.take_over("r", 1, "later").await.unwrap());
        if is_closed {
            site.client.close("r", 2).await.unwrap();
        }
        site.reopen(C).await;
        site.attached().await;

        revert(&mut site, A, &copy).await;
        site.attached().await;
        let refused = site.reconnect_owner("r", 1).await.unwrap_err();
        assert_eq!((refused.code, refused.generation), (ErrorCode::Fenced, 2));
        assert_eq!(site.reconnect_owner("r", 2).await.is_err(), is_closed);
    }
}

/// A client of an earlier release does not compare the mirrors itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_owner_gets_its_mirror_only_to_resync_it() {
    let mut site = Site::new().await;
    let region = site.create("r").await.unwrap();
    let copy = copy(&mut site, A).await;
    write_view(&region, &site.all_granted("r", site.open("r", "p").await).await);

    revert(&mut site, A, &copy).await;
    site.attached().await;
    let reading = open_reader(&site.client, "r").await;
    assert_eq!(granted(&site, &reading.unwrap()), [B, C]);
    assert_eq!(
        granted(&site, &site.take_over("r", 1, "q").await.unwrap()),
        [B, C]
    );
    let known = [(B, CopyState::InSync), (C, CopyState::InSync)];
    assert_eq!(
        site.tend("r", 2, &known).await.unwrap().members[0].unit,
        site.id(A)
    );
}

/// A grant would program the part's space again, and the part that replaces it would stay closed.
#[tokio::test(flavor = "multi_thread")]
async fn grants_leave_out_the_part_of_an_earlier_role_while_it_is_deleted() {
    let mut site = Site::new().await;
    let region = site.create("r").await.unwrap();
    let as_witness = copy(&mut site, C).await;
    let mut owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
    let all = [A, B, C].map(|place| (place, CopyState::InSync));
    site.set_copies_in_use("r", 3, 0, &all).await;
    let places = async || site.places(&site.client.show("r").await.unwrap());
    site.until("the witness leaves", async || places().await == [A, B])
        .await;
    site.tend("r", 1, &all[..2]).await.unwrap();
    change_view(&region, &mut owner[..2], |view| view.members.truncate(2));
    site.until("it joins as a mirror", async || places().await == [A, B, C])
        .await;
    site.agreed().await;

    site.close(C).await;
    std::fs::write(site.medium(C), as_witness).unwrap();
    site.miss_next_withdrawal(C);
    site.reopen(C).await;
    site.missed_withdrawal(C).await;
    assert_eq!(site.tend("r", 1, &all[..2]).await.unwrap().members.len(), 0);
    let reader = open_reader(&site.client, "r").await.unwrap();
    assert_eq!(granted(&site, &reader), [A, B]);
}
