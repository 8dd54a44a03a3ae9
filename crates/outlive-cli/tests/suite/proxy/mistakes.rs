//! What a proxy refuses to start with.

use super::Echo;
use super::own_pairs::Member;
use crate::pods::probe;
use crate::support::site::eventually;
use crate::support::{Process, World};

const USAGE: i32 = 2;
const NO_SUCH_REGION: i32 = 3;

fn refuses(world: &World, name: &str, options: &[&str], code: i32, words: &str) {
    let listen = ["--listen", "127.0.0.1:0"];
    let listen = if options.contains(&"--listen") {
        &[][..]
    } else {
        &listen
    };
    world.fails(&[&["proxy", name], listen, options].concat(), code, words);
}

#[test]
fn what_is_no_service_with_an_address_is_refused() {
    let world = World::new();
    let _server = world.serve();
    refuses(&world, "orders", &[], NO_SUCH_REGION, "start the service first");
    world.ok(&["region", "create", "bytes", "--size", "1MiB", "--raw"]);
    refuses(&world, "bytes", &[], USAGE, "a raw region");
    world.create_small("orders");
    let _member = Member::advertising(&world, "the first", Echo::start("a"));
    refuses(&world, "orders", &[], USAGE, "has no address for clients");
}

#[test]
fn a_proxy_neither_leads_to_itself_nor_ignores_an_option() {
    let world = World::new();
    let (_server, address) = (world.serve(), world.kept_address());
    world.create_small("orders");
    let _member = Member::advertising(&world, &address, Echo::start("a"));
    refuses(
        &world,
        "orders",
        &["--listen", &address],
        USAGE,
        "the address of this proxy",
    );
    refuses(
        &world,
        "orders",
        &["--tls-ca", "ca.pem"],
        USAGE,
        "only for `outlive kv`",
    );
    // Neither is ever bound.
    refuses(&world, "orders", &["--listen", "0.0.0.0:0"], USAGE, "--insecure");
    refuses(
        &world,
        "orders",
        &["--metrics", "0.0.0.0:0"],
        USAGE,
        "--metrics-public",
    );
}

#[test]
fn a_proxy_with_probes_waits_for_its_service() {
    let world = World::new();
    let (_server, health) = (world.serve(), world.kept_address());
    let start = ["proxy", "orders", "--listen", "127.0.0.1:0", "--health", &health];
    let _proxy = Process::start(world.command(start));
    let says = |words: &str| probe(&health, "/ready").is_ok_and(|(_, text)| text.contains(words));
    eventually(|| says("start the service first"));
    world.create_small("orders");
    eventually(|| says("no member of orders is running"));
    let _member = Member::advertising(&world, &world.kept_address(), Echo::start("a"));
    eventually(|| probe(&health, "/ready").unwrap().0 == 200);
}
