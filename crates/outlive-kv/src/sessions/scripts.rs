//! The scripts that sessions have used. Their clients never learn of a takeover, so a new primary
//! must know what they call with `EVALSHA`.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::script::{Digest, MAX_CODE_BYTES, MAX_SCRIPTS};

/// Beyond the bounds of a member's own cache, the oldest script is dropped. Its next use adds it
/// again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<Bytes>", into = "Vec<Bytes>")]
pub(crate) struct Scripts {
    sources: HashMap<Digest, Bytes>,
    oldest_first: VecDeque<Digest>,
    bytes: usize,
}

impl Scripts {
    pub(crate) fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    pub(crate) fn source(&self, digest: &Digest) -> Option<&Bytes> {
        self.sources.get(digest)
    }

    pub(super) fn add(&mut self, source: Bytes) {
        let (digest, bytes) = (Digest::of(&source), source.len());
        if self.sources.insert(digest, source).is_none() {
            self.oldest_first.push_back(digest);
            self.bytes += bytes;
        }
        while (self.sources.len() > MAX_SCRIPTS || self.bytes > MAX_CODE_BYTES)
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.bytes -= self.sources.remove(&oldest).map_or(0, |source| source.len());
        }
    }
}

impl From<Vec<Bytes>> for Scripts {
    fn from(sources: Vec<Bytes>) -> Self {
        let mut scripts = Self::default();
        sources.into_iter().for_each(|source| scripts.add(source));
        scripts
    }
}

impl From<Scripts> for Vec<Bytes> {
    fn from(mut scripts: Scripts) -> Self {
        let digests = scripts.oldest_first.iter();
        digests
            .filter_map(|digest| scripts.sources.remove(digest))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_script_makes_room() {
        let source = |n: usize| Bytes::from(format!("return {n}"));
        let scripts = Scripts::from(Vec::from_iter((0..=MAX_SCRIPTS).chain([5]).map(source)));
        assert_eq!(Vec::from(scripts), Vec::from_iter((1..=MAX_SCRIPTS).map(source)));
    }
}
