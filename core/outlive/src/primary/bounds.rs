//! The bounds of a primary, each with its reason.

use std::time::Duration;

/// Bytes of the [resend buffer](super::commit::resend_buffer). This is half of the fabric's window,
/// so that posting rarely has to wait. A larger set is accepted when the buffer is empty.
pub(crate) const RESEND_BYTES: usize = 16 << 20;
/// Sets in the resend buffer. Each takes at most two operations of the fabric's window of 4096.
pub(crate) const RESEND_SETS: u64 = 1536;
/// Adjacent sets are written together up to this size. While the unit receives one write, the next
/// one is being built.
pub(crate) const WRITE_BYTES: usize = 256 << 10;
/// A set with at least this much payload is sent from the caller's memory before it is copied to
/// the resend buffer, because sending takes longer than copying.
pub(crate) const LARGE_SET_BYTES: usize = 64 << 10;
/// Flushes in flight. While the unit works on one, the next already waits there. With more of them,
/// each would cover fewer sets.
pub(crate) const PERSISTS_IN_FLIGHT: usize = 2;
/// Longest delay of a flush for writers that just committed. 64 threads wake up in less time.
pub(crate) const COMMIT_DELAY: Duration = Duration::from_millis(1);
/// Size of the chunks in which a snapshot is written, and checked by the unit. The unit checks one
/// chunk while the next one arrives.
pub(crate) const SNAPSHOT_CHUNK_BYTES: usize = 512 << 10;
/// Operations of a snapshot in flight: eight chunks, or four chunks and their checks. They hide the
/// round trip.
pub(crate) const SNAPSHOT_STEPS_IN_FLIGHT: usize = 8;
/// The same while sets are appended, because those wait behind them: one chunk, and the check of
/// the chunk before it.
pub(crate) const SHARED_STEPS_IN_FLIGHT: usize = 2;
/// Sets count as being appended until this time after the last one. A client that waits for each
/// reply may take this long between two.
pub(crate) const APPENDS_GO_ON: Duration = Duration::from_millis(100);
/// Target time for the flush of a snapshot's piece: long enough that a device's fixed costs do not
/// matter, short enough for heartbeats.
pub(crate) const FLUSH_ALONE: Duration = Duration::from_millis(100);
/// The same while sets are appended, because those wait for the flush.
pub(crate) const FLUSH_SHARED: Duration = Duration::from_millis(4);
/// The same while those sets are running out of room, so that the save must be fast, too.
pub(crate) const FLUSH_CROWDED: Duration = Duration::from_millis(30);
/// Chunks of the first piece. A device with 1 MB/s can write them before the connection counts as
/// lost.
pub(crate) const PIECE_CHUNKS_FIRST: usize = 2;
/// Most chunks of a piece: 128 MiB. The unit flushes most of a piece while it arrives, and its
/// device rests between two pieces.
pub(crate) const PIECE_CHUNKS: usize = 256;
/// The same for a streamed state, whose piece is buffered in memory: 32 MiB.
pub(crate) const PIECE_CHUNKS_STREAMED: usize = 64;
/// Flushes of pieces in flight. While the unit works on one piece, the next one arrives.
pub(crate) const FLUSHES_IN_FLIGHT: usize = 2;
/// A save fails after it has lost this many connections in a row without one more confirmed chunk.
pub(crate) const SAVE_ATTEMPTS: u32 = 5;
/// A state of at least this size is taken not to be in the processor's cache, and is worth a thread
/// that frees it.
pub(crate) const LARGE_STATE_BYTES: usize = 4 << 20;
/// A larger snapshot gets an annex even without a label. Beside its transfer, one more flush does
/// not matter. Of a smaller one, the unit sums the rest quickly when a range is read.
pub(crate) const SECTIONED_BYTES: usize = 16 << 20;
/// Ownership confirmations in flight. Further ones wait.
pub(crate) const CONFIRMS_IN_FLIGHT: u64 = 512;
/// How long a thread that sends a large state yields to a thread that waits for the engine. That is
/// enough for the waiting thread to wake up on a busy machine.
pub(crate) const LETS_OTHERS_IN: Duration = Duration::from_millis(5);
/// Coalesced sets are sent after this many appends, even if no thread waits for them.
pub(crate) const APPENDS_COALESCED: u64 = 256;
/// Coalesced sets are sent after this many bytes, even if no thread waits for them.
pub(crate) const BYTES_COALESCED: usize = 256 << 10;
/// How long the leader spins for a completion before it blocks. A wake-up costs about as much.
pub(crate) const SPIN: Duration = Duration::from_micros(60);
/// Longest spin, for the flushes of a fast device; see [`patience`](super::wait::patience).
pub(crate) const SPIN_LONGEST: Duration = Duration::from_millis(1);
/// How often the driver checks for work while it [watches](super::wait::watch). A save that no
/// thread waits for, and futures behind one that is not polled again, take about this much longer.
pub(crate) const WATCH: Duration = Duration::from_millis(1);
/// Longest time to block on the connection, so that a provider that buffers is polled again.
pub(crate) const BLOCK: Duration = Duration::from_millis(50);
/// The same for a mirrored region, whose connection must notice in time that one unit is silent.
pub(crate) const BLOCK_MIRRORED: Duration = Duration::from_millis(5);
/// Interval of the driver's checks when heartbeats are off.
pub(crate) const IDLE_TICK: Duration = Duration::from_millis(100);
/// Longest single attempt to reconnect, so that a close is noticed in between.
pub(crate) const RECONNECT_SLICE: Duration = Duration::from_millis(500);
/// Pause after such an attempt failed immediately.
pub(crate) const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
/// How long a dropped primary tries to give up the region. A drop must not hang, and another
/// process can succeed an owner without a connection anyway.
pub(crate) const DROP_TIMEOUT: Duration = Duration::from_millis(500);
/// Changes of the unit's incarnation that receipts can tell apart: far more than commits can span.
pub(crate) const INCARNATIONS_KEPT: usize = 16;
/// Bytes that an ownership confirmation reads: the heartbeat word.
pub(crate) const CONFIRM_BYTES: u32 = 8;
/// First pause between two polls of a connection that has no descriptor to wait for. The pause
/// grows with the time without an answer.
pub(crate) const POLL_PAUSE: Duration = Duration::from_micros(20);
/// Longest such pause. It is reached only after eight times as long without an answer.
pub(crate) const POLL_PAUSE_LONGEST: Duration = Duration::from_millis(1);
