//! An endpoint that keeps unsent bytes, connected to a target that reads nothing for a while: no
//! post waits, and nothing is lost or reordered.

use std::io::{IoSlice, Read};
use std::net::TcpListener;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use outlive_fabric::conformance::Line;
use outlive_fabric::tcp::{
    ConnectOptions, DataCertificate, Encryption, Limits, Listener, TcpEndpoint, TlsPolicy, connect,
};
use outlive_fabric::testing::line::TcpLine;
use outlive_fabric::testing::{KEY, Memory, TestTarget, noise, raw};
use outlive_fabric::{Admission, Completion, Endpoint, FabricError, Outcome, Rights, SessionInfo};

const PATIENCE: Duration = Duration::from_secs(30);
/// More than the sockets between the endpoint and its target hold.
const LEN: usize = 16 << 20;
/// 16 MiB in writes of this size are as many operations as the window holds.
const SMALL: usize = 4 << 10;
const LARGE: usize = 1 << 20;

struct Bench {
    target: Arc<TestTarget>,
    line: TcpLine,
    endpoint: TcpEndpoint,
    _listener: Listener,
}

impl Bench {
    fn new(is_encrypted: bool, options: ConnectOptions) -> Self {
        let target = TestTarget::new(Memory::new(LEN, true));
        let admission: Arc<dyn Admission> = Arc::<TestTarget>::clone(&target);
        let certificate = DataCertificate::ephemeral().expect("made");
        let tls = is_encrypted.then(|| certificate.pinned());
        let encryption = Encryption {
            policy: TlsPolicy::Allow,
            certificate,
        };
        let listener = Listener::bind_with(
            "127.0.0.1:0",
            admission,
            Limits::default(),
            Some(encryption),
            None,
        );
        let listener = listener.expect("loopback can be bound");
        let line = TcpLine::to(listener.local_addr()).expect("loopback can be bound");
        let options = ConnectOptions { tls, ..options };
        let ticket = target.issue(Rights::ReadWrite);
        let mut endpoint = connect(&line.local_addr().to_string(), &ticket, &options).expect("let in");
        endpoint.keep_unsent();
        Self {
            target,
            line,
            endpoint,
            _listener: listener,
        }
    }

    /// Posts `bytes` in writes of `size` bytes, without a poll between them.
    fn post(&mut self, bytes: &[u8], size: usize) -> Result<usize, FabricError> {
        let mut offset = 0;
        for piece in bytes.chunks(size) {
            let (head, tail) = piece.split_at(size / 3);
            let parts = [IoSlice::new(head), IoSlice::new(tail)];
            self.endpoint.post_write(KEY, offset, &parts)?;
            offset += piece.len() as u64;
        }
        Ok(bytes.len().div_ceil(size))
    }
}

fn collect(endpoint: &mut TcpEndpoint, count: usize) -> Vec<Completion> {
    let mut completions = Vec::new();
    while completions.len() < count {
        assert!(endpoint.wait(&mut completions, PATIENCE).expect("alive") > 0);
    }
    completions
}

/// A post that waited for the socket would fail after the time-out, because the line stays silent.
#[test]
fn a_silent_target_holds_up_no_post() {
    let bytes = noise(3, LEN);
    for (is_encrypted, size) in [(false, SMALL), (false, LARGE), (true, SMALL), (true, LARGE)] {
        let mut bench = Bench::new(is_encrypted, ConnectOptions::default());
        bench.line.fall_silent();
        let count = bench.post(&bytes, size).expect("no post waits");
        bench.endpoint.flush().expect("it does not wait either");
        assert_eq!(bench.endpoint.poll(&mut Vec::new()).expect("alive"), 0);
        assert!(
            bench.endpoint.has_unsent(),
            "16 MiB are more than the sockets hold"
        );
        assert_eq!(bench.endpoint.outstanding(), count);

        bench.line.heal();
        let completions = collect(&mut bench.endpoint, count);
        assert!(completions.is_sorted_by_key(|completion| completion.op));
        assert!(
            completions
                .iter()
                .all(|write| write.result == Ok(Outcome::Placed))
        );
        assert!(!bench.endpoint.has_unsent());
        assert!(bench.target.memory().placed() == bytes);
    }
}

#[test]
fn a_full_window_still_waits_and_gives_up() {
    for (window_ops, window_bytes) in [(100, u64::MAX), (usize::MAX, 5 << 20)] {
        let options = ConnectOptions {
            op_timeout: Duration::from_millis(80),
            window_ops,
            window_bytes,
            ..ConnectOptions::default()
        };
        let mut bench = Bench::new(false, options);
        bench.line.fall_silent();
        let error = bench.post(&[7; LEN], 50_000).expect_err("the window is full");
        assert!(matches!(error, FabricError::TimedOut { ms: 80 }), "{error:?}");
    }
}

#[test]
fn a_lost_connection_is_an_error_although_bytes_are_unsent() {
    for is_encrypted in [false, true] {
        let mut bench = Bench::new(is_encrypted, ConnectOptions::default());
        bench.line.fall_silent();
        bench.post(&[7; LEN], LARGE).expect("no post waits");
        bench.line.cut();
        let error = loop {
            match bench.endpoint.wait(&mut Vec::new(), PATIENCE) {
                Ok(count) => assert!(count > 0, "nothing happened"),
                Err(error) => break error,
            }
        };
        assert!(matches!(error, FabricError::Lost(_)), "{error:?}");
        bench.post(&[7], 1).expect_err("it stays lost");
    }
}

#[test]
fn a_large_write_that_the_socket_accepts_is_not_kept() {
    let mut bench = Bench::new(false, ConnectOptions::default());
    bench.post(&[7; 100], 100).expect("posted");
    assert!(bench.endpoint.has_unsent(), "it waits for company");
    bench.post(&[7; 50_000], 50_000).expect("posted");
    assert!(!bench.endpoint.has_unsent());
    collect(&mut bench.endpoint, 2);
}

/// The time-out counts from the last progress. A slow target that has accepted bytes is alive, even
/// if it has answered nothing.
#[test]
fn a_slow_target_is_not_given_up() {
    const STEP: usize = 2 << 20;
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback");
    let address = listener.local_addr().expect("bound").to_string();
    let target = TestTarget::new(Memory::new(1, true));
    let ticket = target.issue(Rights::ReadWrite);
    let (step, steps) = mpsc::sync_channel::<()>(0);
    let reading = thread::spawn({
        let ticket = ticket.clone();
        move || {
            let (mut stream, _) = listener.accept().expect("a connection comes");
            let session = SessionInfo {
                incarnation: ticket.terms.incarnation,
                access: Vec::new(),
                persist: None,
            };
            raw::welcome(&mut stream, &ticket, session, 1 << 20).expect("taken");
            let mut taken = vec![0; STEP];
            while steps.recv().is_ok() {
                stream.read_exact(&mut taken).expect("there is more");
            }
        }
    });
    let options = ConnectOptions {
        op_timeout: Duration::from_secs(2),
        ..ConnectOptions::default()
    };
    let mut endpoint = connect(&address, &ticket, &options).expect("let in");
    endpoint.keep_unsent();
    for _ in 0..30 {
        endpoint
            .post_write(KEY, 0, &[IoSlice::new(&[7; LARGE])])
            .expect("no post waits");
    }
    let mut completions = Vec::new();
    for _ in 0..4 {
        step.send(()).expect("it reads");
        let waited = endpoint.wait(&mut completions, Duration::from_millis(700));
        assert_eq!(waited.expect("there was progress"), 0);
    }
    assert!(endpoint.has_unsent());
    drop(step);
    reading.join().expect("no panic");
}
