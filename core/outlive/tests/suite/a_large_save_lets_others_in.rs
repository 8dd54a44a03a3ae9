//! Appends continue while a large state is saved, however fast the unit answers.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::{Duration, Instant};

use outlive::{Commit, OpenOptions, RegionSpec};

use crate::support::{Interrupted, Interruption, Server};

const STATE_BYTES: usize = 64 << 20;
/// The unit checks such a state in 128 steps. These are an early and a late one.
const EARLY_LOOK: u32 = 10;
const LATE_LOOK: u32 = 120;
/// Within this time an append must win the lock at least once. Each save releases it several times.
const PATIENCE: Duration = Duration::from_secs(60);

/// Number of appends begun and committed: now, and at the unit's early and late check of the state.
#[derive(Default)]
struct Appends {
    begun: AtomicU64,
    done: AtomicU64,
    begun_early: AtomicU64,
    done_late: AtomicU64,
}

#[test]
#[ignore = "long"]
fn an_append_is_committed_while_a_large_state_is_on_its_way() {
    let server = Server::in_memory("192MiB");
    let (session, interruption) = Interrupted::session(&server);
    let spec = RegionSpec::checkpoint(144 << 20).max_snapshot(STATE_BYTES as u64);
    session.create("large", &spec).unwrap();
    let primary = session.primary("large", &OpenOptions::default()).unwrap();
    // The thread that drives the connection always finds more to do.
    interruption.answer_immediately();
    let appends = Arc::new(Appends::default());
    let began = Instant::now();
    let mut is_seen = false;
    while !is_seen && began.elapsed() < PATIENCE {
        note(&appends, &interruption);
        let (begin, is_saved) = (Barrier::new(2), AtomicBool::new(false));
        thread::scope(|scope| {
            scope.spawn(|| {
                begin.wait();
                while !is_saved.load(Ordering::Acquire) {
                    appends.begun.fetch_add(1, Ordering::AcqRel);
                    primary.append(b"small").unwrap().wait().unwrap();
                    appends.done.fetch_add(1, Ordering::AcqRel);
                }
            });
            begin.wait();
            let saved = primary.save(vec![7; STATE_BYTES]).and_then(Commit::wait);
            is_saved.store(true, Ordering::Release);
            saved.unwrap();
        });
        // Appends begun before the early check may have been committed before it. If more are done
        // by the late check, one of them was begun and committed in between.
        is_seen = appends.done_late.load(Ordering::Acquire) > appends.begun_early.load(Ordering::Acquire);
    }
    assert!(
        is_seen,
        "no append was committed between a save's first part and its last"
    );
}

/// Records the number of appends at the unit's early and late check of the next state.
fn note(appends: &Arc<Appends>, interruption: &Interruption) {
    let (early, late, next) = (Arc::clone(appends), Arc::clone(appends), interruption.clone());
    interruption.before(EARLY_LOOK, move || {
        early
            .begun_early
            .store(early.begun.load(Ordering::Acquire), Ordering::Release);
        next.before(LATE_LOOK - EARLY_LOOK, move || {
            late.done_late
                .store(late.done.load(Ordering::Acquire), Ordering::Release);
            Ok(())
        });
        Ok(())
    });
}
