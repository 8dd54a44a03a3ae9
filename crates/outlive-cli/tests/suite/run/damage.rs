//! The region's only medium is damaged, and the hosts still have good copies.

use std::fs;

use super::{Host, Hosts, IDLES, eventually};
use crate::support::{find, flip};

const ORDERS: &str = "the orders of this morning";

/// Flips a byte where the medium has the orders.
fn damage(hosts: &Hosts) {
    let medium = hosts.world.medium();
    flip(&medium, find(&medium, ORDERS.as_bytes()));
}

/// Starts a host whose first snapshot has the orders.
fn import(hosts: &Hosts) -> Host {
    fs::create_dir(hosts.world.path("a")).unwrap();
    hosts.write("a/orders", ORDERS);
    let host = hosts.host("a", IDLES);
    host.await_event("running", 1);
    host
}

#[test]
fn the_owner_repairs_a_file_for_a_host_that_joins() {
    let Some(hosts) = Hosts::new() else { return };
    let _first = import(&hosts);
    damage(&hosts);
    let second = hosts.host("b", IDLES);
    second.await_event("standing_by", 1);
    assert_eq!(hosts.read("b.outlive/orders"), ORDERS);
}

#[test]
fn the_owner_repairs_a_file_that_the_scrub_finds_damaged() {
    let Some(mut hosts) = Hosts::new() else { return };
    import(&hosts).end();
    let address = hosts.serve.stop();
    hosts.serve = hosts.world.serve_again_with(&address, &["--scrub-every", "1s"]);
    let host = hosts.host("a", IDLES);
    host.await_event("running", 1);
    damage(&hosts);
    eventually(|| hosts.world.run(&["scrub"]).code == 0);
}

#[test]
fn a_corrupt_journal_is_replaced_by_an_adopted_directory_and_by_nothing_else() {
    let Some(mut hosts) = Hosts::new() else { return };
    let script = format!("echo {ORDERS} > orders; sync; touch later; sync; echo synced; {IDLES}");
    let first = hosts.host("a", &script);
    assert_eq!(first.process.line(), "synced");
    first.end();
    let (medium, address) = (hosts.world.medium(), hosts.serve.stop());
    flip(&medium, find(&medium, ORDERS.as_bytes()));
    hosts.serve = hosts.world.serve_again(&address);
    // An adoption that fails leaves no region that a host would serve from.
    for (host, options, advice) in [
        ("a", &[][..], "--adopt"),
        ("empty", &["--adopt"], "no files to adopt"),
        ("new", &[], "--adopt"),
    ] {
        let mut refused = hosts.host_with(host, options, IDLES);
        assert_ne!(refused.process.wait(), 0);
        assert!(refused.said().contains(advice), "{}", refused.said());
    }
    let adopted = hosts.host_with("a", &["--adopt"], IDLES);
    adopted.await_event("running", 1);
    hosts.host("b", IDLES).await_event("standing_by", 1);
    assert_eq!(hosts.read("b.outlive/orders").trim_end(), ORDERS);
}
