//! Damage in a backup is found, and is never restored.

use std::time::Duration;

use object_store::ObjectStoreExt;
use outlive_backup::{Catalog, Error, verify};

use crate::support::{NAME, Site, append, moment, noise, now, save, site, small};

/// The kind of frame that lists layers.
const IMAGE: u8 = 4;

#[test]
fn verify_names_exactly_the_times_that_a_damaged_or_missing_object_spoils() {
    let (_server, site) = site();
    damage_each_object(site);
}

pub(crate) fn damage_each_object(site: Site) {
    let primary = site.create(&small());
    let states = [1, 2, 3].map(|seed| {
        save(&primary, [noise(0, 16 << 10), noise(seed, 100)].concat());
        let at_ms = append(&primary, "update");
        site.back_up().unwrap();
        (at_ms, site.read(NAME))
    });
    for (object, is_removed) in site
        .data()
        .iter()
        .flat_map(|object| [(object, false), (object, true)])
    {
        let (site, path) = (site.fork(), &object.location);
        let whole = now(now(site.objects.get(path)).bytes());
        let mut bytes = whole.to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        match is_removed {
            true => now(site.objects.delete(path)),
            false => drop(now(site.objects.put(path, bytes.into()))),
        }
        let found = verify(&Catalog::read(&site.store).unwrap(), &|_| ()).unwrap();
        assert!(found.damaged[0].1.contains(path.as_ref()), "{found:?}");
        for (at_ms, state) in &states {
            let is_whole = found
                .whole
                .iter()
                .any(|it| (it.from_ms..=it.until_ms).contains(at_ms));
            match site.state(Some(*at_ms)) {
                Ok(restored) => assert!(is_whole && restored == *state, "{path}"),
                Err(error) => assert!(!is_whole && matches!(error, Error::Damaged(_)), "{error}"),
            }
        }
        assert_eq!(
            site.session.regions().unwrap().len(),
            1,
            "a failed restore leaves nothing"
        );
        // Later runs remember the damage, though the first one has mended the present state.
        for _ in 0..2 {
            assert!(matches!(site.back_up(), Err(Error::Damaged(_))), "{path}");
            assert_eq!(site.state(None).unwrap(), site.read(NAME), "{path}");
        }
        assert!(Catalog::read(&site.store).unwrap().damage().is_some());
        now(site.objects.put(path, whole.into()));
        assert_eq!(site.back_up().unwrap(), []);
        assert_eq!(site.times().len(), 1);
    }
}

#[test]
fn a_backup_of_emptied_objects_goes_on_and_is_well_once_they_have_expired() {
    let (_server, site) = site();
    empty_the_objects(site);
}

pub(crate) fn empty_the_objects(mut site: Site) {
    let primary = site.create(&small());
    let state = |seed| [noise(0, 16 << 10), noise(seed, 100)].concat();
    // So many spans that their index has an object.
    for seed in 0..34 {
        save(&primary, state(seed));
        site.back_up().unwrap();
    }
    // Images stay, so that the next run tries to build on their layers.
    let others = site
        .data()
        .into_iter()
        .filter(|it| now(now(site.objects.get(&it.location)).bytes())[14] != IMAGE);
    for object in others {
        now(site.objects.put(&object.location, "".into()));
    }
    save(&primary, state(40));
    site.keep_for = Some(Duration::from_secs(3600));
    assert!(matches!(site.back_up(), Err(Error::Damaged(_))));
    assert_eq!(site.state(None).unwrap(), state(40));
    moment();
    append(&primary, "later");
    site.keep_for = Some(Duration::ZERO);
    site.back_up().unwrap();
    assert_eq!(site.times().len(), 1);
}
