//! Every bound of the TCP provider, with its reason.

use std::time::Duration;

use super::tls::PinnedCertificate;

/// The longest single read or write that a target accepts by default: 16 MiB. Callers split longer
/// transfers; at this size a split costs nothing measurable. The limit bounds how long one
/// operation can delay those posted after it.
pub const MAX_OP_BYTES: u32 = 16 << 20;

/// Whether reads and writes use RDMA, where both hosts have adapters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rdma {
    /// Use RDMA where it is available, else TCP.
    #[default]
    Auto,
    /// Never use RDMA.
    Off,
    /// Fail to connect if RDMA is not available.
    Require,
}

/// How an initiator connects and waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectOptions {
    /// Bound on reaching the target and completing the handshake. 2 s: a live unit answers in
    /// microseconds, a slow network in tens of milliseconds.
    pub connect_timeout: Duration,
    /// If operations are outstanding and nothing at all arrives for this long, the connection
    /// counts as lost. 10 s: far above any flush of a healthy medium.
    pub op_timeout: Duration,
    /// How long [`wait`](crate::Endpoint::wait) spins before it blocks. 100 µs: a wake-up costs
    /// about as much.
    pub spin: Duration,
    /// Operations that may be in flight; a further post waits. 4096: enough to hide any round trip.
    pub window_ops: usize,
    /// Bytes that may be in flight (written, or asked for). 32 MiB: two of the longest operations.
    pub window_bytes: u64,
    /// Encrypts the connection, to a target with this certificate. `None`: not encrypted.
    pub tls: Option<PinnedCertificate>,
    /// Whether [`connect`](crate::connect) uses the hosts' adapters for data. Data that adapters
    /// transfer is not encrypted, whatever `tls` says.
    pub rdma: Rdma,
}

impl Default for ConnectOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(2),
            op_timeout: Duration::from_secs(10),
            spin: Duration::from_micros(100),
            window_ops: 4096,
            window_bytes: 2 * u64::from(MAX_OP_BYTES),
            tls: None,
            rdma: Rdma::Auto,
        }
    }
}

/// The limits beyond which a target refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Admitted connections. 1024: each costs a thread and up to about 700 KiB of buffers;
    /// encrypted, up to 300 KiB more.
    pub connections: usize,
    /// Connections that have not finished their handshake. 64: a flood of half-open connections
    /// must not exhaust threads. A further connection evicts the oldest of the source that holds
    /// the most.
    pub handshakes: usize,
    /// The part of these that one address may hold. 48: many clients may share an address, but one
    /// address must not take all slots.
    pub handshakes_per_source: usize,
    /// Bound on the whole handshake, however slowly bytes arrive. 2 s.
    pub handshake_timeout: Duration,
    /// Longest single read or write in bytes.
    pub max_op_bytes: u32,
    /// How long a connection may accept none of the data that is sent to it. 10 s: then it is
    /// closed.
    pub send_timeout: Duration,
    /// How long a connection may fall silent inside a frame. 30 s: then it is closed.
    pub frame_timeout: Duration,
    /// How long a connection's thread spins after activity before it blocks. 100 µs.
    pub spin: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 1024,
            handshakes: 64,
            handshakes_per_source: 48,
            handshake_timeout: Duration::from_secs(2),
            max_op_bytes: MAX_OP_BYTES,
            send_timeout: Duration::from_secs(10),
            frame_timeout: Duration::from_secs(30),
            spin: Duration::from_micros(100),
        }
    }
}
