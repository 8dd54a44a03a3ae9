//! The checks of the simulation.
//!
//! At each step:
//! - A reply that reflects a set leaves only when that set is persistent in the region.
//! - Under one generation, only one member's replies leave.
//! - A client never sees a value or a time older than any client had seen before it asked.
//! - The pair's time is never far ahead of the true one.
//! - All replies agree on the fees at each point of the history, whichever edition gave them.
//!
//! At the end:
//! - Every acknowledged request is in the journal's history exactly once, and no request is in it
//!   twice.
//! - The value in its reply is the one at its place in the history.
//! - A member that recovers from the region has exactly the state that the history gives.
//!
//! Additions are journalled in one order, and every value identifies its place in it. So these
//! checks together prove linearizability.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::batch::{self, Entry, Record};
use crate::deploy::check;
use crate::machine::Fed;
use crate::output::{Answer, CallId};
use crate::replica::Replica;

use super::client::{Client, Doing, Seen};
use super::region::{Reader, Region};
use super::tally::{self, Tally};
use super::{Bug, REPLIES};

#[derive(Default)]
pub(super) struct Check {
    /// The member whose replies left, by generation.
    served: HashMap<u64, (usize, u64)>,
    /// The set that contains a call's request, by member, life and call.
    sets: HashMap<(usize, u64, CallId), (u64, u64)>,
    /// The latest value and time that any client has seen.
    pub(super) seen: Seen,
    /// The sum in the reply to each addition, by the number added.
    added: BTreeMap<u64, u64>,
    /// The sums in the replies to reads.
    read: BTreeSet<u64>,
    /// The fees that clients were shown, by sum.
    fees: BTreeMap<u64, u8>,
}

impl Check {
    pub(super) fn appended(&mut self, who: (usize, u64), sequence: u64, generation: u64, answers: &[Answer]) {
        for answer in answers.iter().filter(|answer| answer.journalled) {
            self.sets
                .insert((who.0, who.1, answer.call), (sequence, generation));
        }
    }

    pub(super) fn left(
        &mut self,
        who: (usize, u64),
        generation: u64,
        answer: &Answer,
        region: &Region,
    ) -> Result<(), String> {
        if answer.result.is_err() {
            return Ok(());
        }
        let server = *self.served.entry(generation).or_insert(who);
        if server != who {
            return Err(format!(
                "members {server:?} and {who:?} both answered under generation {generation}"
            ));
        }
        if answer.journalled {
            let (sequence, generation) = self
                .sets
                .get(&(who.0, who.1, answer.call))
                .copied()
                .unwrap_or_default();
            if !region.is_persistent(sequence, generation) {
                return Err(format!(
                    "a reply left before its commit: set {sequence} of generation {generation}"
                ));
            }
        }
        Ok(())
    }

    /// Checks a reply that a client received.
    pub(super) fn shown(&mut self, client: &Client, reply: &[u8]) -> Result<(), String> {
        let (sum, at_ms) = tally::parse(reply).ok_or("a reply that the service did not make")?;
        let floor = client.floor;
        let adding = matches!(client.doing, Doing::Adding(_));
        if sum < floor.sum || adding && sum == floor.sum {
            return Err(format!(
                "client {} went back: shown {sum} after {floor:?} was known",
                client.id
            ));
        }
        if at_ms < floor.at_ms {
            return Err(format!(
                "client {}: time went back: shown {at_ms} after {floor:?} was known",
                client.id
            ));
        }
        let added = if let Doing::Adding(number) = client.doing {
            number
        } else {
            0
        };
        for (sum, fees) in [sum - added, sum]
            .into_iter()
            .zip(tally::fees(reply).into_iter().flatten())
        {
            let shown = *self.fees.entry(sum).or_insert(fees);
            if shown != fees {
                return Err(format!("the fees at {sum} were rewritten from {shown} to {fees}"));
            }
        }
        match client.doing {
            Doing::Adding(number) => drop(self.added.insert(number, sum)),
            _ => drop(self.read.insert(sum)),
        }
        self.seen.sum = self.seen.sum.max(sum);
        self.seen.at_ms = self.seen.at_ms.max(at_ms);
        Ok(())
    }

    /// Checks the whole history against everything that was acknowledged. In a run with deploys,
    /// `edition` is the one that served last.
    pub(super) fn finish(&self, region: &Region, edition: Option<u8>) -> Result<(), String> {
        let mut sum = 0;
        let mut at_ms = 0;
        let mut has_requests = false;
        let mut sums = BTreeMap::new();
        let mut reference = Replica::new(Tally::default(), REPLIES);
        for stored in &region.sets {
            reference
                .apply_set(&stored.set)
                .map_err(|error| error.to_string())?;
            if reference.has_diverged() && edition.is_none() {
                return Err("a digest is not that of the replies before it".to_owned());
            }
            let follows_requests = std::mem::take(&mut has_requests);
            if matches!(check::Check::decode(&stored.set), Ok(Some(_))) {
                continue;
            }
            let Record::Requests { at_ms: at, entries } =
                batch::decode(&stored.set).map_err(|e| e.to_string())?
            else {
                continue;
            };
            has_requests = !entries.is_empty();
            if at < at_ms && (follows_requests || edition.is_some()) && !has_requests {
                // A digest or a fingerprint.
                continue;
            }
            if at < at_ms {
                return Err(format!("the journal's time went back from {at_ms} to {at}"));
            }
            at_ms = at;
            for entry in entries {
                let (Entry::Plain(body) | Entry::Numbered { body, .. }) = entry else {
                    continue;
                };
                let Some(number) = tally::added(body.0) else {
                    continue;
                };
                sum += number;
                if sums.insert(number, sum).is_some() {
                    return Err(format!("request {number} was carried out twice"));
                }
            }
        }
        for (number, answered) in &self.added {
            match sums.get(number) {
                Some(sum) if sum == answered => {}
                Some(sum) => {
                    return Err(format!(
                        "request {number} was answered {answered}, and is {sum} in the history"
                    ));
                }
                None => return Err(format!("request {number} was acknowledged and is lost")),
            }
        }
        let points: BTreeSet<u64> = sums.values().copied().chain([0]).collect();
        if let Some(sum) = self.read.iter().find(|sum| !points.contains(sum)) {
            return Err(format!("a read was answered {sum}, which never was the value"));
        }
        let mut recovered = Replica::new(Tally::new(edition, Bug::None), REPLIES);
        for fed in region.read(&mut Reader::default()).fed {
            let fed = match fed {
                Fed::Snapshot(bytes) => recovered.restore(Some(&bytes)),
                Fed::Update(set) => recovered.apply_set(&set),
                Fed::Clear => recovered.restore(None),
            };
            fed.map_err(|error| error.to_string())?;
        }
        if edition.is_some() {
            // No single edition can replay the whole history.
            let is_whole = !recovered.has_diverged() && recovered.service().sum == sum;
            return is_whole
                .then_some(())
                .ok_or("the last edition cannot recover".into());
        }
        // A member that begins from a snapshot may have tidied the state earlier, which no set
        // records.
        recovered.tidy(0);
        reference.tidy(0);
        if recovered.snapshot() != reference.snapshot() {
            return Err(format!(
                "who recovers has {} at {}, and the history gives {} at {}",
                recovered.service().sum,
                recovered.at_ms(),
                reference.service().sum,
                reference.at_ms()
            ));
        }
        Ok(())
    }
}
