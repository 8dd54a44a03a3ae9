//! `outlive scrub` and `serve --scrub-every` while the unit serves clients.

use std::time::{Duration, Instant};

use crate::health::await_ok;
use crate::support::site::eventually;
use crate::support::{Process, Serve, World, find, flip, noise};
use rustix::process::Signal;
use serde_json::Value;

/// Timeout; nothing in these tests takes this long.
const HANGS: Duration = Duration::from_secs(60);

fn filled() -> (World, Serve) {
    filled_by(&[])
}

fn filled_by(more: &[&str]) -> (World, Serve) {
    let world = World::new();
    let serve = world.serve_with(more);
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    world.ok(&["region", "create", "other", "--size", "1MiB"]);
    world.ok(&["region", "create", "raw", "--size", "1MiB", "--raw"]);
    world.ok_with_input(&["save", "orders"], &noise(1, 300_000));
    world.ok_with_input(
        &["append", "orders", "--lines"],
        b"first update\nsecond update\nthird update\n",
    );
    world.ok_with_input(&["save", "other"], b"other");
    (world, serve)
}

/// Runs a scrub that must end with this code. Returns the reports of the regions, and the last
/// line.
fn scrub(world: &World, arguments: &[&str], code: i32) -> (Vec<Value>, Value) {
    let arguments = [&["scrub", "--json", "--rate", "1GiB"], arguments].concat();
    let outcome = world.run(&arguments);
    assert_eq!(outcome.code, code, "{} {}", outcome.text(), outcome.stderr);
    let mut lines: Vec<Value> = outcome
        .text()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let last = lines.pop().unwrap();
    assert_eq!(last["event"], "scrubbed");
    (lines, last)
}

fn of<'a>(reports: &'a [Value], region: &str) -> &'a Value {
    reports.iter().find(|report| report["region"] == region).unwrap()
}

#[test]
fn a_live_unit_is_verified_and_damage_is_named_while_primaries_go_on() {
    let (world, serve) = filled();
    let (reports, last) = scrub(&world, &[], 0);
    assert_eq!(
        (last["problems"].as_u64(), last["regions"].as_u64()),
        (Some(0), Some(3)),
        "{last}"
    );
    assert!(of(&reports, "catalog")["sets"].as_u64().unwrap() > 3);
    let sets = of(&reports, "orders")["sets"].as_u64().unwrap();
    assert_eq!(sets, world.json(&["log", "orders"]).len() as u64, "{reports:?}");

    flip(&world.medium(), find(&world.medium(), b"second update"));
    let (reports, last) = scrub(&world, &[], 13);
    assert_eq!(last["problems"], 1);
    let findings = of(&reports, "orders")["findings"].as_array().unwrap();
    let sets = world.run(&["log", "orders", "--json"]);
    let corrupt = sets
        .text()
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap())
        .find(|set| set["finding"] != "verified")
        .unwrap();
    assert_eq!(findings[0]["set"]["kind"], "update");
    assert_eq!(findings[0]["set"]["sequence"], corrupt["sequence"]);
    assert!(findings[0]["set"]["generation"].as_u64().unwrap() > 0 && findings[0]["offset"].is_u64());
    assert!(
        of(&reports, "orders")["newest_good_snapshot"]["sequence"].is_u64(),
        "{reports:?}"
    );
    assert_eq!(of(&reports, "other")["findings"].as_array().unwrap().len(), 0);
    // With a name, only that region is read. Without `--json` the findings are text.
    let said = world.run(&["scrub", "orders"]);
    assert_eq!(said.code, 13);
    assert!(
        said.text()
            .contains("problem: orders: corrupt set behind sequence"),
        "{}",
        said.text()
    );
    assert!(said.text().contains("newest good snapshot"), "{}", said.text());
    scrub(&world, &["other", "raw"], 0);
    world.ok_with_input(&["append", "other"], b"goes on");
    // The unit itself checks the copies of the superblock.
    flip(&world.medium(), 30);
    let (reports, last) = scrub(&world, &[], 13);
    assert_eq!(last["problems"], 2);
    assert!(
        of(&reports, "superblock")["findings"][0]["message"]
            .as_str()
            .unwrap()
            .contains("copy 0")
    );
    drop(serve);
}

#[test]
fn a_caller_gets_what_it_may_read() {
    let (world, _serve) = filled();
    world.fails(&["scrub", "nothing"], 3, "nothing");
    // An unreadable region does not prevent scrubbing the others.
    let (reports, last) = scrub(&world, &["nothing", "other"], 3);
    assert!(of(&reports, "nothing")["unread"].is_string(), "{reports:?}");
    assert!(of(&reports, "other")["sets"].as_u64().unwrap() > 0, "{reports:?}");
    assert_eq!(last["unread"][0], "nothing");
    world.fails(&["scrub", "orders", "--all"], 2, "--all");
    world.fails(&["scrub", "--rate", "0"], 2, "rate");
    scrub(&world, &["--all"], 0);
    let context = world.path("bob.json");
    world.ok(&["access", "issue", "bob", "--output", context.to_str().unwrap()]);
    world.ok(&["region", "create", "bobs", "--size", "1MiB", "--owner", "bob"]);
    let bob = ["--context", context.to_str().unwrap()];
    let (reports, last) = scrub(&world, &bob, 0);
    assert_eq!(
        (reports.len(), last["regions"].as_u64()),
        (1, Some(1)),
        "{reports:?}"
    );
    let refused = [&["scrub", "--all"], &bob[..]].concat();
    world.fails(&refused, 9, "administrator");
}

#[test]
fn an_administrators_scrub_covers_what_the_administrator_may_not_read() {
    let (world, _serve) = filled();
    let context = world.path("bob.json");
    let context = context.to_str().unwrap();
    world.ok(&["access", "issue", "bob", "--output", context]);
    world.ok(&["region", "create", "bobs", "--size", "1MiB", "--owner", "bob"]);
    world.ok_with_input(&["save", "bobs", "--context", context], b"only for bob");
    world.fails(&["load", "bobs"], 9, "reader");
    let (reports, last) = scrub(&world, &["--all"], 0);
    assert_eq!(of(&reports, "bobs")["payload_bytes"], 12, "{reports:?}");
    assert_eq!(
        (&last["regions"], last["skipped"].to_string()),
        (&Value::from(4), "[]".into())
    );
    flip(&world.medium(), find(&world.medium(), b"only for bob"));
    for names in [&[][..], &["bobs"]] {
        let (reports, _) = scrub(&world, names, 13);
        let report = of(&reports, "bobs");
        assert_eq!(report["findings"][0]["set"]["kind"], "snapshot", "{report}");
        assert!(!report.to_string().contains("for bob"), "{report}");
    }
}

#[test]
fn ctrl_c_ends_it_with_what_it_has() {
    let (world, _serve) = filled();
    let mut scrub = Process::start(world.command(["scrub", "other", "orders", "--json", "--rate", "64KiB"]));
    assert_eq!(scrub.json_line()["region"], "other");
    scrub.signal(Signal::INT);
    let last = scrub.json_line();
    assert_eq!(
        (&last["event"], &last["interrupted"]),
        (&Value::from("scrubbed"), &Value::from(true))
    );
    assert_eq!(scrub.wait(), 130);
}

#[test]
fn rounds_follow_each_other_and_survive_a_restart() {
    let (world, serve) = filled();
    let mut scrub = Process::start(world.command([
        "scrub",
        "other",
        "--every",
        "10ms",
        "--json",
        "--retry-for",
        "30s",
    ]));
    assert_eq!(scrub.json_line()["region"], "other");
    let before = serve.kill();
    let _serve = world.serve_again(&before);
    // Whatever happened in between, rounds are completed again.
    let began = Instant::now();
    let mut rounds = 0;
    while rounds < 5 {
        assert!(began.elapsed() < HANGS, "no rounds any more");
        let line = scrub.json_line();
        rounds += u32::from(line["event"] == "scrubbed" && line["regions"] == 1);
    }
    scrub.signal(Signal::TERM);
    assert_eq!(scrub.wait(), 130);
}

#[test]
fn a_server_scrubs_in_the_background_and_tells() {
    let (world, serve) = filled_by(&["--scrub-every", "20ms", "--scrub-rate", "1GiB"]);
    await_metric(&serve, "outlive_scrub_rounds_total", |rounds| rounds >= 2);
    assert_eq!(metric(&serve, "outlive_scrub_problems"), 0);
    flip(&world.medium(), find(&world.medium(), b"second update"));
    await_metric(&serve, "outlive_scrub_problems", |problems| problems == 1);
    let status = &world.json(&["status"])[0]["units"][0]["scrub"];
    assert_eq!(status["found"], 1);
    let told = status["findings"][0].as_str().unwrap();
    assert!(
        told.contains("orders: corrupt set behind sequence") && told.contains("offset"),
        "{told}"
    );
    assert!(world.run(&["status"]).text().contains("DAMAGED"));
    // Regions that are created and deleted during a scrub are not reported as damage.
    for round in 0..20 {
        let name = format!("passing{round}");
        world.ok(&["region", "create", &name, "--size", "1MiB"]);
        world.ok_with_input(&["save", &name], &noise(round, 50_000));
        world.ok(&["region", "rm", &name, "--yes"]);
        assert_eq!(metric(&serve, "outlive_scrub_problems"), 1);
    }
    serve.stop();
}

fn status(world: &World) -> String {
    world.run(&["status"]).text()
}

#[test]
fn a_server_that_has_started_is_not_ok_before_it_has_read_its_data() {
    let (world, serve) = filled();
    serve.stop();
    let slow = world.serve_with(&["--scrub-rate", "1KiB"]);
    world.fails(&["status", "--check"], 13, "is verifying its data");
    slow.stop();

    let off = world.serve_with(&["--scrub-every", "never"]);
    world.ok(&["status", "--check"]);
    assert!(status(&world).contains("does not scrub"));
    off.stop();

    flip(&world.medium(), find(&world.medium(), b"second update"));
    let _serve = world.serve();
    world.fails(&["status", "--check"], 13, "");
    eventually(|| status(&world).starts_with("DAMAGED     orders: "));
}

#[test]
fn damage_that_a_client_meets_is_in_the_status_until_it_is_repaired_replaced_or_deleted() {
    let (world, _serve) = filled();
    let rot = |bytes: &[u8]| flip(&world.medium(), find(&world.medium(), bytes));
    let await_damage = || eventually(|| status(&world).starts_with("DAMAGED     orders: "));
    let offset = find(&world.medium(), b"second update");

    flip(&world.medium(), offset);
    scrub(&world, &["orders"], 13);
    await_damage();
    flip(&world.medium(), offset);
    await_ok(&world);

    flip(&world.medium(), offset);
    world.fails(&["load", "orders", "--all"], 11, "orders");
    await_damage();
    assert!(status(&world).contains("--accept-loss"));
    world.ok_with_input(&["save", "orders", "--accept-loss"], b"a new state");
    await_ok(&world);

    rot(b"a new state");
    world.run(&["load", "orders"]);
    await_damage();
    world.ok(&["region", "rm", "orders", "--yes"]);
    await_ok(&world);
    assert!(!status(&world).contains("NOTE"));
}

#[test]
fn the_owner_of_a_region_without_mirrors_learns_of_damage_and_a_new_snapshot_ends_it() {
    let (world, _serve) = filled();
    let context = outlive::Context::load(&world.path("context.json")).unwrap();
    let session = outlive::Session::connect(&context).unwrap();
    let owner = session
        .primary("orders", &outlive::OpenOptions::default())
        .unwrap();
    assert!(!owner.has_found_loss());
    flip(&world.medium(), find(&world.medium(), b"second update"));
    scrub(&world, &["orders"], 13);
    eventually(|| owner.has_found_loss());
    owner.save("the whole state").unwrap().wait().unwrap();
    await_ok(&world);
    assert!(status(&world).contains("1 damaged set from before the newest snapshot"));
}

fn metric(serve: &Serve, name: &str) -> u64 {
    let scraped = serve.scrape();
    let line = scraped
        .lines()
        .find(|line| line.starts_with(&format!("{name}{{")));
    line.and_then(|line| line.rsplit(' ').next())
        .map_or(0, |value| value.parse().unwrap())
}

fn await_metric(serve: &Serve, name: &str, wanted: impl Fn(u64) -> bool) {
    let began = Instant::now();
    while !wanted(metric(serve, name)) {
        assert!(began.elapsed() < HANGS, "{name} stays at {}", metric(serve, name));
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_scrub_reads_the_device_and_not_the_page_cache() {
    const STATE_BYTES: usize = 4 << 20;
    let world = World::new();
    let serve = world.serve_with(&["--scrub-every", "never"]);
    world.create_sized("r", "16MiB", "5MiB");
    world.ok_with_input(&["save", "r"], &crate::support::noise(1, STATE_BYTES));
    let from_device = || {
        let counters = std::fs::read_to_string(format!("/proc/{}/io", serve.process.id())).unwrap();
        let read = counters
            .lines()
            .find_map(|line| line.strip_prefix("read_bytes: "));
        read.unwrap().parse::<usize>().unwrap()
    };
    let before = from_device();
    world.ok(&["scrub", "r"]);
    // A few pages may be cached together with one that is not flushed yet.
    assert!(from_device() - before >= STATE_BYTES / 2);
}
