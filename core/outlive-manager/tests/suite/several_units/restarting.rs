//! Managers that end in the middle of something.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_manager_needs_any_two_units() {
    for away in [A, B, C] {
        let mut site = Site::new().await;
        site.create("r").await.unwrap();
        let owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
        let before = site.client.show("r").await.unwrap();
        site.close(away).await;
        site.restart_manager(if away == A { B } else { A }).await;
        let shown = site.client.show("r").await.unwrap();
        assert_eq!(
            (shown.id, shown.generation, shown.owner),
            (before.id, 1, "p".into())
        );
        // The owner is connected to the other units.
        assert_eq!(site.open("r", "q").await.unwrap_err().code, ErrorCode::Owned);
        drop(owner);
        assert_eq!(site.take_over("r", 1, "q").await.unwrap().generation, 2);
        site.reopen(away).await;
        site.agreed().await;
    }
}

/// Boundaries from one cut to the next. Three units have many, and most do the same three
/// times.
const STEP: usize = 4;

/// Cuts a manager off from all units at one boundary after the other, and starts another one.
async fn interrupt(
    site: &mut Site,
    prepare: impl AsyncFn(&Site),
    operate: impl AsyncFn(&Site) -> Result<(), ControlError>,
    check: impl AsyncFn(&Site, bool),
) {
    for boundaries in (0..).step_by(STEP) {
        prepare(site).await;
        site.fuse.set(boundaries);
        let fuse = Arc::clone(&site.fuse);
        let outcome = tokio::select! {
            outcome = operate(site) => Some(outcome),
            () = fuse.blown() => None,
        };
        let is_done = matches!(outcome, Some(Ok(())));
        let is_cut = site.fuse.is_blown();
        assert!(is_done || is_cut, "failed without having been cut: {outcome:?}");
        site.restart_manager(A).await;
        site.attached().await;
        check(site, is_done).await;
        if !is_cut {
            println!("{boundaries} boundaries");
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_creation_is_completed_or_undone() {
    let mut site = Site::in_memory(3).await;
    let free = site.free().await;
    let create = async |site: &Site| site.create("r").await.map(drop);
    interrupt(
        &mut site,
        async |_| {},
        create,
        async |site, is_done| {
            site.agreed().await;
            let there = site.client.list().await.len();
            assert!(there == 1 || !is_done);
            if there == 1 {
                let opened = site.all_granted("r", site.open("r", "p").await).await;
                assert_eq!(granted(site, &opened), [A, B, C]);
                site.client.close("r", 1).await.unwrap();
                site.client.delete("r").await.unwrap();
            }
            site.until("all space is free", async || site.free().await == free)
                .await;
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_gets_a_second_copy_keeps_the_first_one() {
    let mut site = Site::in_memory(3).await;
    let prepare = async |site: &Site| {
        let single = CreateRegionRequest {
            copies: 1,
            ..mirrored("r")
        };
        create(&site.client, single).await.unwrap();
        let mut owner = Data::connect(&site.open("r", "p").await.unwrap()).unwrap();
        owner.write(100_000, b"precious").unwrap().unwrap();
    };
    let mirror = async |site: &Site| site.mirror("r").await.map(drop);
    interrupt(&mut site, prepare, mirror, async |site, is_done| {
        site.agreed().await;
        let region = site.client.show("r").await.unwrap();
        assert!(!region.members.is_empty() || !is_done);
        let taken = site.take_over("r", 1, "q").await;
        let (opened, first) = if region.members.is_empty() {
            (Opened::default(), taken.unwrap())
        } else {
            let opened = site.all_granted("r", taken).await;
            let first = members(&opened).remove(0);
            (opened, first)
        };
        let mut data = Data::connect(&first).unwrap();
        assert_eq!(data.read(100_000, 8).unwrap(), b"precious");
        if !region.members.is_empty() {
            assert_eq!(views(&region, &mut data), [None, None]);
            for member in &members(&opened)[1..] {
                let [view, _] = views(&region, &mut Data::connect(member).unwrap());
                assert!(view.unwrap().grown, "the others say where the region is whole");
            }
        }
        site.client.close("r", 2).await.unwrap();
        site.client.delete("r").await.unwrap();
        site.agreed().await;
    })
    .await;
}

/// Acts as the region's owner until another unit has taken the place of the first one.
async fn moved(site: &Site) -> Result<(), ControlError> {
    site.drain(A).await?;
    loop {
        let places = site.places(&site.client.show("r").await?);
        let report: Vec<_> = places.iter().map(|place| (*place, CopyState::InSync)).collect();
        site.tend("r", 1, &report).await?;
        if places == [B, C, D] {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_members_is_completed() {
    let mut site = Site::in_memory(4).await;
    let prepare = async |site: &Site| {
        site.add_unit(A).await.unwrap();
        site.create("r").await.unwrap();
        site.open("r", "p").await.unwrap();
    };
    interrupt(&mut site, prepare, moved, async |site, _| {
        moved(site).await.unwrap();
        site.agreed().await;
        site.client.close("r", 1).await.unwrap();
        site.client.delete("r").await.unwrap();
    })
    .await;
}
