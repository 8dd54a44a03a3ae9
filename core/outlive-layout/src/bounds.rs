//! Bounds that several modules share.

/// Largest read from the journal, except for longer sets. It is large enough to hide the network's
/// round trip, and small enough that a reader of a short journal does not fetch megabytes of old
/// laps.
pub const READ_CHUNK_BYTES: u64 = 1 << 20;
/// First read of a follower that looks for new sets. Usually there are none, or one or two. Larger
/// reads follow if there is more.
pub const FOLLOW_CHUNK_BYTES: u64 = 4 << 10;
/// How far a recovery scans behind the apparent end of the journal for sets that prove it wrong.
/// This is one piece of the journal, and zeroes in it are not transferred. If the end shows traces
/// of a set of this journal, the whole ring is scanned. An offline check always scans the whole
/// ring. (The short scan misses one case: a committed set at the very end that is longer than this,
/// has lost its whole header, and is not named by a floor record.)
pub const NEAR_SCAN_BYTES: u64 = 256 << 10;
/// How much of a snapshot a follower verifies between two reads of the journal. A takeover verifies
/// a snapshot of this size itself, and leaves a larger one to the next writer.
pub(crate) const VERIFY_STEP_BYTES: u32 = 1 << 20;
/// Longest name of a region, in bytes.
pub const MAX_NAME_BYTES: usize = 200;
/// Longest owner's address or label, in bytes.
pub const MAX_OWNER_BYTES: usize = 200;
/// Most extents of one region. Bounds the region's translation table and its metadata page. A
/// medium too fragmented for 64 extents needs a copy, not a longer list.
pub const MAX_EXTENTS: usize = 64;
/// Length of the page in bytes.
pub const METADATA_PAGE_BYTES: usize = 4096;
/// Most entries of the access lists. Together with the other bounds this ensures that the page
/// cannot overflow.
pub const MAX_ACCESS_ENTRIES: usize = 16;
/// Longest name of an identity, in bytes.
pub const MAX_IDENTITY_BYTES: usize = 64;
