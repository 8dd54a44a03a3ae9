//! The region grows with the directory.

use std::fs;

use serde_json::json;

use super::{Hosts, IDLES, can_run_programs, eventually};
use crate::support::{World, noise};

#[test]
fn contents_and_names_outgrow_the_first_region_under_a_standby() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&["--size", "8MiB"], IDLES);
    let name = |number: u32| format!("{number:0200}");
    (0..3000).for_each(|number| fs::write(first.dir.join(name(number)), number.to_string()).unwrap());
    let large = noise(1, 30 << 20);
    fs::write(first.dir.join("large"), &large).unwrap();
    fs::File::open(&first.dir).unwrap().sync_all().unwrap();
    let third = hosts.host_with("c", &["--size", "8MiB"], IDLES);
    third.await_event("standing_by", 1);
    third.end();
    first.process.kill();
    second.await_event("running", 1);
    for dir in ["b", "c.outlive"].map(|host| hosts.world.path(host)) {
        assert!(fs::read(dir.join("large")).unwrap() == large);
        assert!(
            (0..3000).all(|number| fs::read_to_string(dir.join(name(number))).unwrap() == number.to_string())
        );
    }
    hosts.world.ok(&["scrub"]);
}

#[test]
fn status_and_log_warn_before_the_room_ends_and_their_remedy_works() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host_with("a", &["--size", "16MiB", "--max-size", "32MiB"], IDLES);
    first.await_event("running", 1);
    let room = rustix::fs::statvfs(&first.dir).unwrap();
    assert!(room.f_bavail > 0);
    let write =
        |dir: &std::path::Path, number: u64| fs::write(dir.join(number.to_string()), noise(number, 1 << 20));
    let full = (0..32)
        .find(|number| write(&first.dir, *number).is_err())
        .unwrap();
    assert!(full > 16, "it has grown: {full}");
    (full - 1..=full).for_each(|number| fs::remove_file(first.dir.join(number.to_string())).unwrap());
    first.await_words("a larger --max-size");
    eventually(|| hosts.status().contains("nearly full"));
    let second = hosts.host_with("b", &["--size", "16MiB"], IDLES);
    second.await_event("standing_by", 1);
    first.end();
    second.await_event("running", 1);
    (full..full + 10).for_each(|number| write(&second.dir, number).unwrap());
    eventually(|| !hosts.status().contains("nearly full"));
}

#[test]
fn the_directory_promises_only_its_share_of_a_disk_on_which_its_medium_grows() {
    if !can_run_programs() {
        return;
    }
    let world = World::with_media("160MiB");
    let any = json!({"control": "127.0.0.1:0", "data": "127.0.0.1:0"});
    let (serve, name) = (world.serve_again_with(&any, &["--grow"]), "shares".to_owned());
    let hosts = Hosts { world, serve, name };
    let host = hosts.host("a", IDLES);
    host.await_event("running", 1);
    let room = |path: &std::path::Path| {
        let disk = rustix::fs::statvfs(path).unwrap();
        disk.f_bavail * disk.f_frsize
    };
    eventually(|| room(&host.dir) > room(&host.files()) / 3);
    assert!(room(&host.dir) < room(&host.files()) / 2);
}

#[test]
fn a_full_unit_is_announced_before_any_refusal_and_its_remedy_works() {
    let Some(hosts) = Hosts::new() else { return };
    hosts.world.ok(&["region", "create", "other", "--size", "110MiB"]);
    let host = hosts.host_with("a", &["--size", "16MiB"], IDLES);
    host.await_event("running", 1);
    let write = |number: u64| fs::write(host.dir.join(number.to_string()), noise(number, 256 << 10)).unwrap();
    let is_nearly_full = || {
        let room = rustix::fs::statvfs(&host.dir).unwrap();
        room.f_bavail < room.f_blocks / 16
    };
    let written = (0..).take_while(|_| !is_nearly_full()).map(write).count() as u64;
    host.await_words("delete other regions");
    eventually(|| hosts.status().contains("delete other regions"));
    hosts.world.ok(&["region", "delete", "other", "--yes"]);
    (written..2 * written).for_each(write);
    eventually(|| !hosts.status().contains("nearly full"));
}

#[test]
fn cached_changes_that_find_no_room_are_reported() {
    let Some(hosts) = Hosts::new() else { return };
    let host = hosts.host_with("a", &super::SMALL_AND_CACHED, IDLES);
    host.await_event("running", 1);
    let path = host.dir.join("large");
    // The close writes the pages back, and nobody sees its error.
    drop(fs::write(&path, noise(1, 20 << 20)));
    let lost = "could not be stored";
    host.await_words(lost);
    fs::remove_file(path).unwrap();
    eventually(|| !hosts.status().contains("nearly full") && hosts.status().contains(lost));
}

#[test]
fn a_job_whose_mapped_pages_find_no_room_neither_goes_on_nor_counts_as_finished() {
    let Some(hosts) = Hosts::new() else { return };
    hosts.compile("fills", include_str!("fills.c"));
    let script = r#"[ -e large ] && rm large && echo again && exit; "$OUT/fills" large; echo went on"#;
    let mut host = hosts.host_with("a", &["--size", "16MiB", "--max-size", "16MiB"], script);
    assert_eq!(host.process.line(), "again");
    assert_eq!(host.process.wait(), 0);
    assert!(host.said().contains("could not be stored"), "{}", host.said());
}

#[test]
fn changes_that_are_lost_while_the_program_ends_are_reported_by_the_next_host() {
    let Some(hosts) = Hosts::new() else { return };
    let script = r#"trap '[ $HOST = a ] && head -c 20M /dev/urandom > large; exit' TERM
        rm -f large; echo trapped; while sleep 0.01; do :; done"#;
    let options = super::SMALL_AND_CACHED;
    let (first, second) = hosts.pair(&options, script);
    first.process.line();
    let lost = "could not be stored";
    first.end();
    second.await_words(lost);
    eventually(|| hosts.status().contains(lost));
    second.end();
    let again = hosts.host_with("b", &options, IDLES);
    again.await_event("running", 1);
    eventually(|| hosts.status().starts_with("NO BACKUP") && !hosts.status().contains(lost));
    assert!(!again.said().contains(lost));
}

#[test]
fn a_standby_joins_at_the_first_attempt_while_snapshots_overtake_it() {
    let Some(hosts) = Hosts::new() else { return };
    let script = r#"head -c 20M /dev/urandom > large; echo filled; i=0
        while [ ! -f "$OUT/rest" ]; do i=$((i+1)); dd if=/dev/urandom of=large bs=1M count=1 seek=$((i*7%20)) conv=notrunc,fsync status=none; done
        cksum < large; exec sleep 1000"#;
    let first = hosts.host_with("a", &["--size", "8MiB"], script);
    first.process.line();
    let second = hosts.host_with("b", &["--size", "8MiB"], &format!("cksum < large; {IDLES}"));
    second.await_event("standing_by", 1);
    hosts.write("rest", "");
    let sum = first.process.line();
    first.process.kill();
    assert_eq!(second.process.line(), sum);
    assert_eq!(second.said().matches("comparing").count(), 1, "{}", second.said());
}

#[test]
fn a_unit_without_room_for_the_usual_region_gets_a_small_one() {
    let Some(hosts) = Hosts::new() else { return };
    let dir = hosts.world.path("a");
    hosts.world.ok(&[
        "run",
        "--name",
        &hosts.name,
        "--dir",
        dir.to_str().unwrap(),
        "--",
        "true",
    ]);
}

#[test]
fn a_directory_that_no_growth_can_hold_takes_no_room() {
    let Some(hosts) = Hosts::new() else { return };
    fs::create_dir(hosts.world.path("a")).unwrap();
    fs::write(hosts.world.path("a/large"), noise(1, 20 << 20)).unwrap();
    let mut host = hosts.host_with("a", &["--size", "8MiB", "--max-size", "16MiB"], IDLES);
    assert_eq!(host.process.wait(), 1);
    assert_eq!(
        hosts.world.json(&["region", "show", &hosts.name])[0]["size"],
        8 << 20
    );
}

#[test]
fn df_and_status_know_that_names_can_use_up_the_room_for_contents() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, _second) = hosts.pair(&["--size", "16MiB", "--max-size", "16MiB"], IDLES);
    fs::write(first.dir.join("large"), noise(1, 4 << 20)).unwrap();
    (0..).find(|number| fs::File::create(first.dir.join(format!("{number:0200}"))).is_err());
    let room = rustix::fs::statvfs(&first.dir).unwrap();
    assert!(room.f_bavail * room.f_frsize < 64 << 10);
    eventually(|| hosts.status().starts_with("FULL"));
}

#[test]
fn a_full_directory_is_critical_until_files_are_deleted() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, _second) = hosts.pair(&["--size", "16MiB", "--max-size", "16MiB"], IDLES);
    let path = first.dir.join("large");
    let mut large = fs::File::create(&path).unwrap();
    while std::io::Write::write_all(&mut large, &[1; 16 << 10]).is_ok() {}
    drop(large);
    let full = crate::health::await_problem(&hosts.world, outlive_server::health::Kind::DirectoryFull);
    assert_eq!([&full["label"], &full["severity"]], ["FULL", "critical"]);
    assert_eq!(
        hosts.world.json(&["status"])[0]["pairs"][0]["members"][0]["kind"],
        "program"
    );
    fs::remove_file(path).unwrap();
    crate::health::await_ok(&hosts.world);
}

#[test]
fn both_hosts_of_a_stopped_program_start_as_usual_in_a_smaller_region() {
    let Some(hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&["--size", "8MiB"], IDLES);
    fs::write(first.dir.join("backlog"), noise(1, 12 << 20)).unwrap();
    fs::write(first.dir.join("kept"), "kept").unwrap();
    fs::File::open(first.dir.join("backlog"))
        .unwrap()
        .sync_all()
        .unwrap();
    fs::remove_file(first.dir.join("backlog")).unwrap();
    second.end();
    first.end();
    let region = &hosts.world.json(&["region", "ls"])[0][0];
    assert!(region["size"].as_u64().unwrap() > 12 << 20);
    hosts.world.ok(&[
        "region",
        "resize",
        region["name"].as_str().unwrap(),
        "--size",
        "8MiB",
    ]);
    let (first, second) = hosts.pair(&["--size", "8MiB"], IDLES);
    first.process.kill();
    second.await_event("running", 1);
    assert_eq!(fs::read(second.dir.join("kept")).unwrap(), b"kept");
    assert_eq!(hosts.world.json(&["region", "ls"])[0][0]["size"], 8 << 20);
    hosts.world.ok(&["scrub"]);
}
