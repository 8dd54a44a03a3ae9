//! Hosts that come up at new addresses, with their data.

use std::fs;
use std::time::Duration;

use outlive::connecting::SessionOptions;
use outlive::{Context, Session};
use serde_json::Value;

use crate::joined_hosts::{ask, await_safe, names, site, store};
use crate::recovered_sites::copy;
use crate::support::host::Host;
use crate::support::site::eventually;
use crate::support::{Process, World};

const USAGE: i32 = 2;

/// Leaves a host's record as releases wrote it that knew hosts only by address.
fn forget_ids(host: &Host) {
    let path = host.world.trust().join("site.json");
    let mut record: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    record.as_object_mut().unwrap().remove("id");
    for host in record["hosts"].as_array_mut().unwrap() {
        host.as_object_mut()
            .unwrap()
            .retain(|key, _| key == "unit" || key == "manager");
    }
    fs::write(path, record.to_string()).unwrap();
}

#[test]
fn all_hosts_move_and_a_running_client_follows() {
    let (hosts, places) = ([1, 2, 3].map(Host::new), [4, 5, 6].map(Host::new));
    let (running, client) = (site(&hosts), World::new());
    store(&hosts[0].world);
    client.ok(&[
        "login",
        &ask(&hosts[0].world, &["access", "invite", "alice", "--administrator"]),
    ]);
    let context = Context::load(&client.path("context.json")).unwrap();
    let retry_for = Duration::from_secs(50);
    let session = Session::connect_with(&context, SessionOptions { retry_for }).unwrap();
    await_safe(&hosts[0].world);
    running.into_iter().for_each(Process::kill);
    hosts.iter().for_each(forget_ids);

    // All name the same peer, which starts last.
    let running = [0, 1, 2].map(|at| {
        hosts[at]
            .start(&["--site", &places[at].name, "--peer", &places[2].name])
            .0
    });
    assert_eq!(ask(&hosts[0].world, &["load", "orders"]), "paid");
    await_safe(&hosts[0].world);
    ask(&client, &["login", "--at", &places[1].name]);
    assert!(places.iter().all(|place| names(&client, place)) && !names(&client, &hosts[0]));
    session.describe("orders").unwrap();

    running.into_iter().for_each(Process::kill);
    let _two = [0, 1].map(|at| hosts[at].start(&[]));
    assert_eq!(ask(&hosts[1].world, &["load", "orders"]), "paid");
}

#[test]
fn one_host_moves_without_a_peer_and_a_copy_of_it_is_refused() {
    let (hosts, place) = ([1, 2, 3].map(Host::new), Host::new(4));
    let ([first, _second, third], [a, _, c]) = (site(&hosts), &hosts);
    store(&a.world);
    await_safe(&a.world);
    third.kill();
    copy(&[c.world.medium(), c.world.trust()], &place.world);
    let _moved = place.start(&["--site", &place.name]);
    eventually(|| ask(&a.world, &["unit", "ls"]).contains(&place.ip()));

    // The machine that it was copied from learns of the move, and then finds its twin.
    for _ in 0..2 {
        let twin = c.world.run(&c.line(&[]));
        assert!(
            twin.code == USAGE && twin.stderr.contains("a copy of this host"),
            "{twin:?}"
        );
    }
    await_safe(&a.world);
    first.kill();
    assert_eq!(ask(&place.world, &["load", "orders"]), "paid");

    fs::remove_file(a.world.medium()).unwrap();
    a.world.fails(
        &a.line(&["--site", &c.name, "--new-medium"]),
        USAGE,
        "both are new",
    );
}

#[test]
fn hosts_swap_addresses_and_serve_before_the_last_is_back() {
    let hosts = [1, 2, 3].map(Host::new);
    let ([_first, second, third], [a, b, c]) = (site(&hosts), &hosts);
    store(&a.world);
    await_safe(&a.world);
    [second, third].into_iter().for_each(Process::kill);
    let _second = b.start(&["--site", &c.name]);
    a.world
        .ok_with_input(&["--retry-for", "50s", "save", "orders"], b"sent");
    let _third = c.start(&["--site", &b.name]);
    await_safe(&a.world);
    assert_eq!(ask(&c.world, &["load", "orders"]), "sent");
}

#[test]
fn a_peer_begins_no_site_and_a_context_follows_no_stranger() {
    let [a, b] = [1, 2].map(Host::new);
    b.world.fails(
        &b.line(&["--site", &b.name, "--peer", &a.name]),
        USAGE,
        "needs --join",
    );
    let _sites = [&a, &b].map(|host| host.start(&["--site", &host.name]));
    assert_ne!(a.world.run(&["login", "--at", &b.name]).code, 0);
    assert!(names(&a.world, &a) && !names(&a.world, &b));
}
