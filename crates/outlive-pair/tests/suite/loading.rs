//! A large state is loaded as a stream, whatever happens to its region meanwhile.

use std::io::BufRead;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, RwLock};

use outlive::layers::{Content, Declaration};
use outlive::{OpenOptions, Primary, RegionSpec};
use outlive_pair::batch::{self, Body, Entry, Record};
use outlive_pair::replica::Replica;
use outlive_pair::{
    Member, Moment, Pair, PairConfig, ReplyBounds, Request, RestoreError, Role, Service, State,
};
use serde::{Deserialize, Deserializer, Serialize};

use crate::support::counter::Counter;
use crate::support::{Server, becomes, config, eventually, number, outside, settled, within};

/// More than a stream reads ahead.
const BALLAST: usize = 30 << 20;
const PAGE: [u8; 4096] = [0xba; 4096];

/// What a test sees of its service.
#[derive(Default)]
struct Probe {
    /// While it is locked, the service stops at a journalled request, and early in a stream.
    gate: RwLock<()>,
    arrivals: AtomicUsize,
    broken_streams: AtomicUsize,
    wrong_pages: AtomicUsize,
    resets: AtomicUsize,
    longest_slice: AtomicUsize,
}

impl Probe {
    fn pass(&self) {
        self.arrivals.fetch_add(1, SeqCst);
        drop(self.gate.read());
    }

    async fn await_arrivals(&self, count: usize) {
        eventually(|| (self.arrivals.load(SeqCst) >= count).then_some(())).await;
    }
}

/// A counter that restores from a stream, and carelessly ignores its errors.
struct Streaming(Counter, Arc<Probe>);

impl Service for Streaming {
    fn is_read_only(&self, request: &[u8]) -> bool {
        self.0.is_read_only(request)
    }

    fn apply(&mut self, request: &[u8], at: Moment) -> Vec<u8> {
        self.1.pass();
        self.0.apply(request, at)
    }

    fn query(&self, request: &[u8], at: Moment) -> Vec<u8> {
        self.0.query(request, at)
    }

    fn replays_alike(&self) -> bool {
        true
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.1.resets.fetch_add(1, SeqCst);
        self.1.longest_slice.fetch_max(snapshot.len(), SeqCst);
        self.0.restore(snapshot)
    }

    fn restore_from(&mut self, snapshot: &mut dyn BufRead, bytes: u64) -> Result<(), RestoreError> {
        let (mut value, mut page) = ([0; 8], PAGE);
        snapshot.read_exact(&mut value).map_err(RestoreError::new)?;
        self.1.pass();
        for _ in 0..bytes / PAGE.len() as u64 {
            if snapshot.read_exact(&mut page).is_err() {
                self.1.broken_streams.fetch_add(1, SeqCst);
                return Ok(());
            }
            self.1.wrong_pages.fetch_add(usize::from(page != PAGE), SeqCst);
        }
        self.0.restore(&value)
    }
}

/// A region whose first owner is the test.
struct Lab {
    server: outlive_testing::Server,
    probe: Arc<Probe>,
}

impl Lab {
    fn start() -> (Self, Primary) {
        Self::on(outlive_testing::Server::on_file("80MiB"))
    }

    fn on(server: outlive_testing::Server) -> (Self, Primary) {
        let session = server.session().declaring(Declaration::of(Content::Pair));
        let spec = RegionSpec::checkpoint(66 << 20).max_snapshot(32 << 20);
        outside(|| session.create("pair", &spec)).expect("created");
        let owner = outside(|| session.primary("pair", &OpenOptions::default())).expect("opened");
        save(&owner, 1);
        let probe = Arc::default();
        (Self { server, probe }, owner)
    }

    fn member(&self) -> Member {
        let service = Streaming(Counter::default(), Arc::clone(&self.probe));
        let mut config = config("pair", "a:1");
        config.max_size = Some(66 << 20);
        // A takeover then mostly finds unread sets.
        config.follow_every = std::time::Duration::from_millis(150);
        Member::start(self.server.session(), config, service).expect("a member")
    }

    /// Changes a byte in each tenth mebibyte of ballast on the medium.
    fn damage(&self) {
        let medium = std::fs::File::options()
            .read(true)
            .write(true)
            .open(self.server.medium());
        let (medium, mut page) = (medium.expect("a medium"), PAGE);
        let offsets = (0..80).map(|mib| mib << 20);
        let ballast = offsets.filter(|at| medium.read_exact_at(&mut page, *at).is_ok() && page == PAGE);
        for at in ballast.skip(15).step_by(10) {
            medium.write_all_at(&[0], at).expect("written");
        }
    }
}

fn save(owner: &Primary, value: i64) {
    let mut counter = Counter::default();
    for request in [format!("add {value}"), format!("fill {BALLAST}")] {
        counter.apply(request.as_bytes(), Moment::default());
    }
    let snapshot = Replica::new(Streaming(counter, Arc::default()), ReplyBounds::default()).snapshot();
    outside(|| owner.save(snapshot)?.wait()).expect("saved");
}

/// Journals `add 1` so often, in 100 kB each.
fn add(owner: &Primary, times: usize) {
    let request = format!("add 1 {}", " ".repeat(100_000));
    let entries = vec![Entry::Plain(Body(request.as_bytes()))];
    let set = batch::encode(&Record::Requests { at_ms: 1, entries });
    for _ in 0..times {
        outside(|| owner.append(&set)?.wait()).expect("appended");
    }
}

fn close(owner: Primary) {
    outside(|| owner.close()).expect("closed");
}

async fn serves(member: &Member, value: i64) {
    becomes(member, Role::Primary).await;
    assert_eq!(number(member, Request::plain("get")).await, Ok(value));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_standby_begins_again_if_its_snapshot_is_overwritten() {
    let (lab, owner) = Lab::start();
    let (closed, member) = (lab.probe.gate.write(), lab.member());
    lab.probe.await_arrivals(1).await;
    // The same ballast would still verify, so the slot that is being read gets other bytes.
    for _ in 0..2 {
        outside(|| owner.save(vec![0; BALLAST])?.wait()).unwrap();
    }
    save(&owner, 10);
    add(&owner, 2);
    drop(closed);
    settled(&member, Role::Backup).await;
    close(owner);
    serves(&member, 12).await;
    assert_eq!(lab.probe.broken_streams.load(SeqCst), 1);
    assert_eq!(lab.probe.wrong_pages.load(SeqCst), 0);
    assert_eq!(lab.probe.longest_slice.load(SeqCst), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_standby_begins_again_if_the_journal_behind_its_snapshot_is_overwritten() {
    let (lab, owner) = Lab::start();
    let (closed, member) = (lab.probe.gate.write(), lab.member());
    lab.probe.await_arrivals(1).await;
    add(&owner, 15);
    save(&owner, 16);
    add(&owner, 15);
    drop(closed);
    settled(&member, Role::Backup).await;
    close(owner);
    serves(&member, 31).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_stream_continues_after_a_restart_of_the_server() {
    let (mut lab, owner) = Lab::start();
    add(&owner, 2);
    close(owner);
    let (closed, member) = (lab.probe.gate.write(), lab.member());
    lab.probe.await_arrivals(1).await;
    outside(|| lab.server.restart());
    drop(closed);
    serves(&member, 3).await;
    assert_eq!(lab.probe.broken_streams.load(SeqCst), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_standby_whose_stream_is_cut_off_loads_again() {
    let (mut lab, owner) = Lab::start();
    let (closed, member) = (lab.probe.gate.write(), lab.member());
    lab.probe.await_arrivals(1).await;
    close(owner);
    outside(|| lab.server.stop());
    drop(closed);
    eventually(|| (lab.probe.broken_streams.load(SeqCst) == 1).then_some(())).await;
    outside(|| lab.server.resume());
    serves(&member, 1).await;
    assert_eq!(lab.probe.longest_slice.load(SeqCst), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_member_leaves_in_the_middle_of_a_load() {
    for is_owner in [false, true] {
        let (lab, owner) = Lab::start();
        let mut owner = Some(owner);
        owner.take_if(|_| is_owner).into_iter().for_each(close);
        let (closed, member) = (lab.probe.gate.write(), lab.member());
        lab.probe.await_arrivals(1).await;
        assert!(member.waits_for().is_some());
        let (left, ()) = tokio::join!(biased; within(member.leave()), async { drop(closed) });
        assert_eq!((left.role, left.stopped), (Role::Stopped, None));
        assert_eq!(lab.probe.broken_streams.load(SeqCst), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn an_owner_sends_heartbeats_while_it_loads() {
    let (lab, owner) = Lab::start();
    close(owner);
    let (closed, member) = (lab.probe.gate.write(), lab.member());
    lab.probe.await_arrivals(1).await;
    let session = lab.server.session();
    let mut standby = outside(|| session.backup("pair")).unwrap();
    let mut heartbeat = || outside(|| standby.last_heartbeat_ms()).unwrap();
    for _ in 0..3 {
        let last = heartbeat();
        eventually(|| (heartbeat() > last).then_some(())).await;
    }
    drop(closed);
    serves(&member, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn damaged_bytes_reach_no_service_and_are_named_as_damage() {
    let (lab, _owner) = Lab::start();
    lab.damage();
    let why = within(lab.member().settled()).await.stopped.unwrap();
    assert!(
        why.contains("corrupt") && !why.contains("cannot restore"),
        "{why}"
    );
    assert_eq!(lab.probe.broken_streams.load(SeqCst), 1);
    assert_eq!(lab.probe.wrong_pages.load(SeqCst), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn an_overrun_standby_keeps_its_state_while_the_newer_snapshot_is_damaged() {
    let (lab, owner) = Lab::start();
    let member = lab.member();
    settled(&member, Role::Backup).await;
    let (closed, resets) = (lab.probe.gate.write(), lab.probe.resets.load(SeqCst));
    add(&owner, 1);
    lab.probe.await_arrivals(2).await;
    add(&owner, 15);
    save(&owner, 17);
    add(&owner, 15);
    lab.damage();
    drop(closed);
    becomes(&member, Role::Holding).await;
    assert_eq!(lab.probe.resets.load(SeqCst), resets);
    save(&owner, 32);
    becomes(&member, Role::Backup).await;
    close(owner);
    serves(&member, 32).await;
    assert_eq!(lab.probe.longest_slice.load(SeqCst), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn an_owner_reads_a_volatile_region_whole_before_it_drops_its_state() {
    let (lab, owner) = Lab::on(outlive_testing::Server::in_memory("80MiB"));
    close(owner);
    let member = lab.member();
    serves(&member, 1).await;
    assert_eq!(lab.probe.longest_slice.load(SeqCst), 0);
    number(&member, Request::plain("crash")).await.unwrap_err();
    serves(&member, 1).await;
    assert_eq!(lab.probe.longest_slice.load(SeqCst), 8 + BALLAST);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_snapshot_that_is_refused_stops_the_member_unless_it_was_cleared() {
    let (lab, owner) = Lab::start();
    outside(|| owner.save(vec![0xff; 5 << 20])?.wait()).unwrap();
    let why = within(lab.member().settled()).await.stopped.unwrap();
    assert!(why.contains("255"), "{why}");
    outside(|| owner.clear()?.wait()).unwrap();
    add(&owner, 2);
    close(owner);
    serves(&lab.member(), 2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_takeover_at_a_restarted_server_misses_no_set_and_holds_no_snapshot() {
    let (mut lab, owner) = Lab::start();
    let member = lab.member();
    settled(&member, Role::Backup).await;
    outside(|| lab.server.restart());
    for _ in 0..15 {
        add(&owner, 1);
        eventually(|| (member.metrics().sequence == owner.last_sequence()).then_some(())).await;
    }
    add(&owner, 1);
    close(owner);
    serves(&member, 17).await;
    assert_eq!(lab.probe.longest_slice.load(SeqCst), 0);
}

fn roomy(advertise: &str) -> PairConfig {
    let mut config = config("pair", advertise);
    config.region = Some(RegionSpec::checkpoint(40 << 20).max_snapshot(16 << 20));
    config
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_service_that_only_restores_slices_hands_a_large_state_back_and_forth() {
    let server = Server::start();
    let first = server.member_with(roomy("a:1"));
    settled(&first, Role::Primary).await;
    let members = [first, server.member_with(roomy("b:2"))];
    for (turn, value) in [(0, 1), (1, 2), (0, 3)] {
        let (primary, standby) = (&members[turn], &members[1 - turn]);
        becomes(standby, Role::Backup).await;
        number(primary, Request::plain("fill 5000000")).await.unwrap();
        number(primary, Request::plain("add 1")).await.unwrap();
        within(primary.switchover()).await.unwrap();
        serves(standby, value).await;
        assert!(standby.metrics().state_bytes > 5_000_000);
    }
}

/// A text whose `Deserialize` needs the whole snapshot if it `BORROWS`.
#[derive(Clone, Default, PartialEq, Serialize)]
struct Text<const BORROWS: bool>(String);

impl<'de, const BORROWS: bool> Deserialize<'de> for Text<BORROWS> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match BORROWS {
            true => <&str>::deserialize(from).map(|text| Self(text.to_owned())),
            false => String::deserialize(from).map(Self),
        }
    }
}

impl<const BORROWS: bool> State for Text<BORROWS> {
    type Command = String;
    type Query = ();
    type Reply = usize;

    const REPLAYS_ALIKE: bool = true;

    fn apply(&mut self, more: String, _at: Moment) -> usize {
        self.0 += &more;
        self.0.len()
    }

    fn query(&self, (): (), _at: Moment) -> usize {
        self.0.len()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_large_typed_state_loads_even_if_it_borrows_from_its_snapshot() {
    let server = Server::start();
    let first = Pair::<Text<false>>::join_with(server.session(), roomy("a:1"))
        .await
        .unwrap();
    let client = first.open_session().await.unwrap();
    for number in 1..=100 {
        first.call(client, number, "x".repeat(60_000)).await.unwrap();
    }
    eventually(|| (first.metrics().snapshots > 0).then_some(())).await;
    first.leave().await;
    let streams = Pair::<Text<false>>::join_with(server.session(), roomy("a:1"))
        .await
        .unwrap();
    assert_eq!(streams.query(()).await.unwrap(), 6_000_000);
    streams.leave().await;
    let borrows = Pair::<Text<true>>::join_with(server.session(), roomy("a:1"))
        .await
        .unwrap();
    assert_eq!(borrows.query(()).await.unwrap(), 6_000_000);
}
