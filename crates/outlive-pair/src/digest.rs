//! The checksums that a primary journals, so that other members can [verify](crate::replay) their
//! replay.
//!
//! The *digest* of a batch's replies is a small set right behind the batch, in the same flush. The
//! primary holds the replies until both are committed, so every acknowledged batch has its digest.
//! The *fingerprint* of the state follows now and then. A blank one says that the state is
//! unchecked from here on. It precedes the first batch of a primary, and the first after a
//! snapshot or the fingerprint of a large state.
//!
//! Earlier releases refuse every record that they do not know, but they must be able to follow a
//! new primary during an upgrade. So both have the form of a record that they ignore: one without
//! requests, whose time lies *before* the journalled time. No other set has such a time.
//!
//! ```text
//! digest               edition (16 bits) << 24 | checksum     a time before 2005
//! fingerprint   2^40 + edition (16 bits) << 22 | checksum     a time before 2014
//! ```

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::sync::OnceLock;

use crate::batch::{self, Record};

const REPLY_BITS: u32 = 24;
const STATE_BITS: u32 = 22;
const FINGERPRINTS: Range<u64> = 1 << 40..(1 << 40) + (1 << (16 + STATE_BITS));
/// A version, a tag, six bytes of time, and the number of entries.
const FINGERPRINT_SET_BYTES: usize = 9;
/// Requests wait while a fingerprint is taken, so a larger state gets one only rarely.
pub(crate) const SMALL_STATE_BYTES: usize = 1 << 20;
/// The head of an executable holds the lengths of its segments, and its build ID if it has one.
const HEAD_BYTES: u64 = 4096;
/// The type and the name of the ELF note with the build ID.
const BUILD_ID: &[u8] = b"\x03\0\0\0GNU\0";

/// Tells the builds of a program apart, and the types of services in it.
pub(crate) fn edition_of<S: ?Sized>() -> u32 {
    static BUILD: OnceLock<u32> = OnceLock::new();
    // If the executable cannot be read, all builds count as the same.
    let build = BUILD.get_or_init(|| crc32c::crc32c(&build_bytes().unwrap_or_default()));
    crc32c::crc32c_append(*build, std::any::type_name::<S>().as_bytes())
}

/// As much of the executable as identifies it.
fn build_bytes() -> io::Result<Vec<u8>> {
    let (path, mut head) = ("/proc/self/exe", Vec::new());
    File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    match head.windows(BUILD_ID.len()).any(|bytes| bytes == BUILD_ID) {
        true => Ok(head),
        false => fs::read(path),
    }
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

    /// Whether no reply was compared.
    pub(crate) fn is_empty(self) -> bool {
        self.0.is_none()
    }

    /// The edition that wrote a `journalled` digest.
    pub(crate) fn writer(journalled: u64) -> u64 {
        journalled >> REPLY_BITS
    }

    /// Whether the `journalled` digest of a batch of the time `at_ms` has the same replies,
    /// whichever edition wrote it.
    pub(crate) fn matches(self, at_ms: u64, edition: u64, journalled: u64) -> bool {
        // With a clock before 2005, the writer cannot be read back.
        let editions = [edition, Self::writer(journalled)];
        editions
            .iter()
            .any(|edition| self.before(at_ms, *edition) == Some(journalled))
    }

    /// The set that follows a batch of the time `at_ms`. `None` before the first primary.
    pub(crate) fn to_set(self, at_ms: u64, edition: u64) -> Option<Vec<u8>> {
        self.before(at_ms, edition).map(as_set)
    }

    /// The digest as a time before `at_ms`.
    pub(crate) fn before(self, at_ms: u64, edition: u64) -> Option<u64> {
        let replies = u64::from(self.0.unwrap_or(0)) % (1 << REPLY_BITS);
        (edition << REPLY_BITS | replies).checked_rem(at_ms)
    }
}

/// The checksum of a service's snapshot, and the edition that took it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    pub(crate) edition: u64,
    pub(crate) checksum: u64,
}

impl Fingerprint {
    /// The checksum of no state.
    pub(crate) const BLANK: u64 = 0;

    pub(crate) fn in_set(set: &[u8]) -> Option<Self> {
        match (set.len() == FINGERPRINT_SET_BYTES).then(|| batch::decode(set))? {
            Ok(Record::Requests { at_ms, .. }) if FINGERPRINTS.contains(&at_ms) => Some(Self {
                edition: (at_ms - FINGERPRINTS.start) >> STATE_BITS,
                checksum: at_ms % (1 << STATE_BITS),
            }),
            _ => None,
        }
    }

    /// `None` if it would not lie before the journalled time `at_ms`.
    pub(crate) fn to_set(self, at_ms: u64) -> Option<Vec<u8>> {
        let time = FINGERPRINTS.start + (self.edition << STATE_BITS | self.checksum);
        (time < at_ms).then(|| as_set(time))
    }
}

/// Counts how often each byte occurs in a snapshot. Their order does not count, because that of a
/// hash map's entries differs between processes.
#[derive(PartialEq, Eq)]
pub(crate) struct ByteCounts {
    counts: [u32; 256],
    pub(crate) bytes: usize,
    limit_bytes: usize,
}

impl ByteCounts {
    /// Writes fail beyond `limit_bytes`.
    pub(crate) fn up_to(limit_bytes: usize) -> Self {
        Self {
            counts: [0; 256],
            bytes: 0,
            limit_bytes,
        }
    }

    pub(crate) fn of(snapshot: &[u8]) -> Self {
        let mut counts = Self::up_to(usize::MAX);
        counts.write_all(snapshot).expect("there is no limit");
        counts
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.bytes > self.limit_bytes
    }

    pub(crate) fn checksum(&self) -> u64 {
        u64::from(crc32c::crc32c(self.counts.map(u32::to_le_bytes).as_flattened())) % ((1 << STATE_BITS) - 1)
            + 1
    }
}

impl Write for ByteCounts {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes += bytes.len();
        if self.is_cut_off() {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        for byte in bytes {
            let count = &mut self.counts[usize::from(*byte)];
            *count = count.wrapping_add(1);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn as_set(at_ms: u64) -> Vec<u8> {
    let entries = Vec::new();
    batch::encode(&Record::Requests { at_ms, entries })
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
        assert_ne!(of(&[]), of(&[""]));
    }

    #[test]
    fn replies_of_any_edition_are_compared() {
        let journalled = of(&["a"]).before(NOW_MS, 1).expect("a time");
        let matches = |reply, edition| of(&[reply]).matches(NOW_MS, edition, journalled);
        assert!(matches("a", 1) && matches("a", 2) && !matches("b", 1) && !matches("b", 2));
    }

    #[test]
    fn a_fingerprint_ignores_the_order_of_entries_and_is_no_digest() {
        let of_state = |snapshot: &str| Fingerprint {
            edition: 0xffff,
            checksum: ByteCounts::of(snapshot.as_bytes()).checksum(),
        };
        let fingerprint = of_state("a=1,b=2");
        assert_eq!(fingerprint, of_state("b=2,a=1"));
        assert_ne!(fingerprint, of_state("a=1,b=3"));
        let read = |set: Option<Vec<u8>>| Fingerprint::in_set(&set.expect("a set"));
        assert_eq!(read(fingerprint.to_set(NOW_MS)), Some(fingerprint));
        assert_eq!(read(of(&["a"]).to_set(NOW_MS, 0xffff)), None);
        assert_eq!(read(Some(as_set(NOW_MS))), None);
    }

    #[test]
    fn earlier_releases_read_it_as_a_time_that_has_passed() {
        let set = of(&["a"]).to_set(NOW_MS, 0xffff).expect("a reply is compared");
        // Version 1, `Requests`, a time of at most 40 bits, no entries.
        assert!(
            matches!(&set[..], [1, 1, time @ .., 0] if time.len() <= 6),
            "{set:?}"
        );
    }
}
