//! A change of roles does no work that grows with the state, if editions replay alike.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use outlive::{OpenOptions, RegionSpec};
use outlive_pair::{Frozen, Member, Moment, Request, RestoreError, Role, Service};
use tokio::sync::RwLock;

use crate::support::{Server, becomes, config, eventually, number, outside, settled, within};

const STATE_BYTES: usize = 6 << 20;
const SLOT_BYTES: u64 = 16 << 20;

/// What a test sees of a member's service.
#[derive(Default)]
struct Probe {
    loaded_bytes: AtomicU64,
    half_written: AtomicU64,
    /// Snapshots go on until their writer fails.
    is_endless: AtomicBool,
    /// Snapshots stop half-way while the test holds this.
    gate: RwLock<()>,
}

/// Counts requests, and has large snapshots.
struct Large(i64, Arc<Probe>);

impl Service for Large {
    fn is_read_only(&self, request: &[u8]) -> bool {
        request.is_empty()
    }

    fn apply(&mut self, request: &[u8], at: Moment) -> Vec<u8> {
        self.0 += 1;
        self.query(request, at)
    }

    fn query(&self, _request: &[u8], _at: Moment) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }

    fn replays_alike(&self) -> bool {
        true
    }

    fn snapshot(&self) -> Vec<u8> {
        [&self.0.to_le_bytes()[..], &vec![7; STATE_BYTES]].concat()
    }

    fn freeze(&self) -> Option<Frozen> {
        let (bytes, probe, calls) = (self.snapshot(), Arc::clone(&self.1), AtomicU64::new(0));
        Some(Frozen::new(move |to| {
            while probe.is_endless.load(Ordering::Relaxed) {
                to.write_all(&bytes)?;
                std::thread::yield_now();
            }
            to.write_all(&bytes[..STATE_BYTES / 2])?;
            // The first call only measures the state.
            if calls.fetch_add(1, Ordering::Relaxed) > 0 {
                probe.half_written.fetch_add(1, Ordering::Relaxed);
                drop(probe.gate.blocking_read());
            }
            to.write_all(&bytes[STATE_BYTES / 2..])
        }))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.1
            .loaded_bytes
            .fetch_add(snapshot.len() as u64, Ordering::Relaxed);
        self.0 = snapshot.first_chunk().copied().map_or(0, i64::from_le_bytes);
        Ok(())
    }
}

async fn join(server: &Server, address: &str, role: Role) -> (Member, Arc<Probe>) {
    let mut config = config("pair", address);
    let size = 2 * SLOT_BYTES + (1 << 20);
    config.region = Some(RegionSpec::checkpoint(size).max_snapshot(SLOT_BYTES));
    config.max_size = Some(size);
    let probe = Arc::new(Probe::default());
    let member = Member::start(server.session(), config, Large(0, Arc::clone(&probe))).expect("a member");
    settled(&member, role).await;
    (member, probe)
}

async fn add(member: &Member) -> i64 {
    number(member, Request::plain(vec![b'+'; 10_000]))
        .await
        .expect("served")
}

/// Adds until the journal is so full, or a snapshot has emptied it. Returns the last count.
async fn fill(member: &Member, percent: u64) -> i64 {
    let snapshots = member.metrics().snapshots;
    loop {
        let (count, metrics) = (add(member).await, member.metrics());
        if 100 * metrics.journal_used_bytes >= percent * metrics.journal_capacity_bytes
            || metrics.snapshots > snapshots
        {
            return count;
        }
    }
}

async fn save(member: &Member) -> i64 {
    let snapshots = member.metrics().snapshots;
    let count = fill(member, 50).await;
    eventually(|| (member.metrics().snapshots > snapshots).then_some(())).await;
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_or_a_stop_does_not_wait_for_a_snapshot_and_the_successor_repeats_it() {
    for leaves in [false, true] {
        let server = Server::start();
        let (first, probe) = join(&server, "a:1", Role::Primary).await;
        let (second, _) = join(&server, "b:2", Role::Backup).await;
        let _gate = probe.gate.write().await;
        let count = fill(&first, 50).await;
        eventually(|| (probe.half_written.load(Ordering::Relaxed) > 0).then_some(())).await;
        if leaves {
            within(first.ready_to_leave()).await;
            assert_eq!(within(first.leave()).await.stopped, None);
        } else {
            within(first.switchover()).await.expect("handed over");
        }
        becomes(&second, Role::Primary).await;
        assert_eq!(add(&second).await, count + 1);
        eventually(|| (second.metrics().snapshots > 0).then_some(())).await;
        assert_eq!(first.metrics().snapshots, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_whose_journal_is_short_of_room_serves_until_its_snapshot_has_ended() {
    let server = Server::start();
    let (first, probe) = join(&server, "a:1", Role::Primary).await;
    let (second, _) = join(&server, "b:2", Role::Backup).await;
    let gate = probe.gate.write().await;
    let count = fill(&first, 67).await;
    let ready = async {
        first.ready_to_leave().await;
        assert_eq!(first.metrics().snapshots, 1);
    };
    let served = async {
        assert_eq!(add(&first).await, count + 1);
        drop(gate);
    };
    let all = within(async { tokio::join!(first.switchover(), ready, served) }).await;
    all.0.expect("handed over");
    becomes(&second, Role::Primary).await;
    assert_eq!(add(&second).await, count + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_primary_follows_and_serves_again_without_reading_the_snapshot() {
    let server = Server::start();
    let (first, probe) = join(&server, "a:1", Role::Primary).await;
    let mut count = save(&first).await;
    let (second, _) = join(&server, "b:2", Role::Backup).await;
    for (old, new) in [(&first, &second), (&second, &first), (&first, &second)] {
        let before = server.unit().totals().bytes_read;
        within(old.switchover()).await.expect("handed over");
        becomes(new, Role::Primary).await;
        becomes(old, Role::Backup).await;
        let read = server.unit().totals().bytes_read - before;
        assert!(before > 0 && read < STATE_BYTES as u64 / 2, "{read} bytes");
        count += 1;
        assert_eq!(add(new).await, count);
    }
    assert_eq!(probe.loaded_bytes.load(Ordering::Relaxed), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handover_directly_after_a_restart_of_the_server_loads_nothing() {
    let mut server = Server::start();
    let (first, _) = join(&server, "a:1", Role::Primary).await;
    let count = save(&first).await;
    let (second, probe) = join(&server, "b:2", Role::Backup).await;
    probe.loaded_bytes.store(0, Ordering::Relaxed);
    outside(|| server.restart());
    within(first.leave()).await;
    becomes(&second, Role::Primary).await;
    assert_eq!(add(&second).await, count + 1);
    assert_eq!(probe.loaded_bytes.load(Ordering::Relaxed), 0);
    assert_eq!(second.metrics().takeovers, 1, "it has kept its takeover");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handover_releases_a_frozen_state_that_is_still_being_measured() {
    let server = Server::start();
    let (member, probe) = join(&server, "a:1", Role::Primary).await;
    probe.is_endless.store(true, Ordering::Relaxed);
    fill(&member, 50).await;
    assert_eq!(Arc::strong_count(&probe), 3, "test, service and frozen state");
    within(member.leave()).await;
    eventually(|| (Arc::strong_count(&probe) == 1).then_some(())).await;
}

/// Replaces the primary without its consent.
fn fence(server: &Server) -> outlive::Primary {
    let options = OpenOptions {
        take_over: true,
        ..OpenOptions::default()
    };
    let session = server
        .session()
        .declaring(outlive::layers::Declaration::of(outlive::layers::Content::Pair));
    session.primary("pair", &options).expect("taken")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_is_fenced_with_everything_committed_keeps_its_state() {
    let server = Server::start();
    let (member, probe) = join(&server, "a:1", Role::Primary).await;
    let count = save(&member).await;
    let other = fence(&server);
    becomes(&member, Role::Backup).await;
    drop(other);
    becomes(&member, Role::Primary).await;
    assert_eq!(add(&member).await, count + 1);
    assert_eq!(probe.loaded_bytes.load(Ordering::Relaxed), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_that_inherits_a_fresh_snapshot_saves_a_whole_one_of_its_own() {
    let server = Server::start();
    let (first, _) = join(&server, "a:1", Role::Primary).await;
    // This backup polls too rarely to verify a snapshot, and its heartbeats verify little.
    let mut slow = config("pair", "b:2");
    (slow.follow_every, slow.heartbeat) = (slow.suspect_after / 20, slow.suspect_after / 5);
    save(&first).await;
    let second = Member::start(server.session(), slow, Large(0, Arc::default())).expect("a member");
    settled(&second, Role::Backup).await;
    save(&first).await;
    eventually(|| (second.metrics().sequence >= first.metrics().sequence).then_some(())).await;
    within(first.leave()).await;
    becomes(&second, Role::Primary).await;
    let count = fill(&second, 60).await;
    eventually(|| (second.metrics().snapshots > 0).then_some(())).await;
    within(second.leave()).await;
    let (third, _) = join(&server, "c:3", Role::Primary).await;
    assert_eq!(add(&third).await, count + 1);
}
