//! The commands treat the regions of a job's ranks as one group, at one step.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use outlive::group::{Group, JoinOptions};
use outlive::{Context, Session};
use outlive_heap::{Heap, Options};
use outlive_testing::job::{join, on_each, peers};

use crate::support::site::{Site, eventually};
use crate::support::{Process, World};

fn group(world: &World, name: &str) -> Group {
    let context = Context::discover(Some(&world.path("context.json"))).unwrap();
    Group::new(&Session::connect(&context).unwrap(), name)
}

/// Runs a job that must resume just before these steps. It leaves an uncommitted shard behind.
fn run(world: &World, name: &str, steps: Range<u64>) {
    let (group, options) = (group(world, name), Options::new(1 << 20));
    on_each(peers(2, None), |peers| {
        let (mut rank, mut heap) = Heap::join(&group, peers, &JoinOptions::default(), &options).unwrap();
        let own = 1 + u64::from(rank.number());
        for step in steps.clone() {
            let sum = heap.value::<u64>("sum").unwrap();
            assert_eq!(*sum, (step - 1) * own, "{name}");
            *sum += own;
            heap.commit_with(&mut rank, step).unwrap();
        }
        rank.save(own, &[b"the ranks disagree"]).unwrap_err();
    });
}

#[test]
fn a_group_of_heaps_is_restored_copied_and_deleted_as_one() {
    let world = World::with_media("128MiB");
    let _server = world.serve();
    run(&world, "job", 1..8);
    let place = &world.path("backup").display().to_string();
    world.ok(&["backup", "job", "--to", place]);
    world.ok(&["restore", place, "--as", "restored"]);
    world.ok(&["copy", "job", "copied"]);
    run(&world, "job", 8..10);
    world.ok(&["copy", "job", "copied", "--replace"]);

    world.fails(&["region", "rename", "job", "kept"], 14, "outlive copy job kept");
    world.create_small("job.7");
    world.ok(&["region", "rm", "job", "--yes"]);
    let deleted = world.json(&["region", "rm", "job", "--group", "--yes"]);
    assert_eq!(deleted[0]["ranks"], serde_json::json!(["job.0", "job.1"]));
    run(&world, "restored", 8..9);
    run(&world, "copied", 10..11);

    world.ok(&["region", "rm", "copied.1", "--yes"]);
    world.fails(&["copy", "copied", "torn"], 3, "group copied needs it");
    world.ok(&[
        "copy",
        "restored",
        "copied",
        "--replace",
        "--overwrite",
        "copied",
        "--accept-loss",
    ]);
    run(&world, "copied", 9..10);
}

/// Like [`run`], with shards. They outgrow their first regions at step 3.
fn run_with_shards(world: &World, name: &str, steps: Range<u64>) {
    on_each(join(&group(world, name), 2), |mut rank| {
        let own = rank.number();
        let shard = |step: u64| {
            format!("{step:9}{own}")
                .repeat(if step < 3 { 1 } else { 120_000 })
                .into_bytes()
        };
        if steps.start > 1 {
            assert!(rank.shards(own).unwrap()[0].read_all().unwrap() == shard(steps.start - 1));
        }
        for step in steps.clone() {
            rank.save(step, &[&shard(step)]).unwrap();
        }
    });
}

#[test]
fn jobs_resume_at_one_step_on_a_site_restored_from_a_backup_that_followed_them() {
    let (lost, new) = (World::with_media("128MiB"), World::with_media("128MiB"));
    let _servers = (lost.serve(), new.serve());
    let jobs = [
        ("heaps", run as fn(&World, &str, Range<u64>)),
        ("shards", run_with_shards),
    ];
    let mut next = 1;
    let mut advance = || {
        jobs.iter()
            .for_each(|(name, run)| run(&lost, name, next..next + 2));
        next += 2;
    };
    advance();
    let place = &lost.path("backup").display().to_string();
    lost.ok(&["backup", "--all", "--to", place]);
    let follower = Process::start(lost.command(["backup", "--all", "--follow", "--to", place]));
    advance();
    let after_step_4_ms = u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let store = outlive_backup::Store::open(place, Duration::ZERO, Arc::default()).unwrap();
    eventually(|| {
        advance();
        let contents = outlive_backup::Contents::read(&store).unwrap();
        contents.catalogs().all(|it| it.until_ms() > after_step_4_ms)
    });
    follower.kill();

    new.ok(&["restore", place, "--all"]);
    for (name, run) in jobs {
        let step = join(&group(&new, name), 2)[0].step().unwrap();
        assert!(step >= 4, "{name} is at step {step}");
        run(&new, name, step + 1..step + 6);
        run(&new, name, step + 6..step + 7);
    }
}

#[test]
fn a_copy_follows_a_job_to_another_site() {
    let (here, there) = (World::with_media("64MiB"), World::with_media("64MiB"));
    let _servers = (here.serve(), there.serve());
    run(&here, "job", 1..3);
    let context = there.path("context.json").display().to_string();
    let mut copying = Process::start(here.command(["copy", "job", "--to", &context, "--follow", "--json"]));
    assert_eq!(copying.json_line()["sets"], 5);
    run(&here, "job", 3..30);
    let copy = group(&there, "job");
    eventually(|| copy.manifest().unwrap().is_some_and(|it| it.note == b"step 29"));
    run(&there, "job", 30..31);
    assert_eq!(copying.wait(), 8);
}

#[test]
fn a_job_goes_on_grows_and_resumes_without_one_of_three_hosts() {
    let site = Site::new(3);
    let (mut units, _manager) = site.start();
    let group = group(&site.world, "job");
    let mut job = join(&group, 2);
    let mut save = |step: u8, bytes: usize| {
        let saved = on_each(&mut job, |rank| rank.save(step.into(), &[&vec![step; bytes]]));
        saved.into_iter().for_each(Result::unwrap);
    };
    save(1, 1);
    for region in ["job", "job.0", "job.1"] {
        site.await_whole(region);
    }
    units.remove(site.host_of("job.1", false)).kill();
    save(2, 1);
    save(3, 2 << 20);
    for rank in join(&group, 2) {
        assert!(rank.shards(rank.number()).unwrap()[0].read_all().unwrap() == vec![3; 2 << 20]);
    }
}
