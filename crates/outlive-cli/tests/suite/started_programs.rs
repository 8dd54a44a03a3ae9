//! `outlive start` and a real starter, with a script in the place of `systemctl`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::support::site::eventually;
use crate::support::{Process, World};

const FAILURE: i32 = 1;
const NO_SUCH_REGION: i32 = 3;
const NO_ACCESS: i32 = 9;
const UNREACHABLE: i32 = 10;

/// Records its arguments, and fails while the file `broken` exists.
const SYSTEMCTL: &str = r#"#!/bin/sh
echo "$@" >> "$PATH/calls"
if [ -e "$PATH/broken" ]; then echo "Unit is masked." >&2; exit 1; fi
"#;

#[test]
fn only_a_host_that_may_own_the_region_is_started_also_by_a_new_manager() {
    let world = World::new();
    let serve = world.serve();
    let (folder, context) = (world.path("bin"), world.path("host.json"));
    let context = context.to_str().unwrap();
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("systemctl"), SYSTEMCTL).unwrap();
    fs::set_permissions(folder.join("systemctl"), fs::Permissions::from_mode(0o755)).unwrap();
    world.ok(&["access", "issue", "host", "--output", context]);
    let mut starter = world.command([
        "start",
        "shop",
        "--on-order",
        "shop.service",
        "--context",
        context,
    ]);
    starter.env("PATH", &folder);
    let starter = Process::start(starter);
    let calls = || fs::read_to_string(folder.join("calls")).unwrap_or_default();

    world.fails(&["start", "shop"], NO_SUCH_REGION, "shop");
    world.create_small("shop");
    world.ok(&["region", "grant", "shop", "--reader", "host"]);
    world.fails(&["start", "shop", "--context", context], NO_ACCESS, "owner");
    world.fails(&["start", "shop"], UNREACHABLE, "no host waits for the order");
    assert_eq!(calls(), "");

    world.ok(&["region", "grant", "shop", "--owner", "host"]);
    world.ok(&[
        "access",
        "issue",
        "shop@away",
        "--output",
        world.path("away.json").to_str().unwrap(),
    ]);
    world.ok(&["region", "grant", "shop", "--owner", "shop@away"]);
    let shown = world.json(&["start", "shop"]).remove(0);
    assert_eq!(shown["started"].as_array().unwrap().len(), 1, "{shown}");
    assert_eq!(shown["unreached"], serde_json::json!(["away"]));
    assert_eq!(calls(), "start shop.service\n");
    let audit = || fs::read_to_string(world.trust().join("audit.jsonl")).unwrap();
    eventually(|| audit().contains(r#""act":"switchover","outcome":"done""#));
    assert!(!audit().contains(r#""act":"inspect","outcome":"refused","identity":"host""#));

    let _serve = world.serve_again(&serve.kill());
    fs::write(folder.join("broken"), "").unwrap();
    world.fails(&["start", "shop"], FAILURE, "Unit is masked.");
    assert_eq!(calls().lines().count(), 2);
    starter.kill();
    world.fails(&["start", "shop"], UNREACHABLE, "no host waits for the order");
}
