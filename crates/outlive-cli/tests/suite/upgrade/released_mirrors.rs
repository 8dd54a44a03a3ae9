//! Three units of a release with mirrored regions, a history, a `kv` pair and a directory. They
//! were killed in use.

use std::net::SocketAddrV4;

use super::reading::{Kv, directory, shell};
use super::released_media::{digest, unpacked};
use super::*;
use crate::support::ends_well;
use crate::support::site::Site;

/// What an archive `RELEASE-mirrors.tar.xz` holds. All but `value` are digests.
struct Mirrors {
    release: &'static str,
    value: &'static str,
    snapshot: &'static str,
    updates: &'static str,
    history: &'static str,
    files: &'static str,
}

/// The media name their units' addresses, so one test checks all releases in turn.
#[test]
fn mirrors_open_whole_before_and_after_the_upgrade_is_finished() {
    assert_mirrors(&Mirrors {
        release: "131cdd08",
        value: "980613",
        snapshot: "ae24aec34fcf9166",
        updates: "b21bcb6bfd3e2069",
        history: "a70290353bee281e ca8a16aad924401a 5e3ce0213ed932d0 fdb8cff2c79d07b5",
        files: "f35f30ff74de1727",
    });
    assert_mirrors(&Mirrors {
        release: "c3a05017",
        value: "28658",
        snapshot: "b1c1fb7a819ec487",
        updates: "b8ef45e730ae4659",
        history: "e311eea7b7818c1e fc073f29d3411502 ab7f9a5fa99136bf a4b81f01bef7ed46",
        files: "f69c7a17c36d2f78",
    });
    assert_mirrors(&Mirrors {
        release: "8794acb7",
        value: "862601",
        snapshot: "a1fd5fb391054574",
        updates: "91c9263c56034b2e",
        history: "beed28c8bb3fabee 4cc8c7c4280f7238 aa690b79dfc2118f 1b9b819f6468066c",
        files: "a18b7e51147a94df",
    });
}

fn assert_mirrors(stored: &Mirrors) {
    let site = Site {
        world: unpacked(&format!("{}-mirrors.tar.xz", stored.release)),
        size: "200MiB",
        hosts: [11, 12, 13]
            .map(|host| SocketAddrV4::new([127, 0, 0, host].into(), 17571))
            .into(),
        unit_arguments: Vec::new(),
    };
    let (world, _running) = (&site.world, site.start());
    for level in [outlive_proto::formats::OLDEST, NEWEST] {
        site.await_whole("books");
        let mut kv = Kv::start(world, "shelf");
        let found =
            kv.ask("DBSIZE; GET k17; LRANGE list 0 -1; GET price; SELECT 3; DBSIZE; HGET h f; GET moved");
        assert_eq!(found, format!("102 {} a b c 1.5 2 1 10", stored.value));
        assert_eq!(world.json(&["status"])[0]["format_level"], level);
        let loaded = |line: &[&str]| digest(&world.ok(&[&["load"], line].concat()))[..16].to_owned();
        assert_eq!(loaded(&["books"]), stored.snapshot);
        assert_eq!(loaded(&["books", "--updates", "--lines"]), stored.updates);
        assert!(world.run(&["region", "show", "books"]).text().contains("alice"));
        let sets = world.json(&["log", "nightly"]);
        let snapshots = sets.iter().filter(|set| set["kind"] == "snapshot");
        let history = snapshots.map(|set| loaded(&["nightly", "--sequence", &set["sequence"].to_string()]));
        assert_eq!(history.collect::<Vec<_>>().join(" "), stored.history);
        world.ok(&FINISH);
    }
    let list = r"find . -mindepth 1 -printf '%p %y %m %l\n' | sort; find . -type f | sort | xargs sha256sum";
    let listed = ends_well(&mut world.on(shell(&directory(world), list), &[]), &[0]);
    assert_eq!(&digest(&listed.stdout)[..16], stored.files, "{}", listed.text());
}
