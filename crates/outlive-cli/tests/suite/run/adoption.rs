//! Where a directory and its region disagree, nothing is served until a person has chosen one.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use rustix::process::Signal;

use super::data::aside;
use super::{COUNTS, Hosts, IDLES, await_more, eventually};

#[test]
fn changes_of_a_stopped_directory_are_refused_until_one_side_is_chosen() {
    let Some(hosts) = Hosts::new() else { return };
    let script = format!("[ -f orders ] || echo first > orders; cat orders; {IDLES}");
    let starts_with = |host: &str, options: &[&str], orders: &str| {
        let host = hosts.host_with(host, options, &script);
        assert_eq!(host.process.line(), orders, "{}", host.said());
        host.end();
    };
    starts_with("a", &[], "first");
    starts_with("b", &[], "first");
    for (choice, orders) in [("--replace", "first"), ("--adopt", "restored")] {
        hosts.write("a/orders", "restored\n");
        let mut refused = hosts.host("a", &script);
        assert_eq!(refused.process.wait(), 1);
        assert!(
            refused.said().contains("a/orders") && refused.said().contains(choice),
            "{}",
            refused.said()
        );
        assert_eq!(hosts.read("a/orders"), "restored\n");
        starts_with("a", &[choice], orders);
        starts_with("b", &[], orders);
    }
    assert_eq!(
        [aside(&hosts, "a"), aside(&hosts, "b")],
        ["restored\n", "first\n"]
    );
}

#[test]
fn a_folder_that_was_closed_while_the_program_was_stopped_is_not_opened_again() {
    let Some(hosts) = Hosts::new() else { return };
    let script = format!("mkdir -p -m 755 keys; stat -c %a keys; {IDLES}");
    let starts_with = |options: &[&str], mode: &str| {
        let host = hosts.host_with("a", options, &script);
        assert_eq!(host.process.line(), mode, "{}", host.said());
        host.end();
    };
    starts_with(&[], "755");
    for (choice, mode) in [("--replace", "755"), ("--adopt", "700")] {
        fs::set_permissions(hosts.world.path("a/keys"), PermissionsExt::from_mode(0o700)).unwrap();
        let mut refused = hosts.host("a", &script);
        assert_eq!(refused.process.wait(), 1);
        assert!(refused.said().contains("keys, for one"), "{}", refused.said());
        starts_with(&[choice], mode);
    }
}

#[test]
fn no_host_falls_back_to_an_older_medium() {
    let Some(mut hosts) = Hosts::new() else { return };
    let (first, second) = hosts.pair(&[], COUNTS);
    let older = hosts.world.path("older");
    hosts.serve.process.stop();
    fs::copy(hosts.world.medium(), &older).unwrap();
    hosts.serve.process.signal(Signal::CONT);
    await_more(|| hosts.acknowledged(), hosts.acknowledged() + 20);
    hosts.switch_over();
    first.await_event("standing_by", 1);
    first.end();
    second.end();
    let (newest, address) = (hosts.acknowledged(), hosts.serve.kill());
    fs::rename(older, hosts.world.medium()).unwrap();
    hosts.serve = hosts.world.serve_again(&address);
    for host in ["a", "b"] {
        let mut refused = hosts.host(host, COUNTS);
        assert_eq!(refused.process.wait(), 1);
        assert!(
            refused.said().contains("the region does not have any more"),
            "{}",
            refused.said()
        );
    }
    let mut new = hosts.host("c", COUNTS);
    assert_eq!(new.process.wait(), 1, "{}", new.said());
    let adopted = hosts.host_with("b", &["--adopt"], &format!("cat n; {IDLES}"));
    adopted.await_event("running", 1);
    assert!(adopted.process.line().parse::<u64>().unwrap() >= newest);
}

#[test]
fn an_owner_holds_other_hosts_back_from_a_medium_of_an_earlier_generation() {
    let Some(mut hosts) = Hosts::new() else { return };
    let (first, mut second) = hosts.pair(&[], COUNTS);
    hosts.serve.process.stop();
    let older = fs::read(hosts.world.medium()).unwrap();
    hosts.serve.process.signal(Signal::CONT);
    first.end();
    second.await_event("running", 1);
    await_more(|| hosts.acknowledged(), hosts.acknowledged() + 20);
    let address = hosts.serve.kill();
    fs::write(hosts.world.medium(), older).unwrap();
    hosts.serve = hosts.world.serve_again(&address);
    assert_eq!(second.process.wait(), 1);
    assert!(second.said().contains("--adopt"), "{}", second.said());
    let mut new = hosts.host("c", COUNTS);
    assert_eq!(new.process.wait(), 1, "{}", new.said());
}

#[test]
fn a_stale_standby_does_not_serve_from_an_older_medium() {
    let Some(mut hosts) = Hosts::new() else { return };
    let script = format!("cat orders; {IDLES}");
    let (mut first, second) = hosts.pair(&[], &script);
    second.process.stop();
    let older = hosts.world.path("older");
    hosts.serve.process.stop();
    fs::copy(hosts.world.medium(), &older).unwrap();
    hosts.serve.process.signal(Signal::CONT);
    hosts.write("a/orders", "paid\n");
    fs::File::open(&first.dir).unwrap().sync_all().unwrap();
    let address = hosts.serve.kill();
    fs::rename(older, hosts.world.medium()).unwrap();
    hosts.serve = hosts.world.serve_again(&address);
    assert_eq!(first.process.wait(), 1);
    second.process.signal(Signal::CONT);
    eventually(|| hosts.status().contains("ran the program last with --adopt"));
    let mut third = hosts.host("c", &script);
    assert_eq!(third.process.wait(), 1, "{}", third.said());
    assert!(!second.said().contains("running"), "{}", second.said());
    let adopted = hosts.host_with("a", &["--adopt"], &script);
    assert_eq!(adopted.process.line(), "paid");
    adopted.end();
    assert_eq!(second.process.line(), "paid");
}

#[test]
fn nothing_is_adopted_while_another_host_runs_the_program() {
    let Some(hosts) = Hosts::new() else { return };
    let first = hosts.host("a", IDLES);
    first.await_event("running", 1);
    fs::create_dir(hosts.world.path("b")).unwrap();
    hosts.write("b/orders", "mine");
    let mut second = hosts.host_with("b", &["--adopt"], IDLES);
    assert_eq!(second.process.wait(), 1);
    assert!(second.said().contains("outlive stop"), "{}", second.said());
    assert_eq!(hosts.read("b/orders"), "mine");
}

#[test]
fn a_forgotten_adopt_does_not_roll_the_region_back() {
    let Some(hosts) = Hosts::new() else { return };
    let script = format!("printf $HOST >> orders; sync; cat orders; echo; {IDLES}");
    let serves = |host: &str, options: &[&str], orders: &str| {
        let host = hosts.host_with(host, options, &script);
        assert_eq!(host.process.line(), orders, "{}", host.said());
        host.end();
    };
    let is_refused = |host: &str| {
        let mut refused = hosts.host_with(host, &["--adopt"], &script);
        refused.await_words("would roll the region back");
        assert_eq!(refused.process.wait(), 1);
    };
    serves("a", &[], "a");
    serves("a", &["--adopt"], "aa");
    serves("b", &[], "aab");
    is_refused("a");
    serves("b", &[], "aabb");
    fs::remove_file(hosts.world.path("a/.outlive-run")).unwrap();
    serves("a", &["--adopt"], "aaa");
    is_refused("b");
}

#[test]
fn a_forgotten_adopt_does_not_overwrite_a_restored_region() {
    let Some(hosts) = Hosts::new() else { return };
    let (world, name) = (&hosts.world, hosts.name.as_str());
    let ends_with = |code, host, option, script| {
        let mut host = hosts.host_with(host, &[option, "--size", "16MiB"], script);
        assert_eq!(host.process.wait(), code, "{}", host.said());
        host.said()
    };
    let place = &world.path("backup").display().to_string();
    ends_with(0, "a", "--adopt", "echo good > orders");
    world.ok(&["backup", name, "--to", place]);
    ends_with(0, "a", "--adopt", "echo bad > orders");
    world.ok(&["region", "rename", name, "bad"]);
    world.ok(&["restore", place]);
    let said = ends_with(1, "a", "--adopt", "true");
    assert!(
        said.contains("newer than the backup") && !said.contains("--replace"),
        "{said}"
    );
    ends_with(0, "a", "--replace", "grep good orders");

    // A new region that another host has filled is no restored one.
    world.ok(&["region", "rename", name, "lost"]);
    ends_with(0, "b", "--replace", "echo lagging > orders");
    ends_with(0, "a", "--adopt", "grep good orders");
}
