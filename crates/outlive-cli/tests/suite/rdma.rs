//! The messages on a host without RDMA adapters. `cargo xtask vm` tests the rest with an adapter.

use crate::support::site::eventually;
use crate::support::{Process, World};
use outlive_fabric::verbs::has_adapter;
use serde_json::json;

#[test]
fn rdma_that_was_asked_for_and_cannot_be_had_is_an_error_that_says_why() {
    if has_adapter() {
        println!("SKIPPED: this host has an RDMA adapter");
        return;
    }
    let world = World::new();
    let trust = world.trust().display().to_string();
    let serve = [
        "serve",
        "--rdma",
        "on",
        "--media",
        "memory:size=16MiB",
        "--trust",
        &trust,
        "--control",
        "127.0.0.1:0",
        "--data",
        "127.0.0.1:0",
    ];
    let said = world.fails(&serve, 1, "this host has no RDMA adapter");
    assert!(said.contains("clients cannot reach the unit by RDMA"), "{said}");
}

#[test]
fn a_mistyped_traffic_class_is_refused() {
    let world = World::new();
    let _serve = world.serve();
    for (class, code) in [("104", 0), ("", 0), ("1O4", 2), ("300", 2)] {
        let mut command = world.command(["region", "ls"]);
        let output = command.env("OUTLIVE_RDMA_TRAFFIC_CLASS", class).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{said}");
        assert_eq!(said.contains("a number from 0 to 255"), code != 0, "{said}");
    }
}

#[test]
fn a_client_that_wants_rdma_from_a_unit_without_is_told() {
    let world = World::new();
    let _serve = world.serve();
    world.json(&["region", "create", "orders", "--size", "1MiB"]);
    let said = world.fails(
        &["--rdma", "on", "--retry-for", "0s", "load", "orders"],
        10,
        "RDMA",
    );
    assert!(said.contains("which was required"), "{said}");
    let status = world.json(&["status"]);
    assert!(status[0]["units"][0]["rdma"]["binding"].is_null());
    assert!(status[0]["units"][0]["rdma"]["reason"].is_string());
}

#[test]
fn without_an_adapter_members_show_tcp_and_the_benchmark_measures_nothing() {
    if has_adapter() {
        println!("SKIPPED: this host has an RDMA adapter");
        return;
    }
    let world = World::with_media("128MiB");
    let _serve = world.serve();
    let member = Process::start(world.member("32MiB"));
    member.await_role("primary");
    let tcp = json!([{"kind": "tcp", "fallback": null, "units": []}]);
    eventually(|| world.json(&["status"])[0]["pairs"][0]["members"][0]["transports"] == tcp);
    let text = world.run(&["status", "cache"]).text();
    assert!(text.contains(" TCP") && !text.contains("RDMA"), "{text}");

    let bench = world.command(["bench", "rdma", "--json"]).output().unwrap();
    let said = String::from_utf8_lossy(&bench.stderr);
    assert!(said.contains("rdma: this host has no RDMA adapter"), "{said}");
    assert_eq!((bench.status.code(), &bench.stdout[..]), (Some(1), &b"[]\n"[..]));
}

#[test]
fn the_doctor_says_what_there_is_and_why_not_more() {
    let world = World::new();
    let found = world.json(&["doctor"]);
    let media = found[0]["media"].as_array().expect("a list");
    let file = media
        .iter()
        .find(|medium| medium["medium"] == "file:PATH")
        .expect("files");
    assert!(file["level"].as_str().expect("a level").starts_with("persistent"));
    assert_eq!(found[0]["no_adapters"].is_null(), has_adapter());
}
