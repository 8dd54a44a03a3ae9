//! Makes a new owner's first reads on all mirrors in sync at the same time.

use std::mem::take;

use outlive_fabric::{FabricError, Outcome};

use super::super::connection::{Operation, Sent};
use super::Mirrors;

impl Mirrors {
    /// Makes the reads that the link has asked for, if any, and waits for them.
    pub(super) fn prefetch(&mut self) -> Result<(), FabricError> {
        let Some((prefetch, reply)) = self.status.checks.take_prefetch() else {
            return Ok(());
        };
        let asked = self.peer_indices().with(self.lead);
        for index in (0..self.members.len()).filter(|index| asked.contains(*index)) {
            let wanted = if index == self.lead {
                &prefetch.source
            } else {
                &prefetch.peers
            };
            let reads = wanted
                .reads
                .iter()
                .map(|(offset, len)| Operation::Read(*offset, *len));
            let sum = wanted.blank.map(|(offset, len)| Operation::Checksum(offset, len));
            for operation in reads.chain(sum) {
                self.attempt(index, |connection| connection.post(Sent::Aligning, operation));
            }
        }
        self.ask(asked, &[])?;
        // Cannot fail: the link waits for this call.
        drop(reply.send(take(&mut self.members[self.lead].answers)));
        for peer in &self.peers {
            let (unit, answers) = (
                self.quorum.unit(peer.index),
                take(&mut self.members[peer.index].answers),
            );
            self.status.checks.extend_peer(unit, &prefetch.peers, answers);
        }
        Ok(())
    }

    /// Answers a read of the head for each mirror in sync, if the owner has found the same head on
    /// all of them. Returns whether it has.
    pub(super) fn recall_heads(&mut self) -> bool {
        let Some(head) = self.status.checks.take_common_head() else {
            return false;
        };
        for index in self.peers.iter().map(|peer| peer.index).chain([self.lead]) {
            self.members[index]
                .answers
                .push(Some(Outcome::Read(head.clone())));
        }
        true
    }
}
