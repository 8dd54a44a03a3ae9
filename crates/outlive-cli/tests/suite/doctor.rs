//! `outlive doctor` names the file system below a medium, and the risks that its operator must
//! know.

use std::path::Path;

use crate::support::World;

#[test]
fn the_file_system_below_a_medium_is_named_with_its_traps() {
    let world = World::new();
    let medium = world.medium().display().to_string();
    let found = world
        .json(&["doctor", &format!("file:{medium},size=1GiB")])
        .remove(0);
    assert_eq!(found["build_has_rdma"], !cfg!(target_feature = "crt-static"));
    let of_medium = &found["file_systems"][0];
    assert_eq!(of_medium["path"], *medium);
    assert!(
        of_medium["kind"].is_string() && of_medium["traps"].is_array(),
        "{found}"
    );
    assert!(!world.medium().exists(), "nothing was made");

    if !Path::new("/dev/shm").is_dir() {
        return println!("SKIPPED: no memory is mounted at /dev/shm");
    }
    let in_memory = world.json(&["doctor", "/dev/shm/unit.media"]).remove(0);
    assert_eq!(
        in_memory["file_systems"][0]["keeps_flushed"], false,
        "{in_memory}"
    );
    let said = String::from_utf8(world.ok(&["doctor", "/dev/shm/unit.media"])).unwrap();
    assert!(said.contains("tmpfs, mounted at /dev/shm"), "{said}");
    assert!(said.contains("its files lie in memory"), "{said}");
}

#[test]
fn the_media_of_running_servers_are_looked_at() {
    let world = World::new();
    let _serve = world.serve();
    let said = String::from_utf8(world.ok(&["doctor"])).unwrap();
    assert!(said.contains(world.medium().to_str().unwrap()), "{said}");
}
