//! `outlive status` shows a pair's members correctly however they end or are disconnected, and the
//! metrics agree.

use std::time::{Duration, Instant};

use crate::support::site::eventually;
use crate::support::{Process, Serve, World};
use rustix::process::Signal;
use serde_json::Value;

/// A member that was killed or asked to end is detected by its closed connection, well before a
/// silence of three seconds.
const SILENT_MS: u64 = 3000;

/// Starts a member of the pair `cache` and waits until it has this role. Also returns its listening
/// address.
fn start(world: &World, role: &str, listen: &str, more: &[&str]) -> (Process, String) {
    let mut command = world.command(["kv", "--json", "--pair", "cache", "--listen", listen]);
    command
        .args(["--size", "32MiB", "--suspect-after", "5s"])
        .args(more);
    let process = Process::start(command);
    let address = process.member_address();
    process.await_role(role);
    (process, address)
}

fn pair(world: &World) -> [(Process, String); 2] {
    let members = [
        start(world, "primary", "127.0.0.1:0", &[]),
        start(world, "backup", "127.0.0.1:0", &[]),
    ];
    await_shown(world, [(&members[0].1, "primary"), (&members[1].1, "backup")]);
    members
}

/// Waits until the status shows exactly these members in these states. Returns their entries.
fn await_shown<const N: usize>(world: &World, wanted: [(&str, &str); N]) -> [Value; N] {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let status = world.json(&["status"]).remove(0);
        let members = status["pairs"][0]["members"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let found = wanted.map(|(address, role)| {
            let is_it = |member: &&Value| member["address"] == address && member["role"] == role;
            members.iter().find(is_it).cloned().unwrap_or_default()
        });
        if members.len() == N && found.iter().all(|member| !member.is_null()) {
            return found;
        }
        assert!(Instant::now() < deadline, "{wanted:?} was never shown: {status}");
    }
}

fn text(world: &World) -> String {
    String::from_utf8(world.ok(&["status"])).unwrap()
}

/// The number of members that the metrics report for each role.
fn counted<const N: usize>(serve: &Serve, roles: [&str; N]) -> [u64; N] {
    let scraped = serve.scrape();
    roles.map(|role| {
        let name = format!("outlive_pair_members{{pair=\"cache\",role=\"{role}\"}} ");
        let count = scraped.lines().find_map(|line| line.strip_prefix(name.as_str()));
        count.map_or(0, |count| count.parse().unwrap())
    })
}

#[test]
fn a_killed_member_is_gone_immediately_and_one_that_was_asked_to_end_has_stopped() {
    let world = World::with_media("128MiB");
    let serve = world.serve();
    let [(mut first, one), (second, two)] = pair(&world);
    second.kill();
    let [_, gone] = await_shown(&world, [(&one, "primary"), (&two, "gone")]);
    assert_eq!(gone["why"], "its connection to the manager ended");
    assert!(gone["silent_ms"].as_u64().unwrap() < SILENT_MS, "{gone}");
    assert!(text(&world).starts_with("NO BACKUP "), "{}", text(&world));
    assert_eq!(counted(&serve, ["primary", "backup", "gone"]), [1, 0, 1]);

    first.signal(Signal::TERM);
    assert_eq!(first.wait(), 0);
    let [stopped, _] = await_shown(&world, [(&one, "stopped"), (&two, "gone")]);
    assert_eq!(stopped["why"], "it left");
    let text = text(&world);
    assert!(text.starts_with("NO PRIMARY "), "{text}");
    assert!(text.contains(&format!("{one} stopped")), "{text}");
    assert_eq!(counted(&serve, ["primary", "gone", "stopped"]), [0, 1, 1]);

    // A member that restarts at the same address is still counted as one.
    let _again = start(&world, "primary", &one, &[]);
    await_shown(&world, [(&one, "primary"), (&two, "gone")]);
}

#[test]
fn a_process_that_stands_still_is_gone_and_follows_when_it_wakes_up() {
    let world = World::with_media("128MiB");
    let _serve = world.serve();
    let [(first, one), (_second, two)] = pair(&world);
    first.stop();
    let [gone, _] = await_shown(&world, [(&one, "gone"), (&two, "primary")]);
    assert!(gone["silent_ms"].as_u64().unwrap() >= SILENT_MS, "{gone}");
    first.signal(Signal::CONT);
    await_shown(&world, [(&one, "backup"), (&two, "primary")]);
}

#[test]
fn members_are_found_again_after_a_restart_of_unit_and_manager() {
    let world = World::in_memory();
    let serve = world.serve();
    let [(_first, one), (_second, two)] = pair(&world);
    let _serve = world.serve_again(&serve.kill());
    await_shown(&world, [(&one, "primary"), (&two, "backup")]);
}

#[test]
fn a_member_that_ends_because_of_a_crash_loop_says_so() {
    let world = World::with_media("128MiB");
    let _serve = world.serve();
    let [(first, _), (second, two)] = pair(&world);
    first.kill();
    second.await_role("primary");
    let (mut third, three) = start(&world, "backup", "127.0.0.1:0", &["--crash-loop", "1"]);
    eventually(|| text(&world).contains("would not take over now"));
    second.kill();
    assert_eq!(third.wait(), 1);
    let status = world.json(&["status"]).remove(0);
    let members = status["pairs"][0]["members"].as_array().unwrap();
    let of = |address: &str| {
        members
            .iter()
            .find(|member| member["address"] == address)
            .unwrap()
    };
    assert_eq!(of(&two)["role"], "gone");
    assert_eq!(of(&three)["role"], "stopped");
    assert!(
        of(&three)["why"].as_str().unwrap().contains("crash loop"),
        "{status}"
    );
    let text = text(&world);
    assert!(
        text.starts_with("NO PRIMARY ") && text.contains(&format!("{three} stopped")),
        "{text}"
    );
}
