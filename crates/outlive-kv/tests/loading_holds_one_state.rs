//! A member holds its state once, however it comes to load it. The test plays the primary, so it
//! decides how long snapshot and journal are.

use std::io::BufRead;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Barrier, Mutex};
use std::time::{Duration, Instant};

use outlive::layers::{Content, Declaration};
use outlive::{OpenOptions, Primary, RegionSpec, TakeoverOptions};
use outlive_kv::{Kv, request};
use outlive_pair::batch::{self, Body, Entry, Record};
use outlive_pair::replica::Replica;
use outlive_pair::{Frozen, Member, Moment, PairConfig, ReplyBounds, Request, RestoreError, Role, Service};
use peak_alloc::PeakAlloc;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;
/// The allocator counts for all threads, so one test runs at a time.
static ALONE: Mutex<()> = Mutex::new(());

const VALUE_BYTES: usize = 256 << 10;
const KEYS: usize = 256;
const STATE_BYTES: usize = KEYS * VALUE_BYTES;
/// For the buffers of the member and of the unit. A second copy of anything would exceed it.
const SLACK_BYTES: usize = STATE_BYTES * 3 / 4;

/// While this is set, the next journalled request meets the test twice at [`GATE`].
static STALLS: AtomicBool = AtomicBool::new(false);
static GATE: Barrier = Barrier::new(2);

/// The store, which a test can stall. Each write as primary panics, and so causes a rollback.
#[derive(Default)]
struct Rigged(Kv);

impl Service for Rigged {
    fn is_read_only(&self, request: &[u8]) -> bool {
        self.0.is_read_only(request)
    }

    fn apply(&mut self, _: &[u8], _: Moment) -> Vec<u8> {
        // This prints no backtrace, whose symbols would count as memory.
        std::panic::resume_unwind(Box::new("a request that needs a rollback"))
    }

    fn follow(&mut self, request: &[u8], at: Moment) -> Result<Vec<u8>, RestoreError> {
        if STALLS.swap(false, Ordering::SeqCst) {
            GATE.wait();
            GATE.wait();
        }
        self.0.follow(request, at)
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

    fn freeze(&self) -> Option<Frozen> {
        self.0.freeze()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }

    fn restore_from(&mut self, snapshot: &mut dyn BufRead, bytes: u64) -> Result<(), RestoreError> {
        self.0.restore_from(snapshot, bytes)
    }
}

fn writes(letter: &str) -> impl Iterator<Item = Vec<u8>> {
    let value = letter.repeat(VALUE_BYTES);
    (0..KEYS).map(move |key| request::encode(&["HSET", &key.to_string(), "field", &value]).to_vec())
}

fn save(owner: &Primary, letter: &str) -> u64 {
    let mut kv = Kv::default();
    writes(letter).for_each(|write| drop(kv.apply(&write, Moment::default())));
    let snapshot = Replica::new(kv, ReplyBounds::default()).snapshot();
    owner
        .save(snapshot)
        .expect("begun")
        .wait()
        .expect("saved")
        .sequence
}

/// Overwrites the first `keys` in the journal. Returns the last sequence.
fn append(owner: &Primary, letter: &str, keys: usize) -> u64 {
    for write in writes(letter).take(keys) {
        let entries = vec![Entry::Plain(Body(&write))];
        let set = batch::encode(&Record::Requests { at_ms: 1, entries });
        owner.append(&set).expect("room").wait().expect("committed");
    }
    owner.last_sequence()
}

fn stall(owner: &Primary) {
    STALLS.store(true, Ordering::SeqCst);
    append(owner, "s", 1);
    GATE.wait();
}

fn eventually(mut is_done: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < Duration::from_secs(120), "it hangs");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Runs `act`, which may add so many bytes to the memory that is in use.
fn within<T>(what: &str, most_bytes: usize, act: impl FnOnce() -> T) -> T {
    ALLOCATOR.reset_peak_usage();
    let (before, result) = (ALLOCATOR.current_usage(), act());
    let added = ALLOCATOR.peak_usage().saturating_sub(before);
    println!("{what}: {} MiB", added >> 20);
    assert!(added <= most_bytes, "{what}: {added} bytes, above {most_bytes}");
    result
}

#[test]
fn a_member_never_holds_a_snapshot_a_journal_or_an_old_state_beside_its_state() {
    let _alone = ALONE.lock();
    let server = outlive_testing::Server::on_file("256MiB");
    let session = server.session().declaring(Declaration::of(Content::Pair));
    let spec = RegionSpec::checkpoint(220 << 20).max_snapshot(66 << 20);
    session.create("pair", &spec).unwrap();
    let start = |role| {
        let mut config = PairConfig::new("pair", "a:1", None);
        (config.suspect_after, config.max_size) = (Duration::from_secs(60), Some(220 << 20));
        let member = Member::start(server.session(), config, Rigged::default()).unwrap();
        eventually(|| member.role().role == role);
        member
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let call = |member: &Member, words: &[&str]| {
        runtime.block_on(member.call(Request::plain(request::encode(words).to_vec())))
    };
    let last_letter = |member: &Member| call(member, &["HGET", "255", "field"]).unwrap()[VALUE_BYTES];

    let owner = session.primary("pair", &OpenOptions::default()).unwrap();
    save(&owner, "a");
    append(&owner, "b", KEYS);
    let member = within("a standby starts", STATE_BYTES + SLACK_BYTES, || {
        start(Role::Backup)
    });

    stall(&owner);
    for letter in ["c", "d"] {
        save(&owner, letter);
        append(&owner, letter, KEYS);
    }
    within("it is overrun", SLACK_BYTES, || {
        GATE.wait();
        eventually(|| {
            member.metrics().sequence == owner.last_sequence() && member.role().role == Role::Backup
        });
    });

    stall(&owner);
    save(&owner, "e");
    append(&owner, "f", KEYS);
    owner.close().unwrap();
    // A standby counts as far behind only after a quarter of a second.
    std::thread::sleep(Duration::from_millis(250));
    within("it takes over from far behind", SLACK_BYTES, || {
        GATE.wait();
        eventually(|| member.role().role == Role::Primary);
    });
    assert_eq!(last_letter(&member), b'f');

    // The long journal has made the new primary begin a snapshot, which holds the old state.
    within("it rolls back", SLACK_BYTES, || {
        call(&member, &["DEL", "255"]).unwrap_err();
        assert_eq!(last_letter(&member), b'f');
    });

    runtime.block_on(member.leave());
    eventually(|| ALLOCATOR.current_usage() < STATE_BYTES / 2);
    let member = within("a primary starts", STATE_BYTES + SLACK_BYTES, || {
        start(Role::Primary)
    });
    assert_eq!(last_letter(&member), b'f');
    runtime.block_on(member.leave());
    eventually(|| ALLOCATOR.current_usage() < STATE_BYTES / 2);

    let mut backup = session.backup("pair").unwrap();
    backup.reread_at_most(1 << 20);
    let taken = within("a takeover has no cursor to continue from", SLACK_BYTES, || {
        backup.takeover(&TakeoverOptions::owner("b:2")).unwrap()
    });
    assert!(taken.must_reload && taken.unread.is_empty());
}

#[test]
fn one_large_collection_is_restored_without_a_second_copy() {
    let _alone = ALONE.lock();
    for command in [
        "RPUSH k #",
        "SADD k #",
        "HSET k # #",
        "ZADD k 1 #",
        "XADD k * f #",
    ] {
        let (mut kv, mut restored) = (Kv::default(), Kv::default());
        for number in 0..10_000 {
            let item = format!("{number:x>200}");
            let words: Vec<_> = command
                .split(' ')
                .map(|word| if word == "#" { &item } else { word })
                .collect();
            kv.apply(&request::encode(&words), Moment { unix_ms: 1 });
        }
        let snapshot = kv.snapshot();
        ALLOCATOR.reset_peak_usage();
        restored
            .restore_from(&mut &snapshot[..], snapshot.len() as u64)
            .unwrap();
        let passing = ALLOCATOR.peak_usage() - ALLOCATOR.current_usage();
        assert!(passing < snapshot.len() / 5, "{command}: {passing} bytes");
        assert!(restored == kv, "{command}");
    }
}

#[test]
fn a_length_beyond_the_snapshot_allocates_nothing() {
    let _alone = ALONE.lock();
    let key_of_4_gib = [1, 0, 1, 0xff, 0xff, 0xff, 0xff, 0x0f, b'k'];
    within("a wrong length", 1 << 20, || {
        Kv::default().restore(&key_of_4_gib).unwrap_err()
    });
}

#[test]
fn a_standby_catches_up_while_the_primary_is_filled_and_its_region_grows() {
    let _alone = ALONE.lock();
    let (server, before) = (
        outlive_testing::Server::in_memory("600MiB"),
        ALLOCATOR.current_usage(),
    );
    let start = |address| {
        let mut config = PairConfig::new("pair", address, Some(RegionSpec::checkpoint(32 << 20)));
        config.suspect_after = Duration::from_secs(60);
        Member::start(server.session(), config, Kv::default()).unwrap()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let call =
        |member: &Member, request: &[u8]| runtime.block_on(member.call(Request::plain(request))).unwrap();
    let (primary, began) = (start("a:1"), Instant::now());
    runtime.block_on(primary.settled());
    let (mut standby, mut count) = (None::<Member>, 0);
    for write in std::iter::repeat_with(|| writes("a").take(160)).flatten() {
        call(&primary, &write);
        count += 1;
        if count == 100 {
            standby = Some(start("b:2"));
        }
        if count >= 160 && standby.as_ref().is_some_and(|it| it.role().role == Role::Backup) {
            break;
        }
        assert!(began.elapsed() < Duration::from_secs(120), "it does not catch up");
    }
    let standby = standby.unwrap();
    runtime.block_on(primary.leave());
    eventually(|| standby.role().role == Role::Primary);
    assert_eq!(call(&standby, &request::encode(&["DBSIZE"])), b":160\r\n");
    runtime.block_on(standby.leave());
    // The next test must not see these states being freed.
    eventually(|| ALLOCATOR.current_usage() < before + STATE_BYTES / 2);
}
