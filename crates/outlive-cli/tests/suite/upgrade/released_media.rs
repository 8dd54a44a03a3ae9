//! What release 0.1.0 (commit 0b392c33) stored. Its servers were killed in use. The archives hold
//! no keys.
//!
//! - `0b392c33-layers.tar.xz` has one medium with a heap, a training run, a pair and a program's
//!   directory, and three backups. `python/tests/test_released.py` reads the heap and the run.
//!   The other archives `RELEASE-layers.tar.xz` have the same of the later releases.
//! - `0b392c33-site.tar.xz` has the media and the `site.json` of three joined hosts.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use outlive_identity::Folder;
use outlive_proto::formats::OLDEST;
use redis::cmd;

use super::*;

pub(super) fn unpacked(archive: &str) -> World {
    let world = World::existing();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/released")
        .join(archive);
    let mut tar = Command::new("tar");
    tar.arg("-xf").arg(archive).current_dir(world.path(""));
    assert!(tar.status().unwrap().success(), "it takes `tar` and `xz`");
    world
}

/// SHA-256 in hexadecimal.
pub(super) fn digest(bytes: &[u8]) -> String {
    let mut sum = Command::new("sha256sum");
    let mut sum = sum.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    sum.stdin.take().unwrap().write_all(bytes).unwrap();
    String::from_utf8_lossy(&sum.wait_with_output().unwrap().stdout[..64]).into_owned()
}

#[test]
fn a_pair_a_directory_and_their_backups_open_whole() {
    assert_layers("0b392c33", "40f3afeb8fc85636", "0.44852520573686705\n");
    assert_layers("131cdd08", "c0884e036dfa6e99", "0.7598481418510179\n");
    assert_layers("c3a05017", "ec5a7a821d90d676", "0.12820421863387943\n");
    assert_layers("8794acb7", "fd7d993af5d57cd7", "0.8508372664392201\n");
}

fn assert_layers(release: &str, digest_of_value: &str, ordered: &str) {
    let world = unpacked(&format!("{release}-layers.tar.xz"));
    let _server = world.serve();
    let path = |name| world.path(name).display().to_string();

    let restored = world.run(&["restore", &path("backups/shelf"), "--as", "restored"]);
    // Release 0.3.0 began to record that.
    let lacks_copies = restored.stderr.contains("does not say how many copies");
    assert!(
        restored.code == 0 && lacks_copies == matches!(release, "0b392c33" | "131cdd08"),
        "{}",
        restored.stderr
    );
    for pair in ["shelf", "restored"] {
        let member =
            Process::start(world.command(["kv", "--json", "--pair", pair, "--listen", "127.0.0.1:0"]));
        let mut client = redis::Client::open(format!("redis://{}", member.member_address())).unwrap();
        member.await_role("primary");
        assert_eq!(cmd("DBSIZE").query(&mut client), Ok(300));
        let value: Vec<u8> = cmd("GET").arg("k17").query(&mut client).unwrap();
        assert_eq!(&digest(&value)[..16], digest_of_value);
    }

    // A new backup reads the directory from the medium, and needs no mount.
    world.ok(&["backup", "files", "--to", &path("backups/today")]);
    for (backup, folder) in [("backups/files", "then"), ("backups/today", "now")] {
        world.ok(&["restore", &path(backup), "--into", &path(folder)]);
        let order = fs::read_to_string(world.path(folder).join("order")).unwrap();
        assert_eq!(order, ordered);
    }
}

/// Gives the hosts of an archive a new authority. The result starts one, with its context file.
pub(super) fn joined_hosts(world: &World) -> impl Fn((u8, &str)) -> Process + Copy {
    let authority = Folder::prepare(&world.path("authority"), &[], &[]).unwrap();
    for host in 1..=3 {
        for file in ["authority.pem", "authority.key.pem"] {
            let trust = world.path(&format!("{host}.media.trust"));
            fs::copy(authority.path().join(file), trust.join(file)).unwrap();
        }
    }
    move |(host, context)| {
        let mut command = world.command(["serve", "--json", "--context", context, "--media"]);
        command
            .arg(format!("file:{host}.media"))
            .current_dir(world.path(""));
        let process = Process::start(command);
        assert_eq!(process.json_line()["event"], "ready");
        process
    }
}

#[test]
fn a_joined_site_keeps_its_formats_until_an_administrator_finishes_the_upgrade() {
    let world = unpacked("0b392c33-site.tar.xz");
    let start = joined_hosts(&world);
    let _two = [(1, "context.json"), (2, "2.json")].map(start);
    world.fails(
        &FINISH,
        FOUND,
        "the build of manager 127.255.67.3:9780 is not known",
    );
    let _third = start((3, "3.json"));
    let assert_whole = |level| {
        let status = await_ok(&world);
        assert_eq!(status["format_level"], level);
        assert_eq!(has_notice(&status), level < NEWEST, "{status}");
        for copies in [2, 3] {
            let name = format!("copies{copies}");
            assert_eq!(world.json(&["region", "show", &name])[0]["copies"], copies);
            assert_eq!(world.run(&["load", &name]).text(), format!("state {copies}"));
            assert_eq!(
                world.run(&["load", &name, "--updates"]).text(),
                format!("update {copies}")
            );
        }
    };
    await_ok(&world);
    world.fails(&["upgrade", "finish"], NOT_CONFIRMED, "--yes");
    let alice = world.path("alice.json").display().to_string();
    world.ok(&["access", "issue", "alice", "--output", &alice]);
    world.fails(
        &["upgrade", "finish", "--yes", "--context", &alice],
        NO_ACCESS,
        "administrator",
    );
    assert_whole(OLDEST);
    world.ok(&FINISH);
    assert_whole(NEWEST);
}

#[test]
fn released_layers_are_recognised_until_they_declare_themselves() {
    use outlive::layers::{Content, Declaration};
    use outlive::{Context, Error, OpenOptions, Session};
    let world = unpacked("0b392c33-layers.tar.xz");
    let _server = world.serve();
    let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
    // As in C and Python. A Rust program that declares nothing may open an undeclared directory.
    let session = session.declaring(Declaration::of(Content::Checkpoints));
    let options = OpenOptions {
        take_over: true,
        ..OpenOptions::default()
    };
    for has_declared in [false, true] {
        let mut found = Vec::new();
        for region in session.regions().unwrap() {
            let name = region.name.as_str();
            let opened = session.primary(name, &options);
            let has_opened = opened.is_ok();
            let Err(Error::OtherContent { holds, .. }) = opened.and_then(|plain| plain.save("x")) else {
                panic!("{name} was not refused");
            };
            assert_eq!(region.purpose.content, has_declared.then_some(holds));
            assert_eq!(has_opened, holds == Content::TrainingRun);
            world.fails_with_input(
                &["save", name, "--take-over"],
                b"x",
                NOT_CONFIRMED,
                &holds.to_string(),
            );
            session
                .declaring(Declaration::of(holds))
                .primary(name, &options)
                .unwrap()
                .close()
                .unwrap();
            found.push(holds);
        }
        found.sort();
        found.dedup();
        assert_eq!(
            found,
            [
                Content::Pair,
                Content::Directory,
                Content::Heap,
                Content::TrainingRun
            ]
        );
    }
}
