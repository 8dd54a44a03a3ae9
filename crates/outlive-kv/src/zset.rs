//! A sorted set: members ordered by (score, bytes), as Redis orders them.

use std::ops::Range;

use serde::{Deserialize, Deserializer, Serialize};

use crate::cow::{Blob, Inline, Item, Packable, Position, Runs, Table};
use crate::items::from_items;

/// A sorted set. Scores are never NaN or -0. A packed one has no index by score, and is sorted when
/// a range is read.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct ZSet {
    scores: Table<f64>,
}

/// A member and its score.
pub(crate) type Scored<'a> = (Item<'a>, f64);
type Order = Runs<(f64, Blob)>;

impl ZSet {
    /// Number of members.
    pub(crate) fn len(&self) -> usize {
        self.scores.len()
    }

    /// Whether it has no members.
    pub(crate) fn is_empty(&self) -> bool {
        self.scores.is_empty()
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.scores.heap_bytes() + self.scores.order().map_or(0, Order::heap_bytes)
    }

    /// A member's score.
    pub(crate) fn score(&self, member: &[u8]) -> Option<f64> {
        self.scores.get(member)
    }

    /// The members in the order of their history.
    pub(crate) fn scores(&self) -> &Table<f64> {
        &self.scores
    }

    /// Adds a member, or changes its score.
    pub(crate) fn insert(&mut self, member: &[u8], score: f64) {
        self.extend([(member, score)]);
    }

    /// Sets these scores, none of which is NaN. Returns how many members are new.
    pub(crate) fn extend(&mut self, members: impl IntoIterator<Item = (impl AsRef<[u8]>, f64)>) -> usize {
        // Redis stores whole scores as integers, which have no -0.
        let members = members.into_iter().map(|(member, score)| (member, score + 0.0));
        self.scores.extend(members)
    }

    /// Removes a member. Returns whether it existed.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        self.scores.swap_remove(member)
    }

    /// Removes and returns the member with the lowest score, or the highest.
    pub(crate) fn pop(&mut self, highest: bool) -> Option<(Blob, f64)> {
        let rank = if highest { self.len().checked_sub(1)? } else { 0 };
        let (member, score) = self.range(rank..rank + 1).next()?;
        let member = Blob::from(member);
        self.remove(&member);
        Some((member, score))
    }

    /// Number of members before this one.
    pub(crate) fn rank(&self, member: &[u8]) -> Option<usize> {
        let own = (self.score(member)?, member);
        Some(self.count_before(|other| other < own))
    }

    /// Members and scores in order.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = Scored<'_>> {
        self.range(0..self.len())
    }

    /// Members and scores of these ranks, in order.
    pub(crate) fn range(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = Scored<'_>> {
        let indexed = self.scores.order().map(|order| order.range(ranks.clone()));
        let by_rank = |one: &Scored<'_>, other: &Scored<'_>| {
            one.1.total_cmp(&other.1).then_with(|| one.0.cmp(&other.0))
        };
        let mut packed = match ranks.end {
            _ if indexed.is_some() || ranks.is_empty() => Vec::new(),
            1 => Vec::from_iter(self.scores.iter().min_by(by_rank)),
            _ => self.scores.iter().collect(),
        };
        packed.sort_unstable_by(by_rank);
        let indexed = indexed
            .into_iter()
            .flatten()
            .map(|(score, member)| (member.item(), *score));
        indexed.chain(packed.into_iter().take(ranks.end).skip(ranks.start))
    }

    /// Number of members that come before a bound. `comes_before` must be true for these, and false
    /// for all later ones.
    pub(crate) fn count_before(&self, comes_before: impl Fn((f64, &[u8])) -> bool) -> usize {
        match self.scores.order() {
            Some(order) => order.index(order.find(|(score, member)| comes_before((*score, member)))),
            None => self
                .scores
                .iter()
                .filter(|(member, score)| comes_before((*score, member)))
                .count(),
        }
    }
}

impl Packable for f64 {
    type Ref<'a> = Self;
    type Order = Order;
    const PACK_LEN: usize = 128;

    /// Omits the trailing zero bytes, which are most of a small whole number.
    fn pack<'a>(score: Self::Ref<'a>) -> Item<'a> {
        let len = size_of::<Self>() - score.to_bits().trailing_zeros() as usize / 8;
        Item::Inline(Inline::new(&score.to_be_bytes()[..len]).expect("eight bytes fit"))
    }
    fn unpack(item: Item<'_>) -> Self {
        let mut bytes = [0; size_of::<Self>()];
        bytes[..item.len()].copy_from_slice(&item);
        Self::from_be_bytes(bytes)
    }
    fn own(score: Self) -> Self {
        score
    }
    fn lend(&self) -> Self {
        *self
    }
    fn enter(&self, member: &Blob, order: &mut Order) {
        order.insert(place(order, *self, member), (*self, member.clone()));
    }
    fn leave(&self, member: &Blob, order: &mut Order) {
        order.remove(place(order, *self, member));
    }
}

/// The place of a member with this score, or where to insert it.
fn place(order: &Order, score: f64, member: &Blob) -> Position {
    order.find(|(there, other)| (*there, other) < (score, member))
}

impl<M: AsRef<[u8]>> FromIterator<(M, f64)> for ZSet {
    fn from_iter<T: IntoIterator<Item = (M, f64)>>(members: T) -> Self {
        let mut zset = Self::default();
        zset.extend(members);
        zset
    }
}

impl<'de> Deserialize<'de> for ZSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let zset = from_items::<_, (Blob, f64), _>(deserializer, |members| {
            members
                .map(|member| (!member.1.is_nan()).then_some(member))
                .collect::<Option<Self>>()
        });
        zset?.ok_or_else(|| serde::de::Error::custom("a score is not a number"))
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
        let members: Vec<_> = zset.iter().map(|(member, _)| Blob::from(member)).collect();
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
    fn both_forms_give_the_same_answers() {
        let (mut packed, mut indexed) = (ZSet::default(), ZSet::default());
        indexed.insert(&[0; 10_000], 0.0);
        indexed.pop(false);
        // The bytes of the last score are digits.
        let scores = [
            0.0,
            -1.5,
            7.0,
            0.1,
            f64::INFINITY,
            5e-324,
            f64::from_be_bytes(*b"12345678"),
        ];
        for (step, score) in (0..300).zip(scores.into_iter().cycle()) {
            let member = (step * 11 % 40).to_string().into_bytes();
            let [one, other] = [&mut packed, &mut indexed].map(|zset| {
                zset.insert(&member, score);
                let popped = (step % 3 == 0).then(|| zset.pop(step % 2 == 0));
                (
                    popped,
                    zset.rank(&member),
                    zset.count_before(|(other, _)| other < score),
                )
            });
            assert_eq!((one, &packed), (other, &indexed));
            assert!(packed.range(2..9).rev().eq(indexed.range(2..9).rev()));
        }
        assert!(packed.scores.order().is_none() && indexed.scores.order().is_some());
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
