//! `outlive host drain` on a site of three hosts, with a pair on the first two.

use crate::joined_hosts::{await_safe, site};
use crate::support::host::Host;
use crate::support::site::eventually;
use crate::support::{Process, World};

const USAGE: i32 = 2;
const NO_ACCESS: i32 = 9;
const NOT_OK: i32 = 13;

fn member(host: &Host, role: &str, more: &[&str]) -> (Process, String) {
    let listen = format!("{}:0", host.ip());
    let mut command = host
        .world
        .command(["--json", "--retry-for", "50s", "kv", "--pair", "orders"]);
    command
        .args(["--size", "8MiB", "--suspect-after", "5s", "--listen", &listen])
        .args(more);
    let process = Process::start(command);
    let address = process.member_address();
    process.await_role(role);
    (process, address)
}

fn client(address: &str) -> redis::Client {
    redis::Client::open(format!("redis://{address}")).unwrap()
}

#[test]
fn a_host_is_cleared_although_it_is_preferred_and_the_next_one_must_wait() {
    let hosts = [1, 2, 3].map(Host::new);
    let ([first, _second, _third], world) = (site(&hosts), &hosts[2].world);
    let (one, two) = (hosts[0].ip(), hosts[1].ip());
    let (_stays, address) = member(&hosts[1], "primary", &[]);
    redis::cmd("SET")
        .arg(&["order", "paid"])
        .exec(&mut client(&address))
        .unwrap();
    await_safe_but_for_a_backup(world);
    world.fails(
        &["host", "drain", &two, "--wait", "0"],
        NOT_OK,
        "has no backup on another host",
    );

    // It claims the pair a few seconds after this command has begun.
    let (preferred, _) = member(&hosts[0], "backup", &["--prefer"]);
    let shown = world.json(&["host", "drain", &one]).remove(0);
    assert_eq!(shown["ok"], true);
    assert_eq!(
        shown["moved"],
        serde_json::json!([{"pair": "orders", "new_primary": address}])
    );
    await_safe(world);

    world.ok(&["pause", "orders"]);
    world.fails(&["host", "drain", &two], NOT_OK, "is paused");
    world.ok(&["resume", "orders"]);

    first.kill();
    preferred.kill();
    redis::cmd("APPEND")
        .arg(&["order", ", sent"])
        .exec(&mut client(&address))
        .unwrap();
    let order: String = redis::cmd("GET")
        .arg("order")
        .query(&mut client(&address))
        .unwrap();
    assert_eq!(order, "paid, sent");
    eventually(|| world.run(&["status"]).text().contains("away"));
    let third = hosts[2].ip();
    let refused = world.run(&["--retry-for", "50s", "host", "drain", &third, "--wait", "1s"]);
    assert!(
        refused.code == NOT_OK && refused.text().contains(&one),
        "{refused:?}"
    );
}

fn await_safe_but_for_a_backup(world: &World) {
    eventually(|| {
        let status = world.json(&["--retry-for", "50s", "status"]).remove(0);
        status["problems"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| &it["kind"])
            .eq(["no_backup"].iter())
    });
}

#[test]
fn a_single_server_an_unknown_host_and_an_ordinary_identity_are_refused() {
    let world = World::new();
    let _serve = world.serve();
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    for name in ["127.0.0.1", &machine] {
        world.fails(&["host", "drain", name], NOT_OK, "no other host has a manager");
    }
    world.fails(&["host", "drain", "127.0.0.9"], USAGE, "knows no host");
    let context = world.path("ordinary.json");
    let context = context.to_str().unwrap();
    world.ok(&["access", "issue", "ordinary", "--output", context]);
    world.fails(
        &["host", "drain", "127.0.0.1", "--context", context],
        NO_ACCESS,
        "administrator",
    );
}
