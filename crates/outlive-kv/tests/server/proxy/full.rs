//! What the sessions keep does not fill a pair, and a full one can be drained through the proxy.

use outlive::RegionSpec;
use outlive_kv::KvOptions;

use super::rig::Rig;
use crate::support::eventually;

fn small(options: &mut KvOptions) {
    options.pair.region = Some(RegionSpec::checkpoint(1 << 20).max_snapshot(64 << 10));
    options.pair.max_size = Some(1 << 20);
}

#[test]
fn a_new_client_drains_a_full_pair_through_a_takeover() {
    let mut rig = Rig::start_with(small, |_| {});
    let (mut producer, push) = (rig.client(), format!("RPUSH jobs {}", "j".repeat(1000)));
    let jobs = (0..)
        .find(|_| producer.ask(&push).starts_with("-OOM"))
        .expect("it gets full");
    let mut worker = rig.client();
    assert_eq!(worker.ask("BLPOP jobs 0").len(), "*2 jobs ".len() + 1000);
    rig.cable(0).hold_replies(true);
    worker.send("LPOP jobs");
    rig.await_reply("LLEN jobs", &format!(":{}", jobs - 2));
    rig.kill();
    assert_eq!(worker.receive().map(|job| job.len()), Some(1000));
    assert_eq!(worker.ask("LLEN jobs"), format!(":{}", jobs - 2));
}

#[test]
fn the_jobs_that_idle_workers_have_received_leave_the_state() {
    let rig = Rig::start_with(small, |_| {});
    let (mut direct, job) = (rig.direct(), "j".repeat(4000));
    let mut workers = Vec::from_iter((0..40).map(|_| rig.client()));
    for worker in &mut workers {
        eventually(|| (direct.ask(&format!("RPUSH jobs {job}")) == ":1").then_some(()));
        assert_eq!(worker.ask("BLPOP jobs 0").len(), "*2 jobs ".len() + job.len());
    }
    // Each of these fills a third of the journal, so that the state is measured.
    for _ in 0..6 {
        for _ in 0..70 {
            eventually(|| (direct.ask(&format!("SET k {job}")) == "+OK").then_some(()));
        }
    }
    assert!(direct.info("state_bytes") < 16 << 10);
}

#[test]
fn a_new_client_can_delete_for_as_long_as_a_direct_one() {
    let rig = Rig::start_with(small, |_| {});
    let (mut direct, push) = (rig.direct(), format!("RPUSH jobs {}", "j".repeat(1000)));
    direct.ask("XGROUP CREATE events group $ MKSTREAM");
    while !direct.ask(&push).starts_with("-OOM") {}
    // Deletions that free nothing use up the journal. Sessions are refused together with consumers.
    let waste = format!("LREM jobs 1 {}", "x".repeat(1000));
    while !direct.ask("XACK events group 1").starts_with("-OOM") {
        assert_eq!(direct.ask(&waste), ":0");
    }
    let mut client = rig.client();
    assert_eq!(client.ask("LPOP jobs").len(), 1000);
    assert_eq!(client.ask("DEL jobs"), ":1");
    // Room can return between a refused session and its write. The first write after that has one.
    rig.await_reply("SET k v", "+OK");
    assert_eq!(client.ask("SET k w"), "+OK");
    assert_eq!(direct.info("proxy_sessions"), 1);
}
