//! What a step adds to the [sessions](crate::sessions) of proxies.

use bytes::Bytes;

use super::{Phase, Step};
use crate::commands::{Call, Outcome};
use crate::error::CommandError;
use crate::journal_versions::NEWEST;
use crate::script::Digest;
use crate::sessions::{Change, Tag};

/// Room for the effect that notes that a tagged step has run.
pub(super) const NOTE_BYTES: usize = 128;
/// The longest reply that is journalled for a step without effects, which could as well be
/// repeated.
const MAX_IDLE_REPLY_BYTES: usize = 1 << 20;
/// The longest reply that is journalled in a full pair, whose journal must last for the deletions.
const MAX_FULL_REPLY_BYTES: usize = 256;

impl Step<'_> {
    /// Carries out the plain command that serves a waiting client. If it writes, the client's
    /// session keeps the reply.
    pub(crate) fn run_for(&mut self, tag: Option<Tag>, call: Call<'_>) -> Outcome {
        self.waiter = tag;
        let outcome = self.run(call);
        self.waiter = None;
        outcome
    }

    /// See [`Holders::admit`](crate::sessions::Holders::admit).
    pub(crate) fn admits(&self, tag: &Tag) -> bool {
        self.local.holders.admit(tag, &self.databases.sessions)
    }

    /// The source of a script that a session has used, perhaps at an earlier primary.
    pub(crate) fn kept_script(&self, digest: &Digest) -> Option<Bytes> {
        self.databases.sessions.scripts.source(digest).cloned()
    }

    /// Lets later primaries know the script, if a session uses it.
    pub(crate) fn use_script(&mut self, digest: &Digest, source: &Bytes) {
        let is_new = self.tag.is_some() && self.databases.sessions.scripts.source(digest).is_none();
        if is_new && !self.new_scripts.contains(source) {
            self.new_scripts.push(source.clone());
        }
    }

    pub(crate) fn flush_scripts(&mut self) -> Result<(), CommandError> {
        self.new_scripts.clear();
        match self.databases.sessions.scripts.is_empty() {
            true => Ok(()),
            false => self.change_sessions(Change::FlushScripts),
        }
    }

    /// Adds the last effects of a tagged step: its reply, and the scripts that it has brought.
    pub(super) fn keep(&mut self, tag: &Tag, reply: &[u8]) {
        self.phase = Phase::Serving;
        self.charged_bytes -= NOTE_BYTES;
        let fits = self.used_bytes() + NOTE_BYTES + reply.len() <= self.limit_bytes();
        let is_kept = match (self.effects.is_empty(), self.turn.is_full) {
            (true, true) => return,
            (true, false) if !fits || reply.len() > MAX_IDLE_REPLY_BYTES => return,
            (false, true) => fits && reply.len() <= MAX_FULL_REPLY_BYTES,
            (_, false) => fits,
        };
        let words: &[&[u8]] = if is_kept {
            &[b"outlive.replied", reply]
        } else {
            &[]
        };
        self.has_session_effects = true;
        self.record(&tag.words(), words, NEWEST)
            .expect("its room was set aside before any effect");
        self.databases.sessions.keep(tag, is_kept.then_some(reply));
        for source in std::mem::take(&mut self.new_scripts) {
            // Without room, the script's next use tries again.
            if self.turn.is_full || self.change_sessions(Change::AddScript(source)).is_err() {
                break;
            }
        }
    }

    fn change_sessions(&mut self, change: Change) -> Result<(), CommandError> {
        self.record(&change.words(), &[], NEWEST)?;
        self.has_session_effects = true;
        self.databases.sessions.change(change);
        Ok(())
    }
}
