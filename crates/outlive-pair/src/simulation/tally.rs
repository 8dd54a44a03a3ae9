//! The service that the simulated pairs run.

use std::sync::{Arc, Mutex};

use super::Bug;
use crate::{Frozen, Journalled, Led, Moment, RestoreError, Service, Turn, Weight};

/// Bytes that each addition leaves in the state until it is trimmed or tidied.
const LITTER_BYTES: usize = 24;

/// A sum. `+` and 8 bytes adds, `-` trims the state, and anything else reads. The reply is the sum
/// and the time, 8 bytes each.
///
/// Only positive numbers are added, so a sum identifies a point in the history.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    pub(super) sum: u64,
    litter: Vec<u8>,
    /// In runs with deploys: the edition, which is also its fee for one addition in eight.
    pub(super) edition: Option<u8>,
    /// The sum of the fees. Replies then end with it, before and after their request.
    fees: u8,
    /// See [`Bug::ReplayUnverified`].
    is_careless: bool,
    /// In runs with effects: the replies whose actions have run.
    pub(super) acted: Option<Arc<Mutex<Vec<Vec<u8>>>>>,
}

/// A request that adds.
pub(super) fn add(number: u64) -> Vec<u8> {
    let mut request = vec![b'+'];
    request.extend_from_slice(&number.to_le_bytes());
    request
}

/// A request that reads.
pub(super) fn read() -> Vec<u8> {
    b"?".to_vec()
}

/// A request that makes the state smaller.
pub(super) fn trim() -> Vec<u8> {
    b"-".to_vec()
}

/// The number that a request adds, if it is an addition.
pub(super) fn added(request: &[u8]) -> Option<u64> {
    let (b'+', number) = request.split_first()? else {
        return None;
    };
    Some(u64::from_le_bytes(*number.first_chunk()?))
}

/// Sum and time of a reply.
pub(super) fn parse(reply: &[u8]) -> Option<(u64, u64)> {
    let (sum, at_ms) = reply.split_at_checked(8)?;
    Some((
        u64::from_le_bytes(sum.try_into().ok()?),
        u64::from_le_bytes(*at_ms.first_chunk()?),
    ))
}

/// The fees before and after the request of a reply, in runs with deploys.
pub(super) fn fees(reply: &[u8]) -> Option<[u8; 2]> {
    reply.get(16..)?.try_into().ok()
}

impl Tally {
    pub(super) fn new(edition: Option<u8>, bug: Bug) -> Self {
        Self {
            edition,
            is_careless: bug == Bug::ReplayUnverified,
            ..Self::default()
        }
    }

    fn reply(&self, at: Moment, fees_before: u8) -> Vec<u8> {
        let mut reply = [self.sum.to_le_bytes(), at.unix_ms.to_le_bytes()].concat();
        reply.extend(self.edition.iter().flat_map(|_| [fees_before, self.fees]));
        reply
    }
}

impl Service for Tally {
    fn is_read_only(&self, request: &[u8]) -> bool {
        added(request).is_none() && request != b"-"
    }

    fn apply(&mut self, request: &[u8], at: Moment) -> Vec<u8> {
        let fees_before = self.fees;
        match added(request) {
            Some(number) => {
                self.sum += number;
                if (number / 16).is_multiple_of(8) {
                    self.fees += self.edition.unwrap_or(0);
                }
                self.litter.resize(self.litter.len() + LITTER_BYTES, 1);
            }
            None if self.edition.is_some() && self.sum.is_multiple_of(3) => {
                self.fees += 100;
                std::panic::resume_unwind(Box::new("half done"));
            }
            None => self.litter.clear(),
        }
        self.reply(at, fees_before)
    }

    /// In runs with effects, some additions take all their room, and some trims are undone.
    fn lead(&mut self, request: &[u8], turn: Turn) -> Option<Led> {
        if self.is_read_only(request) {
            return Some(Led::new(self.query(request, turn.at), Journalled::Read));
        }
        let Some(acted) = self.acted.clone() else {
            return Some(Led::new(self.apply(request, turn.at), Journalled::Request));
        };
        if turn.may_wait {
            return None;
        }
        let mut entry = request.to_vec();
        match added(request) {
            Some(number) if number.is_multiple_of(3) => entry.resize(turn.room_bytes, 0),
            None if self.sum.is_multiple_of(3) && !turn.is_full => {
                let mut led = Led::new(self.query(request, turn.at), Journalled::Nothing);
                (self.sum, led.rolls_back) = (self.sum + 1, true);
                return Some(led);
            }
            _ => {}
        }
        let reply = self.apply(&entry, turn.at);
        let mut led = Led::new(reply.clone(), Journalled::Instead(entry));
        led.after_commit
            .push(Box::new(move || acted.lock().expect("no panic").push(reply)));
        Some(led)
    }

    fn compared<'a>(&self, reply: &'a [u8]) -> Option<&'a [u8]> {
        (!self.is_careless).then_some(reply)
    }

    fn edition(&self) -> u32 {
        self.edition.map_or(0x5eed, u32::from)
    }

    fn replays_alike(&self) -> bool {
        self.edition.is_none() || self.is_careless
    }

    fn weigh(&self, request: &[u8]) -> Weight {
        match added(request) {
            Some(_) => Weight::Adds,
            None if self.litter.is_empty() => Weight::Nothing,
            None => Weight::Frees,
        }
    }

    fn tidy(&mut self, _at: Moment) {
        self.litter.clear();
    }

    fn query(&self, _request: &[u8], at: Moment) -> Vec<u8> {
        self.reply(at, self.fees)
    }

    fn snapshot(&self) -> Vec<u8> {
        [
            &(self.sum << 8 | u64::from(self.fees)).to_le_bytes()[..],
            &self.litter,
        ]
        .concat()
    }

    /// Freezes only every other state, because members must work with and without it.
    fn freeze(&self) -> Option<Frozen> {
        let snapshot = self.snapshot();
        let can = self.sum.is_multiple_of(2);
        can.then(|| Frozen::new(move |to| to.write_all(&snapshot)))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let (head, litter) = match snapshot.split_first_chunk() {
            None if snapshot.is_empty() => (&[0; 8], snapshot),
            parts => parts.ok_or_else(|| RestoreError::new("cut off"))?,
        };
        (self.sum, self.fees, self.litter) = (u64::from_le_bytes(*head) >> 8, head[0], litter.to_vec());
        Ok(())
    }
}
