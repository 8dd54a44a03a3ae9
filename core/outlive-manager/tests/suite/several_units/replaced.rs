//! Units with other media than before.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_medium_takes_the_place_of_the_old_one() {
    for place in [A, B, C] {
        let mut site = Site::new().await;
        site.client.admit("someone", true).await.unwrap();
        site.create("r").await.unwrap();
        let before = site.id(place);
        site.close(place).await;
        site.replace(place).await;
        site.until("the unit is known", async || {
            site.status(place).await.id == site.id(place)
        })
        .await;
        assert_ne!(site.id(place), before);
        // The owner names who has everything. Then the new unit gets a blank part.
        let _owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
        let known = [A, B, C].into_iter().filter(|known| *known != place);
        let known: Vec<_> = known.map(|place| (place, CopyState::InSync)).collect();
        site.until("it is a member", async || {
            let tended = site.tend("r", 1, &known).await.unwrap();
            site.places_of(&tended.region.unwrap()).contains(&Some(place))
        })
        .await;
        let mut opened = Opened::default();
        site.until("its part is there", async || {
            let tended = site.tend("r", 1, &known).await.unwrap();
            opened = Opened {
                region: tended.region,
                members: tended.members,
                ..Opened::default()
            };
            !opened.members.is_empty()
        })
        .await;
        assert_eq!(granted(&site, &opened), [place]);
        let region = opened.region.clone().unwrap();
        assert_eq!(
            views(&region, &mut connect(&opened)[0]),
            [None, None],
            "it is blank"
        );
        // All of them know all units and identities.
        site.agreed().await;
        site.restart_manager(place).await;
        assert_eq!(site.client.list().await.len(), 1);
        assert!(site.client_as("someone").whoami().await.unwrap().administrator);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unit_with_regions_of_its_own_does_not() {
    let mut site = Site::new().await;
    site.create("r").await.unwrap();
    let before = site.id(C);
    site.close(C).await;
    site.replace_with_used(C).await;
    site.until("the manager has attached to it", async || {
        site.status(C).await.member.unwrap().away.is_empty()
    })
    .await;
    site.client.admit("someone", false).await.unwrap();
    assert_eq!(site.status(C).await.member.unwrap().id, before);
    assert_eq!(
        site.client.list().await.len(),
        1,
        "its region is not taken for ours"
    );
    let opened = site.open("r", "p").await.unwrap();
    assert_eq!(granted(&site, &opened), [A, B]);
}
