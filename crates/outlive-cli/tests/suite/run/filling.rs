//! A first start serves while it fills its region.

use std::fs;

use super::{Host, Hosts, IDLES, eventually};

const OPTIONS: [&str; 4] = ["--size", "96MiB", "--suspect-after", "9s"];
const APPENDS: &str = r#"echo $HOST >> log; sync log; echo $(cat log); exec sleep 1000"#;

/// Gives `a` a large directory, and the unit a disk on which that takes a minute.
fn slow_hosts() -> Option<Hosts> {
    let mut hosts = Hosts::new()?;
    hosts
        .world
        .ok(&["region", "create", &hosts.name, "--directory", "--size", "96MiB"]);
    let (address, disk) = (hosts.serve.stop(), hosts.world.path("disk"));
    fs::write(&disk, "rate=1MB/s stores-wait").unwrap();
    hosts.serve = hosts
        .world
        .serve_again_with(&address, &["--rehearse-disk", disk.to_str().unwrap()]);
    fs::create_dir(hosts.world.path("a")).unwrap();
    fs::write(hosts.world.path("a/large"), vec![7; 40 << 20]).unwrap();
    Some(hosts)
}

fn start(hosts: &Hosts, name: &str) -> Host {
    hosts.host_with(name, &OPTIONS, APPENDS)
}

#[test]
fn the_program_runs_while_the_region_is_filled_and_no_other_host_takes_over() {
    let Some(hosts) = slow_hosts() else { return };
    let first = start(&hosts, "a");
    assert_eq!(first.process.line(), "a");
    hosts.await_warning("% of the files so far");
    let second = start(&hosts, "b");
    second.await_words("is still filling the region");

    first.process.kill();
    hosts.await_warning("NO PRIMARY");
    let first = start(&hosts, "a");
    assert_eq!(first.process.line(), "a a");
    assert!(!second.said().contains("running"), "{}", second.said());

    hosts.write("disk", "flush=0ms");
    eventually(|| hosts.status().starts_with("ok"));
    first.process.kill();
    assert_eq!(second.process.line(), "a a b");
    assert!(fs::read(hosts.world.path("b.outlive/large")).unwrap() == vec![7; 40 << 20]);
}

#[test]
fn a_host_with_many_files_has_the_region_before_it_has_looked_at_them_all() {
    let Some(hosts) = Hosts::new() else { return };
    // Only a look at all files finds the one that no region can keep.
    fs::create_dir_all(hosts.world.path("a/below")).unwrap();
    (0..2500).for_each(|number| hosts.write(&format!("a/{number}"), ""));
    let device = hosts.world.path("a/below/null");
    if !super::shell(&format!("mknod {} c 1 3", device.display())) {
        return eprintln!("SKIPPED: it needs the right to create a device node");
    }
    let without_size = || {
        let mut command = hosts.world.command([
            "run",
            "--json",
            "--name",
            &hosts.name,
            "--dir",
            "a",
            "--workdir",
            "a",
        ]);
        command
            .args(["--", "sh", "-c", IDLES])
            .current_dir(hosts.world.path(""));
        Host::of(&hosts.world, "a", command)
    };
    assert_eq!(without_size().process.wait(), 1);
    let mut empty = hosts.host("b", IDLES);
    assert_eq!(empty.process.wait(), 1, "{}", empty.said());
    fs::remove_file(device).unwrap();
    without_size().await_event("running", 1);
}

#[test]
fn a_stop_during_the_fill_returns_the_files() {
    let Some(hosts) = slow_hosts() else { return };
    let mut first = start(&hosts, "a");
    assert_eq!(first.process.line(), "a");
    hosts.await_warning("% of the files so far");
    hosts.world.ok(&["stop", &hosts.name]);
    assert_eq!(first.process.wait(), 0, "{}", first.said());
    assert_eq!(hosts.read("a/log"), "a\n");
}

#[test]
fn a_job_that_finishes_early_leaves_its_result_in_the_region() {
    let Some(hosts) = slow_hosts() else { return };
    let mut first = hosts.host_with("a", &OPTIONS, "echo done > result; echo finished");
    assert_eq!(first.process.line(), "finished");
    hosts.write("disk", "flush=0ms");
    assert_eq!(first.process.wait(), 0, "{}", first.said());
    let second = hosts.host_with("b", &OPTIONS, "cat result");
    assert_eq!(second.process.line(), "done");
}
