//! Keeps the mirrors that were in sync when an owner begins (R9): compares what was in flight, and
//! copies it from the lead. The work does not grow with the region.
//!
//! A mirror for which this fails is left out, and resynced like any other.

use std::io::IoSlice;
use std::mem::take;
use std::ops::Range;
use std::time::Instant;

use outlive_fabric::{Endpoint, FabricError, Outcome};
use outlive_layout::bugs::is_made;

use super::super::connection::{Connection, Operation, Sent};
use super::super::in_flight::InFlight;
use super::super::members::Members;
use super::super::timeouts::{LONG_SILENCE, SLOWEST};
use super::{BLOCK, Mirrors};

/// Most bytes that are compared or copied in one operation.
const PIECE_BYTES: u32 = 1 << 20;
/// Pieces that are compared in one round trip.
const PIECES: usize = 16;

/// A mirror other than the lead that the authoritative view lists as in sync.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) index: usize,
    /// Whether its unit was restarted since. It may then have an older copy of its medium.
    pub(super) is_restarted: bool,
    /// What it gets from the lead.
    pub(super) differences: Vec<Range<u64>>,
}

impl Mirrors {
    /// Finds out where the peers differ from the lead, and gives up those that differ in more than
    /// what was in flight. Writes nothing.
    pub(super) fn compare_peers(&mut self, known: Option<&InFlight>) -> Result<(), FabricError> {
        let Some(known) = known.filter(|_| !is_made("open-names-one-mirror")) else {
            self.peers.clear();
            return Ok(());
        };
        let most = PIECE_BYTES.min(self.max_op_bytes());
        let mut pieces = Vec::new();
        if self.peers.iter().any(|peer| peer.is_restarted) {
            pieces = known.committed_pieces(most);
        }
        let committed = pieces.len();
        pieces.extend(known.unsure_pieces(most));
        let head = Operation::Read(0, short(&(0..known.geometry.head_len())));
        let sum = |piece: &Range<u64>| Operation::Checksum(piece.start, short(piece));
        let head = (!self.recall_heads()).then_some(head);
        let questions: Vec<_> = head.into_iter().chain(pieces.iter().map(sum)).collect();
        for questions in questions.chunks(PIECES) {
            if !self.peers.is_empty() {
                self.ask(self.peer_indices().with(self.lead), questions)?;
            }
        }
        let source = take(&mut self.members[self.lead].answers);
        for mut peer in take(&mut self.peers) {
            let other = take(&mut self.members[peer.index].answers);
            let ([Some(Outcome::Read(head)), sums @ ..], [Some(Outcome::Read(its_head)), its_sums @ ..]) =
                (&source[..], &other[..])
            else {
                continue;
            };
            let is_sure = self.chosen_by.persistent && !peer.is_restarted;
            let in_head = known.head_differences((self.region, self.len), [head, its_head], is_sure);
            let is_complete = sums.len() == pieces.len() && its_sums.len() == pieces.len();
            let Some(in_head) = in_head.filter(|_| is_complete && sums.iter().all(Option::is_some)) else {
                continue;
            };
            let mut differing = (0..pieces.len())
                .filter(|at| sums[*at] != its_sums[*at])
                .peekable();
            if differing.peek().is_none_or(|first| *first >= committed) {
                // The head last: a reader takes a seal as proof that the sets before it are there.
                peer.differences = differing.map(|at| pieces[at].clone()).chain(in_head).collect();
                self.peers.push(peer);
            } else {
                self.members[peer.index].standing.is_unbroken = false;
            }
        }
        let differs_in_journal = |peer: &Peer| {
            let first = peer.differences.first();
            first.is_some_and(|range| range.start >= known.geometry.head_len())
        };
        if self.peers.iter().any(differs_in_journal) && !self.lead_verifies(known, most)? {
            // They may hold an intact copy of what is damaged on the lead. A survey precedes their
            // resync.
            self.peers.retain(|peer| !differs_in_journal(peer));
        }
        Ok(())
    }

    /// R11: whether the sets that may be copied still verify on the lead. A backup has read some of
    /// them earlier, and perhaps from another mirror.
    fn lead_verifies(&mut self, known: &InFlight, most: u32) -> Result<bool, FabricError> {
        if is_made("resync-spreads-damage") {
            return Ok(true);
        }
        let (mut sets, pieces) = known.unverified(self.region, most);
        for piece in pieces {
            self.ask(
                Members::one(self.lead),
                &[Operation::Read(piece.start, short(&piece))],
            )?;
            match self.members[self.lead].answers.pop() {
                Some(Some(Outcome::Read(bytes))) if sets.add(&bytes) => {}
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Copies what differs, and returns the peers that have the lead's state from now on.
    pub(super) fn align_peers(&mut self) -> Result<Members, FabricError> {
        let copies = |peer: &Peer| {
            let index = peer.index;
            peer.differences
                .clone()
                .into_iter()
                .map(move |range| (index, range))
        };
        let copies: Vec<_> = self.peers.iter().flat_map(copies).collect();
        let mut changed = Members::default();
        for (index, range) in copies {
            if !self.peer_indices().contains(index) {
                continue;
            }
            self.ask(
                Members::one(self.lead),
                &[Operation::Read(range.start, short(&range))],
            )?;
            let Some(Some(Outcome::Read(bytes))) = self.members[self.lead].answers.pop() else {
                self.peers.retain(|peer| peer.index != index);
                continue;
            };
            self.ask(
                Members::one(index),
                &[Operation::Write(range.start, &[IoSlice::new(&bytes)])],
            )?;
            changed = changed.with(index);
        }
        // The next view must not promise that sets are persistent which were only placed.
        if self.status.commits_persist() && !self.chosen_by.persistent {
            changed = self.peer_indices().with(self.lead);
        }
        let flushed = changed.and(self.connected(|connection| connection.persists));
        self.ask(flushed, &[Operation::Persist(0, self.len)])?;
        let peers = take(&mut self.peers).into_iter().map(|peer| peer.index);
        let is_whole = |index: &usize| self.members[*index].answers.iter().all(Option::is_some);
        let kept: Members = peers.filter(is_whole).collect();
        let named = self
            .chosen_by
            .members
            .iter()
            .filter(|member| member.in_sync)
            .count();
        if kept.with(self.lead).count() < u32::try_from(named).unwrap_or(u32::MAX) {
            tracing::warn!(region = %self.region, "beginning without a mirror that was in sync: it is unreachable, or differs in more than was in flight");
        }
        self.members.iter_mut().for_each(|member| member.answers.clear());
        Ok(kept)
    }

    pub(super) fn peer_indices(&self) -> Members {
        self.peers.iter().map(|peer| peer.index).collect()
    }

    /// Posts operations to these members, and waits until their answers are in
    /// [`Member::answers`](super::Member). Gives up a peer that is silent, or far too slow.
    pub(super) fn ask(&mut self, asked: Members, operations: &[Operation<'_>]) -> Result<(), FabricError> {
        if asked.is_empty() {
            return Ok(());
        }
        for index in (0..self.members.len()).filter(|index| asked.contains(*index)) {
            for operation in operations {
                self.attempt(index, |connection| connection.post(Sent::Aligning, *operation));
            }
        }
        let mut lead_done = None;
        loop {
            self.advance();
            self.check()?;
            let open = asked.and(self.connected(Connection::is_aligning));
            if !open.contains(self.lead) {
                let is_slow = lead_done.get_or_insert_with(Instant::now).elapsed() >= SLOWEST;
                let given_up =
                    self.connected(|connection| is_slow || connection.silent_for() >= LONG_SILENCE);
                self.peers.retain(|peer| !open.and(given_up).contains(peer.index));
                if open.and(self.peer_indices()).is_empty() {
                    return Ok(());
                }
            }
            self.pause(BLOCK);
        }
    }
}

fn short(range: &Range<u64>) -> u32 {
    u32::try_from(range.end - range.start).expect("a piece, or the head")
}
