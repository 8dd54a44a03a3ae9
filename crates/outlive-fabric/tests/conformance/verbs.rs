//! RDMA, on a host that has an adapter: a real one, or the kernel's software adapter for RoCE or
//! iWARP.

use std::io::IoSlice;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use outlive_fabric::conformance::{Harness, Line, Settings, Unable};
use outlive_fabric::tcp::handshake::messages::Reply;
use outlive_fabric::tcp::{ConnectOptions, Limits, Listener, connect};
use outlive_fabric::testing::{KEY, Memory, TestTarget, noise, raw};
use outlive_fabric::verbs::{Adapters, VerbsEndpoint};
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

/// So short that most cases cross from one memory window into the next.
const WINDOW_BYTES: NonZeroU64 = NonZeroU64::new(256 << 10).expect("it is not zero");

pub(crate) struct Verbs {
    listener: Listener,
    options: ConnectOptions,
}

pub(crate) fn address() -> Option<IpAddr> {
    let named = std::env::var(ADDRESS).ok()?;
    Some(named.parse().expect("an IP address"))
}

impl Harness for Verbs {
    type Endpoint = VerbsEndpoint;

    fn memory(len: usize) -> Arc<Memory> {
        Memory::shared(len)
    }

    fn serve(target: Arc<TestTarget>, settings: Settings) -> Self {
        let memory = target.memory().share().expect("made to be shared");
        let address = address().expect("it runs where there is one");
        let adapters = Adapters::listen_with_windows(address, &memory, WINDOW_BYTES);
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
    if address().is_none() {
        eprintln!("SKIPPED: it needs an RDMA adapter; `cargo xtask vm` has one");
        return None;
    }
    let target = TestTarget::new(Verbs::memory(len));
    Some((Arc::clone(&target), Verbs::serve(target, Settings::default())))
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
