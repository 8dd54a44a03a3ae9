//! Many threads append to one primary. Commits follow the order of sequences and share flushes.

use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use outlive::{Level, OpenOptions, RegionSpec};

use crate::support::{Device, Server};

#[test]
#[ignore = "long"]
fn threads_share_flushes_and_lose_nothing() {
    const THREADS: u8 = 8;
    const SETS: u8 = 100;
    let server = Server::on_file("32MiB");
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(8 << 20))
        .expect("created");
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    let flushes = || session.status().expect("status").units[0].flushes;
    let before = flushes();
    let mut receipts: Vec<_> = thread::scope(|scope| {
        let writers: Vec<_> = (0..THREADS)
            .map(|thread| {
                let primary = &primary;
                scope.spawn(move || {
                    let receipts: Vec<_> = (0..SETS)
                        .map(|number| {
                            primary
                                .append([thread, number])
                                .expect("appended")
                                .wait()
                                .expect("committed")
                        })
                        .collect();
                    assert!(
                        receipts
                            .windows(2)
                            .all(|pair| pair[0].sequence < pair[1].sequence)
                    );
                    receipts
                })
            })
            .collect();
        writers
            .into_iter()
            .flat_map(|writer| writer.join().expect("no panic"))
            .collect()
    });
    let commits = u64::from(THREADS) * u64::from(SETS);
    let used = flushes() - before;
    assert!(used < commits, "{used} flushes for {commits} commits");
    receipts.sort_by_key(|receipt| receipt.sequence);
    assert!(
        receipts
            .iter()
            .all(|receipt| receipt.level == Level::Persistent && receipt.method.is_some())
    );
    assert_eq!(primary.committed(), receipts.last().expect("some").sequence);
    let sets = session.backup("r").expect("opened").read_all().expect("read");
    assert_eq!(
        sets.updates.iter().map(|set| set.sequence).collect::<Vec<_>>(),
        receipts
            .iter()
            .map(|receipt| receipt.sequence)
            .collect::<Vec<_>>()
    );
}

/// A flush waits briefly for writers that have just committed. If they do not come, it must be sent
/// soon anyway, and not only when the waiting thread's block on the connection times out.
#[test]
#[ignore = "long"]
fn a_thread_that_commits_alone_after_others_is_not_forgotten() {
    const THREADS: usize = 3;
    const ROUNDS: usize = 300;
    const FORGOTTEN: Duration = Duration::from_millis(45);
    // Tolerance for a busy machine: now and then a thread waits this long for a processor, even if
    // none of the looks does.
    const BUSY: usize = 5;
    let (device, server) = Device::new(32 << 20);
    device.media().slow_down(Duration::from_millis(1));
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(8 << 20))
        .expect("created");
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    let commit = || {
        primary
            .append([0; 64])
            .expect("appended")
            .wait()
            .expect("committed")
    };
    let mut reader = session.raw_reader("r").expect("opened");
    let mut look = || {
        let began = Instant::now();
        reader.read(0, &mut [0; 64]).expect("read");
        began.elapsed()
    };
    let together = Barrier::new(THREADS);
    let (forgotten, delayed) = thread::scope(|scope| {
        for _ in 1..THREADS {
            scope.spawn(|| {
                for _ in 0..ROUNDS {
                    together.wait();
                    commit();
                }
            });
        }
        let (mut forgotten, mut delayed) = (0, 0);
        for _ in 0..ROUNDS {
            together.wait();
            commit();
            forgotten += usize::from(commit().took > FORGOTTEN);
            // These reads wait for no other thread, so only the machine can delay them.
            delayed += (0..8).filter(|_| look() > FORGOTTEN).count();
        }
        (forgotten, delayed)
    });
    assert!(
        forgotten <= delayed + BUSY,
        "{forgotten} of {ROUNDS} commits, and {delayed} looks that wait for nobody"
    );
}

#[test]
#[ignore = "long"]
fn a_commit_is_there_only_when_all_before_it_are() {
    let server = Server::on_file("32MiB");
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(8 << 20))
        .expect("created");
    let primary = session.primary("r", &OpenOptions::default()).expect("opened");
    let commits: Vec<_> = (0..500u32)
        .map(|number| primary.append(number.to_le_bytes()).expect("appended"))
        .collect();
    let middle = commits[250].sequence();
    let receipt = commits[250]
        .wait_for(Duration::from_secs(30))
        .expect("committed")
        .expect("in time");
    assert_eq!(receipt.sequence, middle);
    assert!(primary.committed() >= middle);
    for commit in &commits[..250] {
        let done = commit.wait_for(Duration::ZERO).expect("committed");
        assert!(done.is_some(), "it was acknowledged after one behind it");
    }
    let last = commits[499].wait_for(Duration::MAX).expect("committed");
    assert!(last.is_some(), "for ever is long enough");
}
