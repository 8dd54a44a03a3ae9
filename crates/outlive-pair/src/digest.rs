//! The digest of a batch's replies, by which a member notices that its state has diverged.
//!
//! The primary appends it as a small set right behind the batch, in the same flush, and holds the
//! replies until both are committed. So every acknowledged batch has its digest.
//!
//! Earlier releases refuse every record that they do not know, but they must be able to follow a
//! new primary during an upgrade. So the digest has the form of a record that they ignore: one
//! without requests, whose time lies *before* the journalled time. No other set has such a time.

use std::fs::File;
use std::io::Read;
use std::sync::OnceLock;

use crate::batch::{self, Record};

/// A digest has this many bits of the replies' checksum, below 16 bits of the program's edition.
/// Every time since 2005 is greater.
const REPLY_BITS: u32 = 24;
/// The head of an executable holds the lengths of its segments, and its build ID.
const HEAD_BYTES: u64 = 4096;

/// Tells the builds of a program apart, and the types of services in it.
pub(crate) fn edition_of<S: ?Sized>() -> u32 {
    static BUILD: OnceLock<u32> = OnceLock::new();
    let build = BUILD.get_or_init(|| {
        let mut head = Vec::new();
        // Without it, all builds count as the same.
        let _ = File::open("/proc/self/exe").and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
        crc32c::crc32c(&head)
    });
    crc32c::crc32c_append(*build, std::any::type_name::<S>().as_bytes())
}

/// CRC-32C of the compared replies, each behind its length. It detects accidents, not forgery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest(Option<u32>);

impl Digest {
    pub(crate) fn add(&mut self, reply: &[u8]) {
        let len = (reply.len() as u64).to_le_bytes();
        let with_len = crc32c::crc32c_append(self.0.unwrap_or(0), &len);
        self.0 = Some(crc32c::crc32c_append(with_len, reply));
    }

    /// The digest as a time before `at_ms`. `None` if no reply is compared.
    fn before(self, at_ms: u64, edition: u32) -> Option<u64> {
        let replies = u64::from(self.0?) % (1 << REPLY_BITS);
        (u64::from(edition & 0xffff) << REPLY_BITS | replies).checked_rem(at_ms)
    }

    /// Whether this member's replies to a batch of the time `at_ms` differ from those in the
    /// `journalled` digest, although that is of the same edition.
    pub(crate) fn contradicts(self, at_ms: u64, edition: u32, journalled: u64) -> bool {
        let own = self.before(at_ms, edition);
        own.is_some_and(|own| own != journalled && own >> REPLY_BITS == journalled >> REPLY_BITS)
    }

    /// The set that follows a batch of the time `at_ms`, if any.
    pub(crate) fn to_set(self, at_ms: u64, edition: u32) -> Option<Vec<u8>> {
        Some(batch::encode(&Record::Requests {
            at_ms: self.before(at_ms, edition)?,
            entries: Vec::new(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn of(replies: &[&str]) -> Digest {
        let mut digest = Digest::default();
        replies.iter().for_each(|reply| digest.add(reply.as_bytes()));
        digest
    }

    #[test]
    fn order_and_boundaries_of_replies_count() {
        assert_ne!(of(&["a", "b"]), of(&["b", "a"]));
        assert_ne!(of(&["a", "b"]), of(&["ab", ""]));
        assert_eq!(of(&[]).to_set(NOW_MS, 1), None);
    }

    #[test]
    fn only_replies_of_the_same_edition_are_compared() {
        let journalled = of(&["a"]).before(NOW_MS, 1).expect("a reply is compared");
        let contradicts = |reply, edition| of(&[reply]).contradicts(NOW_MS, edition, journalled);
        assert!(contradicts("b", 1) && !contradicts("a", 1) && !contradicts("b", 2));
    }

    #[test]
    fn earlier_releases_read_it_as_a_time_that_has_passed() {
        let set = of(&["a"]).to_set(NOW_MS, u32::MAX).expect("a reply is compared");
        // Version 1, `Requests`, a time of at most 40 bits, no entries.
        assert!(
            matches!(&set[..], [1, 1, time @ .., 0] if time.len() <= 6),
            "{set:?}"
        );
    }
}
