//! What release 0.2.0 (commit 131cdd08) stored. Its servers were killed in use.
//!
//! - `131cdd08-mirrors.tar.xz` has three units with mirrored regions, a history, a `kv` pair and a
//!   directory.
//! - `131cdd08-queues.tar.xz` has streams and the effects of scripts, and an encrypted backup of
//!   that whole site. The site was thrown away, so the backup's key is no secret.
//! - `131cdd08-programs.tar.xz` was written by `tests/released/programs/make.sh`.
//!   `python/tests/test_released.py` reads its pair and its LoRA run.
//! - `131cdd08-layers.tar.xz` is read by [`super::released_media`].

use std::fs::{self, Permissions};
use std::net::SocketAddrV4;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use outlive_identity::Folder;
use redis::{Client, cmd};

use super::released_media::{digest, unpacked};
use super::*;
use crate::support::ends_well;
use crate::support::site::Site;

/// A `kv` pair of one member.
struct Kv {
    _member: Process,
    connection: redis::Connection,
}

impl Kv {
    fn start(world: &World, pair: &str) -> Self {
        let member =
            Process::start(world.command(["kv", "--json", "--pair", pair, "--listen", "127.0.0.1:0"]));
        let client = Client::open(format!("redis://{}", member.member_address())).unwrap();
        member.await_role("primary");
        Self {
            _member: member,
            connection: client.get_connection().unwrap(),
        }
    }

    /// The words of the replies to requests that are separated by semicolons.
    fn ask(&mut self, requests: &str) -> String {
        let replies = requests.split("; ").flat_map(|request| {
            let request = Vec::from_iter(request.split(' '));
            words(
                cmd(request[0])
                    .arg(&request[1..])
                    .query(&mut self.connection)
                    .unwrap(),
            )
        });
        replies.collect::<Vec<_>>().join(" ")
    }
}

fn words(reply: redis::Value) -> Vec<String> {
    match reply {
        redis::Value::Nil | redis::Value::Okay => Vec::new(),
        redis::Value::Array(items) => items.into_iter().flat_map(words).collect(),
        redis::Value::Int(number) => vec![number.to_string()],
        redis::Value::BulkString(bytes) => vec![String::from_utf8(bytes).unwrap()],
        other => panic!("{other:?}"),
    }
}

fn shell(folder: &Path, script: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(folder).env("LC_ALL", "C");
    shell
}

/// Reads the directory `files` through a new backup, which needs no mount.
fn directory(world: &World) -> PathBuf {
    let [backup, folder] = ["today", "files"].map(|name| world.path(name).display().to_string());
    world.ok(&["backup", "files", "--to", &backup]);
    world.ok(&["restore", &backup, "--into", &folder]);
    folder.into()
}

#[test]
fn mirrors_open_whole_before_and_after_the_upgrade_is_finished() {
    let site = Site {
        world: unpacked("131cdd08-mirrors.tar.xz"),
        size: "200MiB",
        // The media name these addresses.
        hosts: [11, 12, 13]
            .map(|host| SocketAddrV4::new([127, 0, 0, host].into(), 17571))
            .into(),
        unit_arguments: Vec::new(),
    };
    let (world, _running) = (&site.world, site.start());
    for level in [PREVIOUS_LEVEL, NEWEST] {
        site.await_whole("books");
        let mut kv = Kv::start(world, "shelf");
        let found =
            kv.ask("DBSIZE; GET k17; LRANGE list 0 -1; GET price; SELECT 3; DBSIZE; HGET h f; GET moved");
        assert_eq!(found, "102 980613 a b c 1.5 2 1 10");
        assert_eq!(world.json(&["status"])[0]["format_level"], level);
        let loaded = |line: &[&str]| digest(&world.ok(&[&["load"], line].concat()))[..16].to_owned();
        assert_eq!(loaded(&["books"]), "ae24aec34fcf9166");
        assert_eq!(loaded(&["books", "--updates", "--lines"]), "b21bcb6bfd3e2069");
        assert!(world.run(&["region", "show", "books"]).text().contains("alice"));
        let sets = world.json(&["log", "nightly"]);
        let snapshots = sets.iter().filter(|set| set["kind"] == "snapshot");
        let history = snapshots.map(|set| loaded(&["nightly", "--sequence", &set["sequence"].to_string()]));
        assert_eq!(
            history.collect::<Vec<_>>().join(" "),
            "a70290353bee281e ca8a16aad924401a 5e3ce0213ed932d0 fdb8cff2c79d07b5"
        );
        world.ok(&FINISH);
    }
    let list = r"find . -mindepth 1 -printf '%p %y %m %l\n' | sort; find . -type f | sort | xargs sha256sum";
    let listed = ends_well(&mut world.on(shell(&directory(world), list), &[]), &[0]);
    assert_eq!(
        &digest(&listed.stdout)[..16],
        "f35f30ff74de1727",
        "{}",
        listed.text()
    );
}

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
    let library = std::env::current_exe().unwrap().with_file_name("liboutlive_c.so");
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
    for level in [PREVIOUS_LEVEL, NEWEST] {
        let server = Process::start_logging(world.command(line), &log);
        assert_eq!(server.json_line()["event"], "ready");
        eventually(|| fs::read_to_string(&log).unwrap().contains("--recover=1798896286"));
        assert_eq!(world.ok(&["load", "notes"]), b"before the recovery");
        assert_eq!(world.ok(&["load", "notes", "--updates"]), b"after the recovery");
        assert_eq!(world.json(&["status"])[0]["format_level"], level);
        world.ok(&FINISH);
    }
}
