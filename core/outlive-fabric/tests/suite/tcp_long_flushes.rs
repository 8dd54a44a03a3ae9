//! A long flush delays only its own answer. Neither side takes the other for dead.

use std::io::IoSlice;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use outlive_fabric::tcp::{
    ConnectOptions, DataCertificate, Encryption, Limits, Listener, TcpEndpoint, TlsPolicy, connect,
};
use outlive_fabric::testing::{KEY, Memory, TestTarget};
use outlive_fabric::{
    Admission, Completion, Connection, Contact, Endpoint, FabricError, Outcome, PersistMethod, Refusal,
    Rights,
};

const PATIENCE: Duration = Duration::from_secs(60);
const MEMORY_BYTES: usize = 24 << 20;

struct Bench {
    target: Arc<TestTarget>,
    _listener: Listener,
    endpoint: TcpEndpoint,
    connection: Arc<dyn Connection>,
}

impl Bench {
    fn new(policy: TlsPolicy, op_timeout: Duration) -> Self {
        let target = TestTarget::new(Memory::new(MEMORY_BYTES, false));
        let certificate = DataCertificate::ephemeral().expect("made");
        let tls = (policy == TlsPolicy::Require).then(|| certificate.pinned());
        let encryption = Encryption { policy, certificate };
        let admission: Arc<dyn Admission> = Arc::<TestTarget>::clone(&target);
        let listener = Listener::bind_with(
            "127.0.0.1:0",
            admission,
            Limits::default(),
            Some(encryption),
            None,
        );
        let listener = listener.expect("loopback");
        let options = ConnectOptions {
            op_timeout,
            tls,
            ..ConnectOptions::default()
        };
        let ticket = target.issue(Rights::ReadWrite);
        let endpoint = connect(&listener.local_addr().to_string(), &ticket, &options).expect("let in");
        let connection = target.newest();
        Self {
            target,
            _listener: listener,
            endpoint,
            connection,
        }
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) {
        let parts = [IoSlice::new(bytes)];
        self.endpoint.post_write(KEY, offset, &parts).expect("posted");
        self.endpoint.flush().expect("sent");
    }

    /// Requests a persist, and waits until the device is busy with it.
    fn begin_persist(&mut self) {
        self.target.memory().hold_flushes(true);
        self.endpoint
            .post_persist(KEY, 0, MEMORY_BYTES as u64)
            .expect("posted");
        self.endpoint.flush().expect("sent");
        self.target.memory().await_flushing();
    }

    fn collect(&mut self, count: usize) -> Vec<Completion> {
        let mut completions = Vec::new();
        while completions.len() < count {
            assert!(self.endpoint.wait(&mut completions, PATIENCE).expect("alive") > 0);
        }
        completions
    }
}

#[test]
fn an_initiator_gets_keepalives_while_its_target_is_busy() {
    for policy in [TlsPolicy::Off, TlsPolicy::Require] {
        let op_timeout = Duration::from_secs(3);
        let mut bench = Bench::new(policy, op_timeout);
        bench.begin_persist();
        let (began, mut completions) = (Instant::now(), Vec::new());
        while began.elapsed() < op_timeout * 2 {
            let came = bench
                .endpoint
                .wait(&mut completions, Duration::from_millis(100))
                .expect("the target is not taken for dead");
            assert_eq!(came, 0);
        }
        bench.target.memory().hold_flushes(false);
        let persisted = &bench.collect(1)[0].result;
        assert_eq!(persisted, &Ok(Outcome::Persistent(PersistMethod::TargetFlush)));
    }
}

#[test]
fn the_pulse_goes_on_while_the_writer_does() {
    for policy in [TlsPolicy::Off, TlsPolicy::Require] {
        let mut bench = Bench::new(policy, PATIENCE);
        assert_eq!(bench.connection.pulse().waits_for, 0);
        bench.begin_persist();
        let mut before = bench.connection.pulse();
        assert_ne!(before.waits_for, 0);
        for beat in 0..20_u64 {
            assert_eq!(bench.connection.pulse(), before, "nothing was sent");
            bench.write(0, &beat.to_le_bytes());
            let began = Instant::now();
            while bench.connection.pulse() == before {
                assert!(began.elapsed() < PATIENCE, "a beat was not noticed");
            }
            before = bench.connection.pulse();
        }
        assert_eq!(
            bench.target.memory().first(),
            [0; 8],
            "nothing is placed before its turn"
        );
        bench.target.memory().hold_flushes(false);
        bench.collect(21);
        assert_eq!(bench.target.memory().first(), 19_u64.to_le_bytes());
    }
}

#[test]
fn what_comes_behind_a_long_flush_is_taken_in_and_carried_out_in_order() {
    for policy in [TlsPolicy::Off, TlsPolicy::Require] {
        let mut bench = Bench::new(policy, PATIENCE);
        bench.begin_persist();
        let mut expected = vec![0; MEMORY_BYTES];
        // More data than the system's buffers hold, in overlapping writes of all sizes.
        let (mut offset, mut posted) = (0, 0);
        for len in [
            100,
            3 << 20,
            40_000,
            1,
            7 << 20,
            200_000,
            32 << 10,
            5 << 20,
            100_000,
        ] {
            let bytes: Vec<u8> = (0..len)
                .map(|at| u8::try_from((at + posted) % 251).expect("a byte"))
                .collect();
            bench.write(offset as u64, &bytes);
            expected[offset..offset + len].copy_from_slice(&bytes);
            offset += len / 2;
            posted += 1;
        }
        bench.target.memory().hold_flushes(false);
        let completions = bench.collect(posted + 1);
        assert!(completions.iter().all(|completion| completion.result.is_ok()));
        assert!(bench.target.memory().placed() == expected);
    }
}

#[test]
fn a_stop_does_not_wait_for_a_flush_and_nothing_lands_behind_it() {
    let mut bench = Bench::new(TlsPolicy::Off, PATIENCE);
    bench.write(0, b"before");
    bench.begin_persist();
    bench.write(0, b"behind");
    bench.connection.stop(Refusal::Fenced { generation: 2 });
    assert!(bench.connection.await_stopped(Duration::ZERO));
    bench.target.memory().hold_flushes(false);
    let ended = loop {
        let mut completions = Vec::new();
        if let Err(error) = bench.endpoint.wait(&mut completions, PATIENCE) {
            break error;
        }
    };
    assert!(
        matches!(ended, FabricError::Stopped(Refusal::Fenced { generation: 2 })),
        "{ended}"
    );
    assert_eq!(&bench.target.memory().placed()[..6], b"before");
}

#[test]
fn a_stop_that_comes_before_the_flush_is_confirmed_when_that_begins() {
    let mut bench = Bench::new(TlsPolicy::Off, PATIENCE);
    bench.target.memory().hold_flushes(true);
    let connection = Arc::clone(&bench.connection);
    let stopped = thread::spawn(move || {
        // Not synchronised with the thread: over many runs, the stop comes before, during and after
        // the thread's entry into the flush.
        connection.stop(Refusal::Revoked);
        connection.await_stopped(PATIENCE)
    });
    // May be refused already.
    let _ = bench.endpoint.post_persist(KEY, 0, 8);
    let _ = bench.endpoint.flush();
    assert!(stopped.join().expect("no panic"));
    bench.target.memory().hold_flushes(false);
}

impl Bench {
    /// Sends a heartbeat, and waits a moment. Returns how many operations have completed.
    fn beat(&mut self) -> usize {
        self.write(0, b"a beat");
        let waited = self.endpoint.wait(&mut Vec::new(), Duration::from_millis(20));
        waited.expect("alive")
    }
}

#[test]
fn contact_goes_on_behind_a_long_flush_and_a_backlog_until_the_fence() {
    for policy in [TlsPolicy::Off, TlsPolicy::Require] {
        let (mut bench, contact) = (Bench::new(policy, PATIENCE), Contact::default());
        bench.endpoint.track_contact(&contact);
        bench.begin_persist();
        bench.write(0, &vec![7; 12 << 20]);
        for _ in 0..3 {
            let since = Instant::now();
            while contact.last() < Some(since) {
                assert_eq!(bench.beat(), 0);
                assert!(since.elapsed() < PATIENCE, "no contact");
            }
        }
        bench.connection.stop(Refusal::Fenced { generation: 2 });
        let fenced = Instant::now();
        (0..25).for_each(|_| assert_eq!(bench.beat(), 0));
        assert!(contact.last() < Some(fenced));
        bench.target.memory().hold_flushes(false);
    }
}

#[test]
fn keepalives_of_a_target_that_hears_nothing_are_no_contact() {
    let (mut bench, contact) = (Bench::new(TlsPolicy::Off, PATIENCE), Contact::default());
    bench.endpoint.track_contact(&contact);
    bench.begin_persist();
    let silent = Instant::now();
    let waited = bench.endpoint.wait(&mut Vec::new(), Duration::from_millis(500));
    assert_eq!(waited.expect("alive"), 0);
    assert!(contact.last() < Some(silent));
    bench.target.memory().hold_flushes(false);
}
