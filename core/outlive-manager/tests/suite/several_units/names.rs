//! A new manager knows which names are free, although one unit is unreachable.

use super::*;
use crate::support::raw;

/// Creates a region on one unit. Returns its place.
async fn create_single(site: &Site, name: &str) -> usize {
    create(&site.client, raw(name, &[], &[])).await.unwrap();
    for place in A..=C {
        if site.is_running(place) && site.catalog(place).await.unwrap().region_named(name).is_some() {
            return place;
        }
    }
    unreachable!("a unit has it")
}

/// Waits until each of these units has a complete list. Returns false where etcd lists the names.
pub(super) async fn await_complete(site: &Site, places: &[usize]) -> bool {
    if site.etcd.is_some() {
        return false;
    }
    for place in places {
        site.until("its list is complete", async || {
            site.catalog(*place).await.is_some_and(|catalog| {
                let revision = catalog.directory().map(|directory| directory.revision);
                revision == Some(catalog.name_list().complete_at())
            })
        })
        .await;
    }
    true
}

async fn restart_without(site: &mut Site, away: usize) {
    site.close(away).await;
    site.restart_manager((away + 1) % 3).await;
    site.attached().await;
}

async fn refusal(site: &Site, name: &str) -> ErrorCode {
    create(&site.client, raw(name, &[], &[])).await.unwrap_err().code
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_names_on_the_absent_unit_wait() {
    let mut site = Site::new().await;
    if !await_complete(&site, &[A, B, C]).await {
        return;
    }
    site.create("mirrored").await.unwrap();
    let away = create_single(&site, "before").await;
    site.client.rename("before", "single", 0).await.unwrap();
    // This raises the revision of the directory.
    site.client.admit("alice", false).await.unwrap();
    restart_without(&mut site, away).await;

    assert_eq!(refusal(&site, "single").await, ErrorCode::UnitUnreachable);
    assert_eq!(refusal(&site, "mirrored").await, ErrorCode::RegionExists);
    assert_eq!(
        site.client.show("none").await.unwrap_err().code,
        ErrorCode::NoSuchRegion
    );
    // A caller that sees only its own regions learns nothing about others.
    for name in ["single", "mirrored", "none"] {
        let shown = site.client_as("alice").show(name).await;
        assert_eq!(shown.unwrap_err().code, ErrorCode::UnitUnreachable);
    }
    site.create("new").await.unwrap();
    assert_eq!(site.open("new", "p").await.unwrap().members.len(), 2);

    // The unit that was unreachable has missed this name, and is needed for the next majority.
    let next = create_single(&site, "meanwhile").await;
    site.reopen(away).await;
    site.agreed().await;
    restart_without(&mut site, next).await;
    assert_eq!(refusal(&site, "meanwhile").await, ErrorCode::UnitUnreachable);
    assert_eq!(refusal(&site, "single").await, ErrorCode::RegionExists);
    create_single(&site, "another").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_of_a_deleted_region_is_free_again() {
    let mut site = Site::new().await;
    if !await_complete(&site, &[A, B, C]).await {
        return;
    }
    let away = create_single(&site, "r").await;
    site.client.delete("r").await.unwrap();
    for place in A..=C {
        site.until("the name has left the list", async || {
            site.catalog(place).await.unwrap().name_list().names().is_empty()
        })
        .await;
    }
    restart_without(&mut site, away).await;
    create_single(&site, "r").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removal_of_an_absent_unit_says_what_was_only_there() {
    let mut site = Site::new().await;
    if !await_complete(&site, &[A, B, C]).await {
        return;
    }
    let holder = create_single(&site, "r").await;
    for (away, expected) in [(holder, "such as \"r\""), ((holder + 1) % 3, "know of no region")] {
        restart_without(&mut site, away).await;
        let refusal = site.remove(away).await.unwrap_err();
        assert!(refusal.message.contains(expected), "{refusal}");
        site.reopen(away).await;
        site.agreed().await;
    }
}

/// As with media of an earlier build, which have no lists.
#[tokio::test(flavor = "multi_thread")]
async fn lists_count_only_after_all_units_were_reached_together() {
    let mut site = Site::with(4, |_| {}).await;
    if !await_complete(&site, &[A, B, C, D]).await {
        return;
    }
    let away = create_single(&site, "r").await;
    site.close(away).await;
    site.remove(D).await.unwrap();
    site.close_removed(D);
    site.restart_manager((away + 1) % 3).await;
    site.attached().await;
    assert_eq!(refusal(&site, "free").await, ErrorCode::UnitUnreachable);
    site.reopen(away).await;
    await_complete(&site, &[A, B, C]).await;
    restart_without(&mut site, away).await;
    assert_eq!(refusal(&site, "r").await, ErrorCode::UnitUnreachable);
    create_single(&site, "free").await;
}
