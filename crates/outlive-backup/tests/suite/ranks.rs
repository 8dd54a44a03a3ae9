//! Checkpoints of several regions are backed up and restored as one.

use std::sync::Mutex;
use std::time::Duration;

use outlive::group::Group;
use outlive::writing::SaveOptions;
use outlive_backup::Error;
use outlive_testing::job::{join, on_each};

use crate::support::{NAME, Site, moment, noise, site, small};

#[test]
fn a_group_returns_under_another_name_and_can_go_on() {
    let (_server, site) = site();
    let step = |name, step: u8| {
        let group = Group::new(&site.session, name);
        let mut coordinator = group.coordinator().unwrap();
        let shards = [0, 1].map(|rank| group.member(rank.into()).save([vec![step, rank].into()]).unwrap());
        coordinator.commit(shards.into(), [step]).unwrap();
        group.member(0).save(["never committed".into()]).unwrap();
        moment()
    };
    let load = |name: &str| {
        let manifest = Group::new(&site.session, name).manifest().unwrap().unwrap();
        [0, 1].map(|rank| {
            let (shard, mut bytes) = (&manifest.shards[rank], [0; 2]);
            assert_eq!(shard.region, format!("{name}.{rank}"));
            site.session
                .backup(&shard.region)
                .unwrap()
                .read_range(shard.sequence, 0, &mut bytes)
                .unwrap();
            bytes
        })
    };
    let moments = [1, 2, 3, 4].map(|number| (step(NAME, number), site.back_up().unwrap()).0);
    site.times();
    site.restore(Some(moments[2]), "third").unwrap();
    assert_eq!(load("third"), [[3, 0], [3, 1]]);
    step("third", 9);
    assert_eq!((load("third"), load(NAME)), ([[9, 0], [9, 1]], [[4, 0], [4, 1]]));
}

#[test]
fn a_job_is_stored_though_it_overwrites_all_slots_during_each_request_to_the_store() {
    let (_server, site) = site();
    // Too large for a pack, so each shard needs a request.
    let shard = |step: u64, rank: u32| noise(2 * step + u64::from(rank), 3000).repeat(100);
    let job = Mutex::new(join(&Group::new(&site.session, NAME), 2));
    let overwrite = move |_| {
        on_each(job.lock().unwrap().iter_mut(), |rank| {
            let last = rank.step().unwrap_or(0);
            for step in last + 1..=last + 4 {
                rank.save(step, &[&shard(step, rank.number())]).unwrap();
            }
        });
        true
    };
    site.hooked(Duration::ZERO, overwrite).back_up().unwrap();
    site.restore(None, "again").unwrap();
    for rank in join(&Group::new(&site.session, "again"), 2) {
        let stored = rank.shards(rank.number()).unwrap()[0].read_all().unwrap();
        assert!(stored == shard(rank.step().unwrap(), rank.number()));
    }
}

fn save_rank(site: &Site, rank: u8) {
    let name = ["shop", "shop+rank1"][usize::from(rank)];
    site.session.create(name, &small()).unwrap();
    let options = SaveOptions::default().label(format!("step 1, rank {rank} of 2, save 0-ab"));
    site.own(name)
        .save_with([vec![rank].into()], &options)
        .unwrap()
        .wait()
        .unwrap();
}

#[test]
fn a_training_run_counts_only_with_all_its_ranks() {
    let (_server, site) = site();
    save_rank(&site, 0);
    assert!(matches!(site.back_up(), Err(Error::Incomplete(_))));
    save_rank(&site, 1);
    site.back_up().unwrap();
    site.restore(None, "again").unwrap();
    assert_eq!([site.read("again"), site.read("again+rank1")], [[0], [1]]);
}

#[test]
fn a_training_run_takes_its_best_model_along_also_if_that_comes_later() {
    let (_server, site) = site();
    (0..2).for_each(|rank| save_rank(&site, rank));
    site.back_up().unwrap();
    site.session.create("shop+trainer-best", &small()).unwrap();
    site.own("shop+trainer-best")
        .save("weights")
        .unwrap()
        .wait()
        .unwrap();
    site.own("shop").save("step 2").unwrap().wait().unwrap();
    site.back_up().unwrap();
    site.restore(None, "again").unwrap();
    assert_eq!(site.read("again+trainer-best"), b"weights");
}

#[test]
fn a_restore_removes_its_own_leftovers_and_nothing_else() {
    let (_server, site) = site();
    (0..2).for_each(|rank| save_rank(&site, rank));
    site.back_up().unwrap();
    for (name, left, is_free) in [
        ("a", &["a+rank1+restoring", "a+restoring"][..], true),
        ("b", &["b+rank1", "b+restored"], true),
        ("c", &["c+rank1"], false),
        ("d", &["d+restored", "d+rank1"], false),
        ("e", &["e"], false),
    ] {
        for region in left {
            site.session.create(region, &small()).unwrap();
            moment();
        }
        let restored = site.restore(None, name);
        let mut found = site.session.regions().unwrap();
        found.retain(|region| region.name.starts_with(name));
        assert_eq!(
            (restored.is_ok(), found.len()),
            (is_free, left.len()),
            "{restored:?}"
        );
        assert!(found.iter().all(|region| (region.generation > 0) == is_free));
    }
}

#[test]
fn a_lightning_run_counts_only_with_the_files_that_it_lists() {
    let (_server, site) = site();
    let save = |name, label, bytes: &'static str| {
        site.session.create(name, &small()).unwrap();
        let options = SaveOptions::default().label(label);
        site.own(name)
            .save_with([bytes.into()], &options)
            .unwrap()
            .wait()
            .unwrap();
    };
    save(NAME, "", "outlive.lightning 1\n[null, {\"/last.ckpt\": \"a\"}]");
    assert!(matches!(site.back_up(), Err(Error::Incomplete(_))));
    save("shop+file-00ff", "a", "weights");
    site.back_up().unwrap();
    site.restore(None, "again").unwrap();
    assert_eq!(site.read("again+file-00ff"), b"weights");
}
