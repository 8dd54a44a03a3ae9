//! Key files, and a change of the key beside a running backup.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use rustix::process::Signal;

use super::{following, shop};
use crate::support::World;

#[test]
fn a_key_is_changed_beside_a_follower_and_bad_key_files_are_refused() {
    let world = World::new();
    let _server = world.serve();
    let place = &shop(&world);
    let file = |name: &str, text: &str, mode| {
        fs::write(world.path(name), text).unwrap();
        fs::set_permissions(world.path(name), PermissionsExt::from_mode(mode)).unwrap();
        world.path(name).display().to_string()
    };
    for (key, advice) in [
        (file("empty", "\n", 0o600), "openssl rand"),
        (file("open", &"1".repeat(64), 0o644), "chmod 600"),
    ] {
        world.fails(&["backup", "shop", "--to", place, "--key-file", &key], 2, advice);
    }
    assert!(!fs::exists(place).unwrap());

    let (old, new) = (
        &file("old", &"1".repeat(64), 0o600),
        &file("new", "a passphrase of several words", 0o600),
    );
    let mut command = world.command(["--json"]);
    command.env("OUTLIVE_BACKUP_KEY_FILE", old);
    let mut follower = following(&world, command, place, "backup.log");
    world.ok(&[
        "backup",
        "change-key",
        place,
        "--key-file",
        old,
        "--new-key-file",
        new,
    ]);
    world.ok_with_input(&["append", "shop"], b"later");
    follower.signal(Signal::TERM);
    assert_eq!(follower.wait(), 0);

    world.fails(&["backup", "ls", place], 9, "--key-file");
    world.fails(&["backup", "ls", place, "--key-file", old], 9, "key is wrong");
    let pasted = &file("pasted", "a passphrase of several words\r\n", 0o600);
    world.ok(&["restore", place, "--as", "again", "--key-file", pasted]);
    assert_eq!(world.ok(&["load", "again", "--updates", "--lines"]), b"later\n");
}
