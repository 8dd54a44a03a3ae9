//! RDMA, on a host that has an adapter: a real one, or the kernel's software adapter for RoCE or
//! iWARP.

mod cached;

use std::io::IoSlice;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use outlive_fabric::conformance::{Harness, Line, Settings, Unable};
use outlive_fabric::tcp::handshake::messages::Reply;
use outlive_fabric::tcp::{ConnectOptions, Limits, Listener, connect};
use outlive_fabric::testing::{KEY, Memory, TestTarget, noise, raw};
use outlive_fabric::verbs::{Adapters, Lender, VerbsEndpoint};
use outlive_fabric::{Admission, Endpoint, FabricError, Rights, Ticket};

/// The environment variable with the address of this host's adapter. Without it, the provider is
/// skipped.
pub(crate) const ADDRESS: &str = "OUTLIVE_RDMA_ADDRESS";

/// Cases that RDMA cannot show.
pub(crate) const UNABLE: [&str; 11] = [
    // Writes of an adapter bypass the code that simulates a failure.
    "a_failed_medium_refuses_and_says_so",
    "after_a_failed_flush_nothing_is_acknowledged",
    // A test cannot interfere with the data between two adapters.
    "what_is_not_the_protocol_ends_its_connection_only",
    "a_stop_of_whoever_fell_silent_inside_a_write_is_confirmed",
    "whoever_ends_its_sending_is_served_to_its_end",
    "a_silent_target_is_given_up",
    "a_silence_that_ends_in_time_costs_nothing",
    "after_a_loss_one_reads_compares_and_goes_on",
    "the_target_learns_of_a_lost_line",
    // The adapter already has access to the ranges of the first ticket.
    "another_ticket_changes_what_a_connection_may",
    "a_ticket_that_is_not_taken_changes_nothing",
];

/// The target of a cache sees each write, so it can show the first two.
pub(crate) const UNABLE_WITH_CACHE: &[&str] = UNABLE.split_at(2).1;

/// So short that most cases cross from one memory window into the next.
const WINDOW_BYTES: NonZeroU64 = NonZeroU64::new(256 << 10).expect("it is not zero");

/// With `CACHES`, adapters reach a cache of the target's memory.
pub(crate) struct Verbs<const CACHES: bool = false> {
    listener: Listener,
    options: ConnectOptions,
}

pub(crate) fn address() -> Option<IpAddr> {
    let named = std::env::var(ADDRESS).ok()?;
    // A connection that times out logs what it was waiting for. Only the first call succeeds.
    drop(tracing_subscriber::fmt().with_test_writer().try_init());
    Some(named.parse().expect("an IP address"))
}

impl<const CACHES: bool> Harness for Verbs<CACHES> {
    type Endpoint = VerbsEndpoint;

    const READS_CACHE: bool = CACHES;

    fn memory(len: usize) -> Arc<Memory> {
        if CACHES {
            Memory::new(len, false)
        } else {
            Memory::shared(len)
        }
    }

    fn serve(target: Arc<TestTarget>, settings: Settings) -> Self {
        let address = address().expect("it runs where there is one");
        let adapters = match target.memory().share() {
            None => Adapters::listen_cached(address),
            Some(memory) => Adapters::listen_with_windows(address, &memory, WINDOW_BYTES),
        };
        let adapters = adapters.expect("the adapter takes connections");
        let admission: Arc<dyn Admission> = target;
        let at = SocketAddr::new(address, 0);
        let listener = Listener::bind_with(at, admission, Limits::default(), None, Some(Arc::new(adapters)));
        Self {
            listener: listener.expect("the adapter's address can be bound"),
            options: ConnectOptions {
                op_timeout: settings.op_timeout,
                window_ops: settings.window_ops,
                ..ConnectOptions::default()
            },
        }
    }

    fn connect(&self, ticket: &Ticket) -> Result<VerbsEndpoint, FabricError> {
        let control = connect(&self.listener.local_addr().to_string(), ticket, &self.options)?;
        VerbsEndpoint::attach(control, &self.options)
            .map_err(|unattached| FabricError::Adapter(unattached.error))
    }

    fn connect_blindly(&self, ticket: &Ticket) -> Result<(), FabricError> {
        let mut stream = TcpStream::connect(self.listener.local_addr()).map_err(FabricError::Lost)?;
        match raw::greet(&mut stream, ticket).map_err(FabricError::Lost)? {
            Reply::Refused(refusal) => Err(FabricError::Refused(refusal)),
            Reply::Welcome { .. } => Ok(()),
            Reply::Challenge(_) => Err(FabricError::Protocol("challenged twice".into())),
        }
    }

    fn connect_on_a_line(&self, _: &Ticket) -> Result<(VerbsEndpoint, Box<dyn Line>), Unable> {
        Err(Unable::because(
            "what adapters send passes nobody who could interfere",
        ))
    }

    fn shut_down(&self) {
        self.listener.shutdown();
    }
}

/// A target with so many bytes, or `None` where this host has no adapter.
fn served(len: usize) -> Option<(Arc<TestTarget>, Verbs)> {
    served_by(len)
}

fn served_by<H: Harness>(len: usize) -> Option<(Arc<TestTarget>, H)> {
    if address().is_none() {
        eprintln!("SKIPPED: it needs an RDMA adapter; `cargo xtask vm` has one");
        return None;
    }
    let target = TestTarget::new(H::memory(len));
    Some((Arc::clone(&target), H::serve(target, Settings::default())))
}

#[test]
fn a_small_commit_is_one_inline_post_and_reads_no_socket() {
    let Some((target, mut verbs)) = served(1 << 20) else {
        return;
    };
    // An emulated adapter answers later than a real one.
    verbs.options.spin = Duration::from_secs(60);
    let mut endpoint = verbs.connect(&target.issue(Rights::ReadWrite)).expect("admitted");
    let sets = noise(1, 100 * 176);
    for (number, set) in (0..).zip(sets.chunks(176)) {
        let posted = endpoint.post_write(KEY, number * 176, &[IoSlice::new(set)]);
        let (op, mut completions) = (posted.expect("posted"), Vec::new());
        while endpoint.poll(&mut completions).expect("the connection lives") == 0 {}
        assert!(completions[0].op == op && completions[0].result.is_ok());
    }
    let counts = endpoint.counts();
    assert_eq!(
        (counts.posts, counts.inline_writes, counts.tcp_polls),
        (100, 100, 0)
    );
    assert!(target.memory().placed().starts_with(&sets));
}

#[test]
fn the_adapter_repeats_a_lost_packet_soon_and_uses_the_chosen_class() {
    let Some((target, verbs)) = served(4096) else {
        return;
    };
    let endpoint = verbs.connect(&target.issue(Rights::Read)).expect("admitted");
    let settings = endpoint.settings().expect("the adapter reports them");
    assert_eq!(settings.ack_timeout.as_millis(), 67);
    assert!((1..=16).contains(&settings.read_depth));
    if let Ok(class) = std::env::var("OUTLIVE_RDMA_TRAFFIC_CLASS") {
        assert_eq!(settings.traffic_class.to_string(), class);
    }
}

#[test]
fn a_region_that_needs_too_many_windows_says_so() {
    let Some((target, verbs)) = served(32 << 20) else {
        return;
    };
    let refused = verbs.connect(&target.issue(Rights::ReadWrite)).err();
    assert!(
        matches!(&refused, Some(FabricError::Adapter(why)) if why.to_string().contains("memory windows")),
        "{refused:?}"
    );
}

fn post_lent(endpoint: &mut VerbsEndpoint, lender: &mut Lender, state: &Bytes, range: Range<usize>) {
    let parts = [IoSlice::new(&state[range.clone()])];
    let posted = endpoint.post_write_from(KEY, range.start as u64, &parts, lender.lend([(state, range)]));
    posted.expect("posted");
}

fn await_all(endpoint: &mut dyn Endpoint) {
    let mut completions = Vec::new();
    while endpoint.outstanding() > 0 {
        endpoint
            .wait(&mut completions, Duration::from_secs(1))
            .expect("the connection lives");
    }
    assert!(completions.iter().all(|completion| completion.result.is_ok()));
}

#[test]
fn lent_memory_crosses_segments_and_windows_both_ways() {
    let Some((target, verbs)) = served(9 << 20) else {
        return;
    };
    let mut endpoint = verbs.connect(&target.issue(Rights::ReadWrite)).expect("admitted");
    assert!(endpoint.borrows());
    let (state, mut lender) = (Bytes::from(noise(2, 9_000_000)), Lender::default());
    for at in (0..state.len()).step_by(1_000_000) {
        post_lent(&mut endpoint, &mut lender, &state, at..at + 1_000_000);
    }
    drop(lender);
    await_all(&mut endpoint);
    assert!(state.is_unique() && target.memory().placed().starts_with(&state));

    let (mut found, mut shown) = (vec![0; state.len() - 7], Vec::new());
    let read = endpoint.read(KEY, 7, &mut found, &mut |bytes| shown.extend_from_slice(bytes));
    assert!(matches!(read, Ok(Ok(()))) && found == state[7..] && shown == found);
    let beyond = endpoint.read(KEY, 1 << 20, &mut found, &mut |_| {});
    assert!(matches!(beyond, Ok(Err(_))));
    verbs.shut_down();
    assert!(endpoint.read(KEY, 0, &mut found, &mut |_| {}).is_err());
}

#[test]
fn a_loan_ends_by_a_copy_or_with_the_connection() {
    let Some((target, verbs)) = served(2 << 20) else {
        return;
    };
    let mut endpoint = verbs.connect(&target.issue(Rights::ReadWrite)).expect("admitted");
    endpoint.keep_unsent();
    let state = Bytes::from(noise(3, 2 << 20));
    // These overfill the staging memory, so the adapter does not get the write yet.
    for _ in 0..3 {
        endpoint.post_checksum(KEY, 0, 1 << 20).expect("posted");
    }
    for is_held in [true, false] {
        post_lent(&mut endpoint, &mut Lender::default(), &state, 0..100_000);
        assert!(!state.is_unique());
        assert_eq!(endpoint.end_loans().is_ok(), is_held);
        assert!(state.is_unique());
        if is_held {
            await_all(&mut endpoint);
            assert!(target.memory().placed().starts_with(&state[..100_000]));
        }
    }
    assert!(endpoint.poll(&mut Vec::new()).is_err());
}
