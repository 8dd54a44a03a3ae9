//! Copies of regions on other units and with other sizes.

use crate::health::await_problem;
use crate::support::site::eventually;
use crate::support::{Process, World, noise};
use outlive::writing::SaveOptions;
use outlive::{Context, OpenOptions, Session};
use outlive_server::health::Kind;
use rustix::process::Signal;

/// Copies the region `orders` from one unit to the other, continuously.
fn follow(here: &World, there: &World, option: [&str; 2]) -> Process {
    let context = there.path("context.json").display().to_string();
    let copy = ["copy", "orders", "--to", &context, "--follow", "--json"];
    Process::start(here.command(copy.into_iter().chain(option)))
}

#[test]
fn a_copy_that_follows_has_everything_when_the_units_medium_is_lost() {
    let (here, there) = (World::new(), World::new());
    let serve = here.serve();
    let _other = there.serve();
    here.ok(&["region", "create", "orders", "--size", "4MiB"]);
    here.ok_with_input(&["save", "orders"], b"whole");
    here.ok_with_input(&["append", "orders", "--lines"], b"one\ntwo\n");

    let mut copying = follow(&here, &there, ["--retry-for", "1s"]);
    let copied = copying.json_line();
    assert_eq!((&copied["event"], &copied["sets"]), (&"copied".into(), &3.into()));
    let seen = Process::start(there.command(["watch", "orders", "--json", "--payload"]));
    let expect = |texts: &[&str]| {
        for text in texts {
            assert_eq!(seen.json_line()["text"], *text);
        }
    };
    expect(&["whole", "one", "two"]);
    here.ok_with_input(&["append", "orders"], b"three");
    expect(&["three"]);
    here.ok_with_input(&["save", "orders"], b"newer");
    here.ok_with_input(&["append", "orders"], b"four");
    expect(&["newer", "four"]);

    serve.kill();
    std::fs::remove_file(here.medium()).unwrap();
    assert_eq!(copying.json_line()["event"], "waiting");
    // A client that takes the copy over ends the copying.
    there.fails_with_input(&["append", "orders"], b"five", 7, "orders");
    there.ok_with_input(&["append", "orders", "--take-over"], b"five");
    assert_eq!(copying.wait(), 8);
    assert_eq!(there.ok(&["load", "orders", "--all"]), b"newerfourfive");
}

#[test]
fn a_pin_holds_against_the_command_and_in_a_copy() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "4MiB", "--keep", "3"]);
    let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
    let primary = session.primary("orders", &OpenOptions::default()).unwrap();
    let options = SaveOptions::default().label("best").pinned(true);
    primary
        .save_with(["best".into()], &options)
        .unwrap()
        .wait()
        .unwrap();
    primary.close().unwrap();
    for region in ["orders", "spare"] {
        for _ in 0..3 {
            world.ok_with_input(&["save", region], b"later");
        }
        // The second time it replaces a copy that has the pin already.
        world.ok(&["copy", "orders", "spare", "--replace", "--accept-loss"]);
        let kept = session.backup("spare").unwrap().snapshots().unwrap();
        let pinned: Vec<_> = kept
            .iter()
            .filter(|kept| kept.pinned)
            .map(|kept| &kept.label)
            .collect();
        assert_eq!(pinned, ["best"]);
    }
}

#[test]
fn a_copy_has_the_earlier_snapshots_and_their_times() {
    let (here, there) = (World::new(), World::new());
    let _serve = here.serve();
    let _other = there.serve();
    here.ok(&["region", "create", "orders", "--size", "4MiB", "--slots", "3"]);
    let times: Vec<String> = ["first", "second", "third", "fourth"]
        .into_iter()
        .map(|state| {
            here.ok_with_input(&["save", "orders"], state.as_bytes());
            let log = here.json(&["log", "orders"]);
            let unix_ms = log.last().unwrap()["unix_ms"].as_u64().unwrap();
            format!("@{}.{:03}", unix_ms / 1000, unix_ms % 1000)
        })
        .collect();
    here.ok_with_input(&["append", "orders"], b" and more");
    there.fails(&["load", "orders"], 3, "orders");
    let context = there.path("context.json").display().to_string();
    here.ok(&["copy", "orders", "--to", &context]);

    for world in [&here, &there] {
        let at = |time: &str| world.ok(&["load", "orders", "--at", time]);
        assert_eq!(at(&times[1]), b"second");
        assert_eq!(at(&times[2]), b"third");
        assert_eq!(at("2100-01-01T00:00Z"), b"fourth");
        assert_eq!(
            world.ok(&["load", "orders", "--at", "2100-01-01T00:00Z", "--all"]),
            b"fourth and more"
        );
        // The region keeps three snapshots.
        world.fails(
            &["load", "orders", "--at", &times[0]],
            15,
            "no snapshot from before",
        );
        // A clear is a state, too, and leaves the earlier states in place.
        world.ok(&["clear", "orders", "--yes"]);
        assert_eq!(world.ok(&["load", "orders", "--at", &times[2]]), b"third");
        let now = ["load", "orders", "--at", "2100-01-01T00:00Z"];
        world.fails(&now, 15, "no snapshot from before");
    }
}

#[test]
fn following_waits_for_a_unit_that_restarts_and_ends_with_ctrl_c() {
    let (here, there) = (World::new(), World::new());
    let serve = here.serve();
    let _other = there.serve();
    here.ok(&["region", "create", "orders", "--size", "4MiB"]);
    here.ok_with_input(&["append", "orders"], b"one");
    let mut copying = follow(&here, &there, ["--retry-for", "200ms"]);
    assert_eq!(copying.json_line()["event"], "copied");
    let before = serve.kill();
    assert_eq!(copying.json_line()["event"], "waiting");
    let _serve = here.serve_again(&before);
    assert_eq!(copying.json_line()["event"], "copied");
    let seen = Process::start(there.command(["watch", "orders", "--json", "--payload"]));
    assert_eq!(seen.json_line()["text"], "one");
    here.ok(&["clear", "orders", "--yes"]);
    assert_eq!(seen.json_line()["kind"], "clear");
    here.ok_with_input(&["append", "orders"], b"two");
    assert_eq!(seen.json_line()["text"], "two");
    copying.signal(Signal::INT);
    let ended = copying.json_line();
    assert_eq!((&ended["event"], &ended["sets"]), (&"ended".into(), &3.into()));
    assert_eq!(copying.wait(), 0);
    // The copying process has closed the copy.
    there.ok_with_input(&["append", "orders"], b"three");
}

#[test]
fn a_recreated_region_is_not_copied_over_the_one_that_was_lost() {
    let (here, there) = (World::new(), World::new());
    let serve = here.serve();
    let _other = there.serve();
    here.ok(&["region", "create", "orders", "--size", "4MiB"]);
    here.ok_with_input(&["append", "orders"], b"one");
    let mut copying = follow(&here, &there, ["--every", "1s"]);
    assert_eq!(copying.json_line()["event"], "copied");
    // Stopped, so that it notices none of the following changes.
    copying.stop();
    let before = serve.kill();
    std::fs::remove_file(here.medium()).unwrap();
    let _serve = here.serve_again_with(&before, &["--new-medium"]);
    here.ok(&["region", "create", "orders", "--size", "4MiB"]);
    here.ok_with_input(&["save", "orders"], b"another");
    copying.signal(Signal::CONT);
    assert_eq!(copying.wait(), 3);
    assert_eq!(there.ok(&["load", "orders", "--all"]), b"one");
}

#[test]
fn a_region_that_holds_nothing_empties_its_copy_only_when_told_to() {
    let (here, there) = (World::new(), World::new());
    let _serve = here.serve();
    let _other = there.serve();
    let to = there.path("context.json");
    let copy = [
        "copy",
        "orders",
        "--to",
        to.to_str().unwrap(),
        "--replace",
        "--accept-loss",
    ];
    here.create_small("orders");
    here.ok_with_input(&["save", "orders"], b"one");
    here.ok(&copy);
    // A new region and a cleared one both hold no state.
    here.ok(&["region", "rm", "orders", "--yes"]);
    here.create_small("orders");
    here.fails(&copy, 2, "--allow-empty");
    here.fails(&[&copy[..], &["--follow"]].concat(), 2, "--allow-empty");
    here.ok(&["clear", "orders", "--yes"]);
    here.fails(&copy, 2, "--allow-empty");
    assert_eq!(there.ok(&["load", "orders", "--all"]), b"one");
    here.ok(&[&copy[..], &["--allow-empty"]].concat());
    assert_eq!(there.ok(&["load", "orders", "--all"]), b"");
}

#[test]
fn a_copy_may_have_larger_snapshots_and_replaces_only_what_it_is_told_to() {
    let world = World::new();
    let _serve = world.serve();
    world.create_small("orders");
    let large = noise(1, 100_000);
    world.fails_with_input(&["save", "orders"], &large, 5, "orders");
    world.ok_with_input(&["save", "orders"], b"small");
    world.ok_with_input(&["append", "orders"], b"one");
    let larger = [
        "copy",
        "orders",
        "larger",
        "--size",
        "4MiB",
        "--max-snapshot",
        "1MiB",
    ];
    world.ok(&larger);
    assert_eq!(world.ok(&["load", "larger", "--all"]), b"smallone");
    world.ok_with_input(&["save", "larger"], &large);

    world.fails(&["copy", "orders"], 2, "into itself");
    world.fails(&["copy", "orders", "orders", "--replace"], 2, "into itself");
    world.fails(&["copy", "nothing", "more"], 3, "nothing");
    world.fails(&larger, 4, "--replace");
    assert_eq!(world.ok(&["load", "larger"]), large);
    // Copying a region without a snapshot removes everything that the copy held.
    world.ok(&["clear", "orders", "--yes"]);
    let update = noise(2, 300_000);
    world.ok_with_input(&["append", "orders"], &update);
    world.create_small("same");
    world.ok(&["copy", "orders", "larger", "--replace", "--accept-loss"]);
    for copy in ["larger", "same", "same", "same", "same"] {
        world.ok(&["copy", "orders", copy, "--replace"]);
        assert_eq!(world.ok(&["load", copy, "--all"]), update);
    }
    world.fails(
        &["copy", "larger", "orders", "--replace", "--level", "nonsense"],
        2,
        "nonsense",
    );
}

#[test]
fn an_original_that_has_gone_back_does_not_overwrite_its_copy() {
    let (here, there) = (World::new(), World::new());
    let serve = here.serve();
    let _other = there.serve();
    here.ok(&["region", "create", "orders", "--size", "4MiB"]);
    here.ok_with_input(&["save", "orders"], b"old");
    let older = std::fs::read(here.medium()).unwrap();
    here.ok_with_input(&["save", "orders"], b"new");
    let mut copying = follow(&here, &there, ["--retry-for", "60s"]);
    assert_eq!(copying.json_line()["event"], "copied");

    copying.stop();
    let before = serve.kill();
    std::fs::write(here.medium(), older).unwrap();
    let _serve = here.serve_again(&before);
    (0..2).for_each(|_| drop(here.ok_with_input(&["save", "orders"], b"other")));
    copying.signal(Signal::CONT);
    assert_eq!(copying.wait(), 11);
    await_problem(&there, Kind::CopyStopped);
    let [to_here, to_there] = [&here, &there].map(|it| it.path("context.json").display().to_string());
    let replace = ["copy", "orders", "--to", &to_there, "--replace"];
    here.fails(&replace, 11, "--accept-loss");
    assert_eq!(there.ok(&["load", "orders"]), b"new");

    let back = ["copy", "orders", "--to", &to_here, "--replace"];
    there.fails(&back, 14, "has commits that were not copied");
    there.ok(&[&back[..], &["--accept-loss"]].concat());
    here.ok_with_input(&["append", "orders"], b"er");
    here.ok(&replace);
    assert_eq!(there.ok(&["load", "orders", "--all"]), b"newer");
}

#[test]
fn a_copy_that_has_gone_back_with_its_original_is_not_recommended() {
    let world = World::new();
    let serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "4MiB"]);
    let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
    let primary = session.primary("orders", &OpenOptions::default()).unwrap();
    let (copy, log) = (
        ["copy", "orders", "spare", "--follow", "--json"],
        world.path("log"),
    );
    let mut copying = Process::start_logging(world.command(copy), &log);
    copying.json_line();
    let older = std::fs::read(world.medium()).unwrap();
    let seen = Process::start(world.command(["watch", "spare", "--json"]));
    for _ in 0..5 {
        primary.append("new").unwrap().wait().unwrap();
        seen.json_line();
    }
    let before = serve.kill();
    std::fs::write(world.medium(), older).unwrap();
    let _serve = world.serve_again(&before);
    assert_eq!(copying.wait(), 11);
    let said = std::fs::read_to_string(log).unwrap();
    assert!(
        said.contains("about the copy") && !said.contains("copy it back"),
        "{said}"
    );
}

#[test]
fn the_status_shows_a_loss_that_only_a_copy_and_a_stored_backup_know_of() {
    let (here, there) = (World::new(), World::new());
    let (serve, _other) = (here.serve(), there.serve());
    here.ok(&["region", "create", "orders", "--size", "4MiB"]);
    let session = Session::connect(&Context::load(&here.path("context.json")).unwrap()).unwrap();
    let primary = session.primary("orders", &OpenOptions::default()).unwrap();
    primary.append("old").unwrap().wait().unwrap();
    let older = std::fs::read(here.medium()).unwrap();
    primary.append("new").unwrap().wait().unwrap();
    primary.close().unwrap();
    let mut copying = follow(&here, &there, ["--retry-for", "60s"]);
    assert_eq!(copying.json_line()["event"], "copied");
    let place = here.path("backup").display().to_string();
    let backup = |option| ["backup", "orders", "--to", place.as_str(), "--json", option];
    let following = Process::start(here.command(backup("--follow")));
    assert_eq!(following.json_line()["event"], "following");

    let before = serve.kill();
    std::fs::write(here.medium(), older).unwrap();
    let _serve = here.serve_again(&before);
    let problem = await_problem(&here, Kind::WentBack);
    assert_eq!(problem["subjects"][0], "orders");
    let (_, time) = problem["text"].as_str().unwrap().rsplit_once(' ').unwrap();
    here.ok(&["restore", &place, "--at", time, "--as", "before"]);
    assert_eq!(here.ok(&["load", "before", "--all"]), b"oldnew");
    await_problem(&there, Kind::CopyStopped);
    assert_eq!(copying.wait(), 11);
    assert_eq!(there.ok(&["load", "orders", "--all"]), b"oldnew");

    here.ok(&backup("--accept-loss"));
    assert_eq!(following.json_line()["event"], "following");
    eventually(|| !here.run(&["status"]).text().contains("WENT BACK"));
}
