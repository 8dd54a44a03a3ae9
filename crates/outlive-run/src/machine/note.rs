//! What an owner leaves to the next one when it gives the directory up in good order.

use serde::{Deserialize, Serialize};

use super::restarts::Failure;

/// The last change in a region that was handed over. Any later change makes it void.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Note {
    /// The program has succeeded, or was stopped everywhere: no host is to run it again.
    Finished,
    /// The program failed with this, again and again.
    Failed(Failure),
    /// A job failed on every host, here last with this.
    FailedEverywhere(Failure),
    /// The program was ended, to run elsewhere.
    HandedOver,
    /// The program was ended by a switchover, and this host takes it back if it fails elsewhere.
    SwitchedOver,
    /// The hook for takeovers failed, so the program was not started.
    HookFailed,
}

impl Note {
    pub(crate) fn encode(self) -> Vec<u8> {
        serde_json::to_vec(&self).unwrap_or_default()
    }

    /// `None` for what a later build has written.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_is_read_as_it_was_written() {
        for note in [Note::Finished, Note::Failed(Failure::Code(3)), Note::HandedOver] {
            assert_eq!(Note::decode(&note.encode()), Some(note));
        }
        assert_eq!(Note::decode(b"{\"paused\":1}"), None);
        assert_eq!(Note::decode(b""), None);
    }
}
