//! The versions of a program that have served, by which a rollback is told from a deploy.
//!
//! A rollback drops the fields that later code has added, and a careless deploy drops a field that
//! it has renamed. Only the first goes back to code that the pair has had before.

use serde::{Deserialize, Serialize};

/// The ledger remembers so many.
const MOST: usize = 64;

/// One version of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Code {
    /// See [`Service::edition`](crate::Service::edition).
    pub(super) edition: u32,
    /// See [`Program::shape`](super::Program::shape).
    pub(super) shape: u32,
}

/// The last one has written the snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Codes(Vec<Code>);

impl Codes {
    pub(super) fn note(&mut self, serving: Code) {
        self.0.retain(|code| *code != serving);
        self.0.push(serving);
        self.0.drain(..self.0.len().saturating_sub(MOST));
    }

    pub(super) fn is_last(&self, code: Code) -> bool {
        self.0.last() == Some(&code)
    }

    /// Whether this code has the edition or the shape of an earlier one. Neither shows every
    /// change, so one that the last code has too shows nothing.
    pub(super) fn is_earlier(&self, own: Code) -> bool {
        let Some((last, earlier)) = self.0.split_last() else {
            return false;
        };
        earlier.iter().any(|code| {
            code.edition == own.edition && own.edition != last.edition
                || code.shape == own.shape && own.shape != last.shape
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_last_code_has_changed_shows_a_rollback() {
        let code = |edition, shape| Code { edition, shape };
        let mut codes = Codes::default();
        assert!(!codes.is_earlier(code(1, 1)));
        for served in [code(1, 1), code(2, 2), code(3, 2), code(3, 3)] {
            codes.note(served);
        }
        for (next, is_earlier) in [
            (code(1, 9), true),
            (code(9, 2), true),
            (code(3, 9), false),
            (code(9, 3), false),
        ] {
            assert_eq!(codes.is_earlier(next), is_earlier, "{next:?}");
        }
        (10..100).for_each(|it| codes.note(code(it, it)));
        assert_eq!(codes.0.len(), MOST);
    }
}
