//! What release 0.3.0 (commit c3a05017) stored. Its servers were killed in use.
//!
//! - `c3a05017-grown.tar.xz` has a medium with holes, expanded and shrunk regions, a `kv` pair with
//!   HyperLogLogs and the sessions of a proxy, and a backup of that whole site.
//!   `8794acb7-grown.tar.xz` has the same of 0.4.0.
//! - `c3a05017-moving.tar.xz` was written by `tests/released/programs/make-moving.sh`.
//!   `python/tests/test_released.py` reads its heap and its pair.
//! - [`super::released_media`] and [`super::released_mirrors`] read the other two archives.

use std::fs;

use super::reading::{Kv, directory, shell};
use super::released_media::{digest, joined_hosts, unpacked};
use super::*;
use crate::support::ends_well;

/// What an archive `RELEASE-grown.tar.xz` holds. `pieces` and `files` are digests.
struct Grown {
    release: &'static str,
    counts_in_snapshot: &'static str,
    counts_in_journal: &'static str,
    pieces: &'static str,
    shrunk: &'static str,
    files: &'static str,
}

#[test]
fn grown_and_shrunk_regions_open_whole_from_their_medium_and_from_a_backup() {
    assert_grown(&Grown {
        release: "c3a05017",
        counts_in_snapshot: "500 84 1",
        counts_in_journal: "495 79 1",
        pieces: "bd3219e79c6d65e4",
        shrunk: "0.6541582936770026",
        files: "769f0eda4de5745d",
    });
    assert_grown(&Grown {
        release: "8794acb7",
        counts_in_snapshot: "496 84 1",
        counts_in_journal: "497 83 1",
        pieces: "1ef5b35cd3aef711",
        shrunk: "0.18585619074690418",
        files: "e5bc85a93b8e0f69",
    });
}

fn assert_grown(stored: &Grown) {
    let archive = format!("{}-grown.tar.xz", stored.release);
    let (world, restored) = (unpacked(&archive), World::with_media("256MiB"));
    let _servers = [world.serve(), restored.serve()];
    restored.ok(&["restore", world.path("store").to_str().unwrap(), "--all"]);
    for world in [&world, &restored] {
        let mut kv = Kv::start(world, "shop");
        // The keys' names say where they are stored.
        for (at, expected) in [
            ("snapshot", stored.counts_in_snapshot),
            ("journal", stored.counts_in_journal),
        ] {
            let requests = "PFCOUNT seen@ all@; BITCOUNT other@; GET open@".replace('@', at);
            assert_eq!(kv.ask(&requests), expected);
        }
        let pieces = Vec::from_iter((0..240).map(|number| kv.ask(&format!("GET piece{number}"))));
        assert_eq!(&digest(pieces.join(" ").as_bytes())[..16], stored.pieces);
        assert_eq!(world.ok(&["load", "shrunk"]), stored.shrunk.as_bytes());
        assert_eq!(
            world.ok(&["load", "shrunk", "--updates", "--lines"]),
            b"one\ntwo\n"
        );
        let sum = shell(&directory(world), "cat part* | sha256sum");
        assert_eq!(
            &ends_well(&mut world.on(sum, &[]), &[0]).text()[..16],
            stored.files
        );
    }
}

#[test]
fn a_move_that_was_under_way_ends_with_a_whole_mirror() {
    let world = unpacked("c3a05017-moving.tar.xz");
    let medium = fs::read(world.path("3.media")).unwrap();
    assert!(medium.chunks(512).any(|it| it.starts_with(b"OutlvGAP")));
    let hosts = [(1, "context.json"), (2, "2.json"), (3, "3.json")].map(joined_hosts(&world));
    world.ok(&["--retry-for", "50s", "region", "move", "orders"]);
    assert_eq!(await_ok(&world)["format_level"], outlive_proto::formats::OLDEST);
    let members = world.json(&["region", "show", "orders"]).remove(0)["members"].clone();
    let is_mirror = |member: &&Value| member["witness"] == false;
    let mirrors = Vec::from_iter(
        members
            .as_array()
            .unwrap()
            .iter()
            .filter(is_mirror)
            .map(|it| &it["host"]),
    );
    assert!(
        mirrors.len() == 2 && mirrors.contains(&&json!("127.255.69.3")),
        "{members}"
    );
    world.ok(&FINISH);

    // Only the new mirror is left.
    let is_left =
        |host: &(Process, u8)| host.1 == 3 || !mirrors.contains(&&json!(format!("127.255.69.{}", host.1)));
    let _left = Vec::from_iter(hosts.into_iter().zip(1..).filter(is_left));
    let load = |more: &[&str]| world.ok(&[&["--retry-for", "50s", "load", "orders"], more].concat());
    assert!(load(&[]) == b"order\n".repeat(2_000_000));
    assert_eq!(load(&["--updates", "--lines"]), b"one\ntwo\n");
}
