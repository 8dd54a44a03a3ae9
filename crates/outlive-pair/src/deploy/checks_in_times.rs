//! Reads the [checks](super::check) of journals from below format level 3.
//!
//! There, a check is a record without requests whose time lies *before* the journalled time. No
//! other set has such a time.
//!
//! ```text
//! digest               edition (16 bits) << 24 | checksum     a time before 2005
//! fingerprint   2^40 + edition (16 bits) << 22 | checksum     a time before 2014
//! ```

use std::io;

use crate::Service;
use crate::batch::{self, Record};
use crate::deploy::check::Fingerprint;
use crate::deploy::edition::Edition;
use crate::deploy::state_hash::{self, Keys, Likeness, StateHash};

const REPLY_BITS: u32 = 24;
const STATE_BITS: u32 = 22;
const FIRST_FINGERPRINT: u64 = 1 << 40;
/// A version, a tag, six bytes of time, and the number of entries.
const FINGERPRINT_SET_BYTES: usize = 9;

/// The edition and the checksum in the `time` of a digest. That lacks some of their bits, and with
/// a clock before 2005 most of them. So they are taken from the reader's `own` digest if it fits.
pub(crate) fn digest_in(time: u64, at_ms: u64, own: (Edition, u32)) -> (Edition, u32) {
    let [a, b, c, low, high, ..] = time.to_le_bytes();
    let read = (
        Edition::from_le_bytes([low, high]),
        u32::from_le_bytes([a, b, c, 0]),
    );
    let mut candidates = [own, (own.0, 0), (read.0, own.1)].into_iter();
    candidates
        .find(|digest| digest_time(*digest, at_ms) == Some(time))
        .unwrap_or(read)
}

fn digest_time((edition, checksum): (Edition, u32), at_ms: u64) -> Option<u64> {
    let replies = u64::from(checksum) % (1 << REPLY_BITS);
    (u64::from(edition) << REPLY_BITS | replies).checked_rem(at_ms)
}

pub(crate) fn fingerprint_in(set: &[u8]) -> Option<(Edition, Fingerprint)> {
    let Record::Requests { at_ms, .. } = (set.len() == FINGERPRINT_SET_BYTES)
        .then(|| batch::decode(set))?
        .ok()?
    else {
        return None;
    };
    let edition = Edition::try_from(at_ms.checked_sub(FIRST_FINGERPRINT)? >> STATE_BITS).ok()?;
    Some(match at_ms % (1 << STATE_BITS) {
        0 => (edition, Fingerprint::Blank),
        checksum => (edition, Fingerprint::ByteCounts(checksum)),
    })
}

/// A fingerprint that only counts how often each byte occurs in a snapshot.
pub(crate) fn count_bytes(service: &dyn Service) -> io::Result<u64> {
    let mut counts = [0_u32; 256];
    state_hash::read_snapshot(service, usize::MAX, |bytes| {
        for byte in bytes {
            let count = &mut counts[usize::from(*byte)];
            *count = count.wrapping_add(1);
        }
    })?;
    let checksum = crc32c::crc32c(counts.map(u32::to_le_bytes).as_flattened());
    Ok(u64::from(checksum) % ((1 << STATE_BITS) - 1) + 1)
}

/// Compares a state with such a fingerprint.
pub(crate) fn compare_counts(service: &dyn Service, journalled: u64) -> Likeness {
    if count_bytes(service).is_ok_and(|own| own == journalled) {
        return Likeness::SameByteCounts;
    }
    match StateHash::of(service, usize::MAX, Keys::Unordered) {
        Ok((StateHash::Structure { .. }, _)) => Likeness::Different,
        _ => Likeness::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn replies_of_any_edition_are_compared() {
        let written = (1, 0x1234_5678);
        let time = digest_time(written, NOW_MS).expect("a time");
        for reader in [1, 2] {
            assert_eq!(digest_in(time, NOW_MS, (reader, written.1)), written);
            assert_eq!(digest_in(time, NOW_MS, (reader, 9)), (1, 0x34_5678));
        }
        let early = digest_time(written, 1000).expect("a time");
        assert_eq!(digest_in(early, 1000, written), written);
    }

    #[test]
    fn a_fingerprint_is_neither_a_digest_nor_a_time() {
        let read = |at_ms| {
            fingerprint_in(&batch::encode(&Record::Requests {
                at_ms,
                entries: vec![],
            }))
        };
        let blank = FIRST_FINGERPRINT + (0xffff << STATE_BITS);
        assert_eq!(read(blank), Some((0xffff, Fingerprint::Blank)));
        assert_eq!(read(blank + 5), Some((0xffff, Fingerprint::ByteCounts(5))));
        assert_eq!(
            read(digest_time((0xffff, u32::MAX), NOW_MS).expect("a time")),
            None
        );
        assert_eq!(read(NOW_MS), None);
    }
}
