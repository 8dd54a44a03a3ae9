//! What release 0.2.0 (commit 131cdd08) stored. Its servers were killed in use.
//!
//! - `131cdd08-mirrors.tar.xz` is read by [`super::released_mirrors`].
//! - `131cdd08-queues.tar.xz` has streams and the effects of scripts, and an encrypted backup of
//!   that whole site. The site was thrown away, so the backup's key is no secret.
//! - `131cdd08-programs.tar.xz` was written by `tests/released/programs/make.sh`.
//!   `python/tests/test_released.py` reads its pair and its LoRA run.
//! - `131cdd08-layers.tar.xz` is read by [`super::released_media`].

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use outlive_identity::Folder;

use super::reading::{Kv, directory, shell};
use super::released_media::{digest, unpacked};
use super::*;
use crate::support::ends_well;

#[test]
fn queues_open_whole_from_their_medium_and_from_an_encrypted_backup() {
    let (world, restored) = (unpacked("131cdd08-queues.tar.xz"), World::with_media("128MiB"));
    let _servers = [world.serve(), restored.serve()];
    let [store, key] = ["store", "backup.key"].map(|name| world.path(name).display().to_string());
    fs::write(&key, digest(b"fixture 131")).unwrap();
    fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
    let with_key = |line: &[&str]| restored.ok(&[line, &["--key-file", &key]].concat());
    with_key(&["backup", "verify", &store]);
    with_key(&["restore", &store, "--all"]);
    for world in [&world, &restored] {
        assert_queues(&mut Kv::start(world, "jobs"));
        assert_eq!(world.ok(&["load", "notes"]), b"0.39451242722676005");
        assert_eq!(
            world.ok(&["load", "notes", "--updates", "--lines"]),
            b"one\ntwo\n"
        );
        assert!(world.run(&["region", "show", "unused"]).text().contains("alice"));
        let identities = world.run(&["access", "ls"]).text();
        let lines = ["alice", "bob"].map(|name| identities.lines().find(|it| it.contains(name)).unwrap());
        assert_eq!(lines.map(|line| line.contains("revoked")), [false, true]);
        assert_eq!(
            fs::read(directory(world).join("order")).unwrap(),
            b"0.9422896164907062\n"
        );
    }
    with_key(&[
        "restore",
        &store,
        "notes",
        "--at",
        "@1798886506.858",
        "--as",
        "then",
    ]);
    assert_eq!(restored.ok(&["load", "then"]), b"earlier");
}

/// The same requests have filled two sets of keys. Their names say where they are stored.
fn assert_queues(kv: &mut Kv) {
    for (at, entries, won, micros, lock) in [
        ("snapshot", "9e6d1f30c19b97a4", "e", 667_000, "0.8834666068170042"),
        ("journal", "a315a648b93c8be2", "a", 8000, "0.7659626082589435"),
    ] {
        let mut ask = |requests: &str| kv.ask(&requests.replace('@', at));
        assert_eq!(&digest(ask("XRANGE @ - +").as_bytes())[..16], entries);
        assert_eq!(ask("XLEN @; XPENDING @ g"), "248 5 4-1 9-1 ann 4 bob 1");
        let claimed = ask("XPENDING @ g - + 9 bob");
        assert!(
            claimed.starts_with("4-1 bob ") && claimed.ends_with(" 2"),
            "{claimed}"
        );
        assert_eq!(
            ask("XINFO GROUPS @; XINFO GROUPS empty@"),
            "name g consumers 2 pending 5 last-delivered-id 9-1 entries-read lag \
             name late consumers 0 pending 0 last-delivered-id 250-1 entries-read lag \
             name g consumers 0 pending 0 last-delivered-id 0-0 entries-read lag 0"
        );
        assert_eq!(ask("HMGET h@ at won job"), format!("{micros} {won} [7]"));
        assert_eq!(ask(&format!("SCARD set@; SISMEMBER set@ {won}")), "5 0");
        assert_eq!(ask("LRANGE list@ 0 -1; LRANGE busy@ 0 -1"), "b c a");
        assert_eq!(ask("ZRANGE z@ 0 -1 WITHSCORES"), "b 1.5 a 1800000000");
        assert_eq!(
            ask("SELECT 5; GET lock@; PEXPIRETIME lock@; SELECT 0"),
            format!("{lock} 99999999999999")
        );
    }
}

#[test]
fn typed_roots_and_a_group_of_heaps_resume() {
    if !cfg!(target_arch = "x86_64") || Command::new("c++").arg("--version").output().is_err() {
        return eprintln!("SKIPPED: it needs C++ on x86-64, where the heaps were written");
    }
    let world = unpacked("131cdd08-programs.tar.xz");
    let _server = world.serve();
    let library = outlive_harness::built::c_libraries().join("liboutlive_c.so");
    std::os::unix::fs::symlink(library, world.path("liboutlive.so.0")).unwrap();
    let run = |script: &str| {
        let mut shell = world.on(shell(&world.path(""), script), &[]);
        shell.envs([("CRATE", env!("CARGO_MANIFEST_DIR")), ("LD_LIBRARY_PATH", ".")]);
        ends_well(&mut shell, &[0]).text()
    };
    let build =
        r#"c++ -std=c++20 -I"$CRATE/../outlive-c/include" "$CRATE/tests/released/programs/heaps.cpp""#;
    let refusal = run(&format!("{build} liboutlive.so.0 -DRATE=double; ! ./a.out"));
    assert!(
        refusal.contains("float32") && refusal.contains("float64"),
        "{refusal}"
    );
    assert_eq!(
        run(&format!("{build} liboutlive.so.0; ./a.out > said; sort said")),
        "account 1: 100 at 0.25\naccount 2: 200 at 0.5\naccount 3: 300 at 0.75\n\
         rank 0: 6 at step 3\nrank 1: 12 at step 3\n"
    );
    world.ok(&FINISH);
    let said = run("./a.out");
    assert!(
        said.contains("account 6: 600 at 1.5") && said.contains("rank 1: 42 at step 6"),
        "{said}"
    );
}

#[test]
fn a_recovered_site_serves_and_remembers_its_recovery() {
    let world = unpacked("131cdd08-programs.tar.xz");
    let trust = world.path("recovered.media.trust");
    let authority = Folder::prepare(&world.path("authority"), &[], &[]).unwrap();
    for file in ["authority.pem", "authority.key.pem"] {
        fs::copy(authority.path().join(file), trust.join(file)).unwrap();
    }
    // A service repeats its command line, which must not recover the site again.
    let media = format!("file:{}", world.path("recovered.media").display());
    let line = ["serve", "--json", "--media", &media, "--recover", "--yes"];
    let log = world.path("log");
    for level in [outlive_proto::formats::OLDEST, NEWEST] {
        let server = Process::start_logging(world.command(line), &log);
        assert_eq!(server.json_line()["event"], "ready");
        eventually(|| fs::read_to_string(&log).unwrap().contains("--recover=1798896286"));
        assert_eq!(world.ok(&["load", "notes"]), b"before the recovery");
        assert_eq!(world.ok(&["load", "notes", "--updates"]), b"after the recovery");
        assert_eq!(world.json(&["status"])[0]["format_level"], level);
        world.ok(&FINISH);
    }
}
