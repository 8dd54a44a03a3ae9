//! Damage in a backup is found, and is never restored.

use object_store::ObjectStoreExt;
use outlive_backup::{Catalog, Error, verify};

use crate::support::{NAME, append, noise, now, save, site, small};

#[test]
fn verify_names_exactly_the_times_that_a_damaged_or_missing_object_spoils() {
    let (_server, site) = site();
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
        let mut bytes = now(now(site.objects.get(path)).bytes()).to_vec();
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
        if is_removed {
            assert!(matches!(site.back_up(), Err(Error::Damaged(_))));
        }
    }
}
