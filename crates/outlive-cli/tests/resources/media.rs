//! Media that are damaged, foreign, or changed while in use.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::{FileExt, symlink};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::skipped;
use crate::support::{Process, World, ends_well, serving};

/// A foreign medium, a medium of another version, and an incomplete one are refused by unit and
/// check with a clear message, and left unchanged.
#[test]
fn what_is_no_medium_is_refused_and_left_alone() {
    let world = World::new();
    world.serve().stop();
    let whole = fs::read(world.medium()).unwrap();
    let edited = |at: &[usize]| {
        let mut bytes = whole.clone();
        at.iter().for_each(|at| bytes[*at] ^= 0x40);
        bytes
    };
    let copies = |at: usize| [at, at + 4096];
    let cases = [
        ("magic", edited(&copies(0))),
        ("version", edited(&copies(8))),
        ("checksum", edited(&copies(100))),
        ("short", whole[..whole.len() - 4096].to_vec()),
        ("stub", whole[..9000].to_vec()),
        ("long", [&whole[..], &[0; 8192]].concat()),
        ("text", b"Dear diary, ".repeat(10_000)),
    ];
    for (name, bytes) in cases {
        let path = world.path(name);
        fs::write(&path, &bytes).unwrap();
        refuse(&world, path.to_str().unwrap(), &[11, 12, 13]);
        assert!(fs::read(&path).unwrap() == bytes, "{name} was left as it was");
    }
}

/// A path that is not a regular file is refused immediately, without waiting for the other end of a
/// pipe.
#[test]
fn a_medium_that_is_not_a_file_is_refused_immediately() {
    let world = World::new();
    let pipe = world.path("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let folder = world.path("folder");
    fs::create_dir(&folder).unwrap();
    for path in [
        pipe.to_str().unwrap(),
        folder.to_str().unwrap(),
        "/dev/full",
        "/dev/zero",
    ] {
        let said = refuse(&world, path, &[12]);
        assert!(said.contains("not a regular file"), "{said}");
    }
}

/// Only one unit can use a medium, under any of its names; the check also refuses it. A killed
/// process leaves no lock behind.
#[test]
fn a_medium_belongs_to_one_unit_under_every_name() {
    let world = World::new();
    let serve = world.serve();
    let (hard, soft) = (world.path("hard"), world.path("soft"));
    fs::hard_link(world.medium(), &hard).unwrap();
    symlink(world.medium(), &soft).unwrap();
    let around = world
        .path("../")
        .join(world.path("").file_name().unwrap())
        .join("unit.media");
    for path in [&world.medium(), &hard, &soft, &around] {
        let said = refuse(&world, path.to_str().unwrap(), &[12]);
        assert!(said.contains("in use"), "{said}");
    }
    world.ok(&["status"]);
    serve.kill();
    world.ok(&["fsck", hard.to_str().unwrap()]);
    world.serve().stop();
}

/// A medium that is truncated while in use: the unit cannot keep its promises for the lost part, so
/// it stops acknowledging writes.
#[test]
fn a_medium_that_is_cut_off_in_use_is_given_up() {
    let world = World::new();
    let log = world.path("server.log");
    let serve = world.serve_logging(&log);
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    world.ok_with_input(&["save", "orders"], b"state");
    let file = OpenOptions::new().write(true).open(world.medium()).unwrap();
    file.set_len(32 << 20).unwrap();
    // From then on no client gets an acknowledgement.
    for _ in 0..2 {
        let outcome = world.run_with_input(&["--retry-for", "1s", "append", "orders"], b"more");
        assert!([10, 12].contains(&outcome.code), "{}", outcome.stderr);
    }
    let said = std::fs::read_to_string(&log).unwrap();
    assert!(
        said.contains("truncated it from 68165632 to 33554432 bytes"),
        "{said}"
    );
    drop(serve);
    refuse(&world, world.medium().to_str().unwrap(), &[11, 12, 13]);
    // With its length restored the medium is intact, because the lost part was unused.
    file.set_len(64 << 20).unwrap();
    file.sync_all().unwrap();
    let mut begin = [0; 8];
    fs::File::open(world.medium())
        .unwrap()
        .read_exact_at(&mut begin, 0)
        .unwrap();
    assert_eq!(begin, *b"OUTLIVE\x01");
    let _serve = world.serve();
    assert_eq!(world.ok(&["load", "orders"]), b"state");
}

/// A medium whose file was deleted or replaced still accepts writes, but loses them all when the
/// unit ends. The unit detects this even without commits, reports it in status, log and metrics,
/// and acknowledges nothing from then on.
#[test]
fn a_medium_whose_file_is_gone_acknowledges_nothing() {
    for is_replaced in [false, true] {
        let world = World::new();
        let log = world.path("server.log");
        let serve = world.serve_logging(&log);
        world.ok(&["region", "create", "orders", "--size", "4MiB"]);
        world.ok_with_input(&["save", "orders"], b"state");
        if is_replaced {
            fs::write(world.path("other"), b"something else").unwrap();
            fs::rename(world.path("other"), world.medium()).unwrap();
        } else {
            fs::remove_file(world.medium()).unwrap();
        }
        let what = if is_replaced {
            "was replaced"
        } else {
            "was deleted"
        };
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let told = world.run(&["--retry-for", "1s", "status"]);
            let told = told.text() + &told.stderr;
            if told.contains(what) {
                break;
            }
            assert!(Instant::now() < deadline, "nobody noticed: {told}");
        }
        let refused = world.run_with_input(&["--retry-for", "1s", "save", "orders"], b"lost");
        assert!([10, 12].contains(&refused.code), "{refused:?}");
        let said = fs::read_to_string(&log).unwrap();
        assert!(said.contains(what), "{said}");
        // The medium's content can still be copied out.
        let place = said.split(' ').find(|word| word.starts_with("/proc/")).unwrap();
        fs::copy(place, world.path("saved")).unwrap();
        drop(serve);
        fs::rename(world.path("saved"), world.medium()).unwrap();
        let _serve = world.serve();
        assert_eq!(world.ok(&["load", "orders"]), b"state");
    }
}

/// A file system in memory loses its data with the machine's power. So a medium on it is refused
/// until the user accepts that, and is never called persistent.
#[test]
fn a_medium_on_a_file_system_in_memory_promises_no_persistence() {
    let shared = Path::new("/dev/shm");
    let is_in_memory = outlive_media::file_system(shared).is_ok_and(|found| !found.keeps_flushed());
    let Ok(folder) = tempfile::tempdir_in(shared) else {
        return skipped("there is no /dev/shm to write to");
    };
    if !is_in_memory {
        return skipped("/dev/shm does not lie in memory");
    }
    let world = World::new();
    let log = world.path("server.log");
    let media = format!("file:{},size=16MiB", folder.path().join("m").display());
    let trust = world.trust();
    world.fails(&serving(&media), 2, "--volatile-medium");
    let unit = ["unit", "--media", &media, "--trust", trust.to_str().unwrap()];
    world.fails(&unit, 2, "put the medium on a disk");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    let mut serve = world.command(serving(&media));
    serve.args(["--json", "--volatile-medium"]);
    let server = Process::start_logging(serve, &log);
    server.json_line();
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    let asked = world.run_with_input(&["save", "orders", "--level", "persistent"], b"state");
    assert_ne!(asked.code, 0, "{asked:?}");
    assert!(asked.stderr.contains("persistence"), "{asked:?}");
    let receipt = world.run_with_input(&["save", "orders", "--json"], b"state");
    assert!(receipt.text().contains("placed"), "{receipt:?}");
    assert!(fs::read_to_string(&log).unwrap().contains("in memory"));
    let backup = folder.path().join("backup");
    let backing_up = ["backup", "orders", "--to", backup.to_str().unwrap()];
    world.fails(&backing_up, 2, "choose a folder on a disk");
    world.ok(&[&backing_up[..], &["--volatile-medium"]].concat());
    server.kill();
    // It still survives the end of the unit's process.
    let mut serve = world.command(serving(&media));
    serve.env("OUTLIVE_VOLATILE_MEDIUM", "1");
    let server = Process::start_logging(serve, &log);
    server.line();
    assert_eq!(world.ok(&["load", "orders"]), b"state");
}

/// The same with a pair on the medium: its clients get errors instead of waiting, the status shows
/// the reason, and every acknowledged write is there after the unit was restarted.
#[test]
fn a_pair_whose_medium_fails_answers_nothing_until_the_unit_is_restarted() {
    let world = World::new();
    let serve = world.serve();
    let member = Process::start(world.member("16MiB"));
    let address = member.json_line()["address"].as_str().unwrap().to_owned();
    member.await_role("primary");
    let client = redis::Client::open(format!("redis://{address}")).unwrap();
    let connect = || client.get_connection().unwrap();
    let mut connection = connect();
    let increment = redis::cmd("INCR").arg("n").to_owned();
    for expected in 1..=5 {
        assert_eq!(increment.query::<i64>(&mut connection).unwrap(), expected);
    }
    let file = OpenOptions::new().write(true).open(world.medium()).unwrap();
    file.set_len(32 << 20).unwrap();
    for _ in 0..2 {
        let refused = increment.query::<i64>(&mut connection).unwrap_err();
        // A member that is primary no longer closes its clients' connections, as Redis does.
        assert!(
            refused.is_io_error()
                || ["OUTCOMEUNKNOWN", "READONLY"].contains(&refused.code().unwrap_or_default()),
            "{refused}"
        );
        connection = connect();
    }
    let told = world.run(&["--retry-for", "1s", "status"]);
    let is_told = match told.code {
        0 => told.text().contains("FAILED"),
        code => code == 12,
    };
    assert!(is_told, "{told:?}");

    let ready = serve.kill();
    file.set_len(64 << 20).unwrap();
    let _serve = world.serve_again(&ready);
    member.await_role("primary");
    let found: i64 = redis::cmd("GET").arg("n").query(&mut connect()).unwrap();
    // Refused requests may still have been applied, but at most once each.
    assert!((5..=7).contains(&found), "{found}");
}

/// Checks that unit and offline check both refuse the path, each with one line. Returns both lines.
fn refuse(world: &World, path: &str, codes: &[i32]) -> String {
    let media = format!("file:{path}");
    let other = world.path("other.json");
    let arguments = [
        "--context",
        other.to_str().unwrap(),
        "serve",
        "--media",
        &media,
        "--control",
        "127.0.0.1:0",
        "--data",
        "127.0.0.1:0",
    ];
    let served = ends_well(&mut world.command(arguments), codes);
    let checked = ends_well(&mut world.command(["fsck", path]), codes);
    assert!(
        !other.exists(),
        "nothing is made beside a medium that is not this server's"
    );
    served.stderr + &checked.stderr
}
