//! A sorted set: members ordered by (score, bytes), as Redis orders them.

use std::cmp::Ordering;
use std::ops::Range;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::cow::{Blob, Position, Runs, Table};
use crate::items::collect_seq;

/// A sorted set. Scores are never NaN.
#[derive(Clone, Debug, Default)]
pub(crate) struct ZSet {
    scores: Table<Score>,
    order: Runs<(Score, Blob)>,
}

impl PartialEq for ZSet {
    fn eq(&self, other: &Self) -> bool {
        self.scores == other.scores
    }
}

impl ZSet {
    /// Number of members.
    pub(crate) fn len(&self) -> usize {
        self.scores.len()
    }

    /// Whether it has no members.
    pub(crate) fn is_empty(&self) -> bool {
        self.scores.is_empty()
    }

    /// A member's score.
    pub(crate) fn score(&self, member: &[u8]) -> Option<f64> {
        self.scores.get(member).map(|score| score.0)
    }

    /// The members in the order of their history.
    pub(crate) fn scores(&self) -> &Table<Score> {
        &self.scores
    }

    /// Adds a member, or changes its score.
    pub(crate) fn insert(&mut self, member: &[u8], score: f64) {
        debug_assert!(!score.is_nan(), "callers refuse NaN");
        // Redis stores whole scores as integers, which have no -0.
        let score = Score(score + 0.0);
        if let Some(old) = self.scores.insert(member, score) {
            self.order.remove(self.place(old, member));
        }
        let shared = self
            .scores
            .get_key_value(member)
            .map(|(member, _)| member.clone());
        let shared = shared.unwrap_or_else(|| member.into());
        self.order.insert(self.place(score, member), (score, shared));
    }

    /// Removes a member. Returns whether it existed.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        match self.scores.swap_remove(member) {
            Some((_, score)) => self.order.remove(self.place(score, member)).is_some(),
            None => false,
        }
    }

    /// Removes and returns the member with the lowest score, or the highest.
    pub(crate) fn pop(&mut self, highest: bool) -> Option<(Blob, f64)> {
        let (score, member) = if highest {
            self.order.pop_back()
        } else {
            self.order.pop_front()
        }?;
        self.scores.swap_remove(&member);
        Some((member, score.0))
    }

    /// Number of members before this one.
    pub(crate) fn rank(&self, member: &[u8]) -> Option<usize> {
        let score = self.scores.get(member)?;
        Some(self.order.index(self.place(*score, member)))
    }

    /// Members and scores in order.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&Blob, f64)> {
        self.order.iter().map(|(score, member)| (member, score.0))
    }

    /// Members and scores of these ranks, in order.
    pub(crate) fn range(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = (&Blob, f64)> {
        self.order.range(ranks).map(|(score, member)| (member, score.0))
    }

    /// Number of members whose scores come before a bound. `comes_before` is true for these, and
    /// false for all later ones.
    pub(crate) fn count_before(&self, comes_before: impl Fn(f64) -> bool) -> usize {
        self.order
            .index(self.order.find(|(score, _)| comes_before(score.0)))
    }

    /// The place of a member with this score, or where to insert it.
    fn place(&self, score: Score, member: &[u8]) -> Position {
        self.order
            .find(|(there, other)| (there, &**other) < (&score, member))
    }
}

impl Serialize for ZSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let pairs = self.scores.iter().map(|(member, score)| (member, score.0));
        collect_seq(serializer, self.len(), pairs)
    }
}

impl<'de> Deserialize<'de> for ZSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let pairs = Vec::<(&[u8], f64)>::deserialize(deserializer)?;
        let mut zset = Self::default();
        for (member, score) in pairs {
            if score.is_nan() {
                return Err(serde::de::Error::custom("a score is not a number"));
            }
            zset.insert(member, score);
        }
        Ok(zset)
    }
}

/// A score with a total order; 0 and -0 are equal, as in Redis.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Score(f64);

impl Score {
    pub(crate) fn value(self) -> f64 {
        self.0
    }
}

impl PartialEq for Score {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Score {}

impl PartialOrd for Score {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Score {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.partial_cmp(&other.0).expect("scores are never NaN")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_negative_zero_is_kept_as_zero() {
        let mut zset = ZSet::default();
        zset.insert(b"m", -0.0);
        assert!(zset.score(b"m").expect("there").is_sign_positive());
    }

    #[test]
    fn orders_by_score_then_bytes() {
        let mut zset = ZSet::default();
        for (member, score) in [
            ("b", 1.0),
            ("a", 1.0),
            ("c", f64::NEG_INFINITY),
            ("d", -0.0),
            ("e", 0.0),
        ] {
            zset.insert(member.as_bytes(), score);
        }
        let members: Vec<_> = zset.iter().map(|(member, _)| member.clone()).collect();
        assert_eq!(
            members,
            ["c", "d", "e", "a", "b"].map(|member| Blob::from(member.as_bytes()))
        );
        assert_eq!(zset.rank(b"a"), Some(3));
        zset.insert(b"c", 2.0);
        assert_eq!(zset.rank(b"c"), Some(4));
        assert!(zset.remove(b"a") && !zset.remove(b"a"));
        assert_eq!(zset.pop(true), Some((Blob::from(&b"c"[..]), 2.0)));
        assert_eq!(zset.len(), 3);
    }

    #[test]
    fn survives_serialisation_in_its_order_of_insertion() {
        let mut zset = ZSet::default();
        zset.insert(b"z", 2.0);
        zset.insert(b"a", -0.0);
        let bytes = postcard::to_stdvec(&zset).expect("serialises");
        let back: ZSet = postcard::from_bytes(&bytes).expect("reads back");
        assert_eq!(back, zset);
        assert_eq!(postcard::to_stdvec(&back).expect("serialises"), bytes);
    }
}
