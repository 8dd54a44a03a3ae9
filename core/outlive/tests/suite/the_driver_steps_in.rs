//! The primary's own thread finishes what its caller has begun and then left alone.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use outlive::{Commit, OpenOptions, Primary, Receipt, RegionSpec};

use crate::support::Server;

/// Counts its wake-ups, and unparks the thread that made it.
struct Alarm(Thread, AtomicUsize);

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.1.fetch_add(1, Ordering::SeqCst);
        self.0.unpark();
    }
}

/// Polls only when it is woken, as an executor does.
fn await_woken(mut commit: Commit) -> Receipt {
    let alarm = Arc::new(Alarm(thread::current(), AtomicUsize::new(0)));
    let waker = Waker::from(Arc::clone(&alarm));
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let before = alarm.1.load(Ordering::SeqCst);
        if let Poll::Ready(receipt) = Pin::new(&mut commit).poll(&mut Context::from_waker(&waker)) {
            return receipt.expect("committed");
        }
        while alarm.1.load(Ordering::SeqCst) == before {
            let left = deadline.checked_duration_since(Instant::now());
            thread::park_timeout(left.expect("the future is woken"));
        }
    }
}

/// A primary whose heartbeats wake no thread during a test.
fn without_heartbeats(server: &Server) -> Primary {
    let session = server.session();
    session
        .create("r", &RegionSpec::checkpoint(1 << 20))
        .expect("created");
    let options = OpenOptions {
        heartbeat: Duration::from_secs(3600),
        ..OpenOptions::default()
    };
    session.primary("r", &options).expect("opened")
}

#[test]
fn a_future_that_is_polled_once_holds_up_no_other() {
    let server = Server::on_file("32MiB");
    let primary = without_heartbeats(&server);
    for round in 0..40 {
        let mut first = Some(primary.append(b"first").expect("appended"));
        let polled = first.as_mut().map(Pin::new).expect("it is there");
        let _ = polled.poll(&mut Context::from_waker(Waker::noop()));
        let second = primary.append(b"second").expect("appended");
        first.take_if(|_| round % 2 == 0);
        assert_eq!(await_woken(second).bytes, 6);
    }
}

#[test]
fn a_save_that_nobody_waits_for_is_finished() {
    let server = Server::on_file("32MiB");
    let primary = without_heartbeats(&server);
    let mut backup = server.session().backup("r").expect("opened");
    let deadline = Instant::now() + Duration::from_secs(60);
    for round in 0..20 {
        let sequence = primary.save(vec![round; 100]).expect("begun").sequence();
        while backup.read_all().expect("read").last_sequence() < sequence {
            assert!(Instant::now() < deadline, "save {round} makes no progress");
        }
    }
}
