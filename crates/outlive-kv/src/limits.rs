//! Limits that several commands share, and that error texts name.

/// Most bytes of a reply that repeats what the store holds once: random members that may repeat, or
/// the reads of a transaction.
pub(crate) const MAX_REPLY_BYTES: usize = 64 << 20;
/// Longest string that `SETRANGE` and `SETBIT` make: 32 million bits. A few bytes of a request can
/// fill all of it with zeros, which then count for the size of the state. So this is less than
/// Redis's 512 MB.
pub(crate) const MAX_PADDED_BYTES: usize = 4 << 20;
/// Most bytes of the effects of one request. They are journalled as a request, and no release reads
/// a longer one.
pub(crate) const MAX_EFFECT_BYTES: usize = crate::request::MAX_REQUEST_BYTES;
