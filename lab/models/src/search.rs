//! Explicit-state model checking, breadth first, so that the trace to a violation is a shortest
//! one.
//!
//! Visited states are stored as 64-bit hashes, as in TLC. Two of ten million states share a hash
//! with a probability of about 1 in 400,000. The second of them would then be skipped.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasherDefault, Hash, Hasher};

/// The search gives up after this many states: about 1 GiB of memory.
const MAX_STATES: usize = 40_000_000;

/// A protocol with its faults, in bounds that make its states finite.
pub(crate) trait Model {
    type State: Clone + Hash;
    type Step: Copy;

    fn start(&self) -> Self::State;

    /// Passes every step that is possible now to `visit`, with the state after it.
    fn steps(&self, now: &Self::State, visit: &mut dyn FnMut(Self::Step, Self::State));

    /// The same state with the names of the two mirrors exchanged. Only one of both is explored.
    fn exchanged(&self, _now: &Self::State) -> Option<Self::State> {
        None
    }

    /// The rule that this state breaks, if any.
    fn violation(&self, now: &Self::State) -> Option<String>;

    /// The step in plain English.
    fn describe(&self, before: &Self::State, step: Self::Step) -> String;
}

/// The result of a search.
pub(crate) struct Outcome {
    pub(crate) violation: Option<Violation>,
    pub(crate) states: usize,
    /// Whether every reachable state was seen.
    pub(crate) complete: bool,
}

pub(crate) struct Violation {
    pub(crate) what: String,
    /// The steps that lead there.
    pub(crate) trace: Vec<String>,
}

/// Each visited state, with the state from which it was first reached.
type Visited = HashMap<u64, u64, BuildHasherDefault<Unhashed>>;

/// Explores all reachable states, until one breaks a rule.
pub(crate) fn search<M: Model>(model: &M) -> Outcome {
    let start = model.start();
    let first = fingerprint(model, &start);
    let mut visited = Visited::default();
    visited.insert(first, first);
    let mut wrong = model.violation(&start).map(|what| (what, first));
    let mut layer = vec![(first, start)];
    while !layer.is_empty() && wrong.is_none() && visited.len() < MAX_STATES {
        let mut next = Vec::new();
        for (from, state) in layer {
            model.steps(&state, &mut |_, after| {
                let print = fingerprint(model, &after);
                if let Entry::Vacant(place) = visited.entry(print) {
                    place.insert(from);
                    if wrong.is_none() {
                        wrong = model.violation(&after).map(|what| (what, print));
                    }
                    next.push((print, after));
                }
            });
            if wrong.is_some() {
                break;
            }
        }
        layer = next;
    }
    Outcome {
        complete: wrong.is_none() && layer.is_empty(),
        states: visited.len(),
        violation: wrong.map(|(what, print)| Violation {
            what,
            trace: trace(model, &visited, print),
        }),
    }
}

/// Walks to the state again, to describe each step.
fn trace<M: Model>(model: &M, visited: &Visited, last: u64) -> Vec<String> {
    let mut path = vec![last];
    let mut print = last;
    while visited[&print] != print {
        print = visited[&print];
        path.push(print);
    }
    let mut state = model.start();
    let mut lines = Vec::new();
    for print in path.into_iter().rev().skip(1) {
        let mut taken = None;
        model.steps(&state, &mut |step, after| {
            if taken.is_none() && fingerprint(model, &after) == print {
                taken = Some((step, after));
            }
        });
        let (step, after) = taken.expect("the state was reached from the one before");
        lines.push(model.describe(&state, step));
        state = after;
    }
    lines
}

fn fingerprint<M: Model>(model: &M, state: &M::State) -> u64 {
    let hash = |state: &M::State| {
        let mut hasher = Fingerprint::default();
        state.hash(&mut hasher);
        hasher.finish()
    };
    let print = hash(state);
    model
        .exchanged(state)
        .map_or(print, |exchanged| print.min(hash(&exchanged)))
}

/// Hashes eight bytes at a time, several times as fast as the standard hasher. States are arrays of
/// bytes.
#[derive(Default)]
struct Fingerprint {
    hash: u64,
    bytes: u64,
    count: u32,
}

impl Fingerprint {
    fn mix(&mut self) {
        let word = self.hash ^ self.bytes ^ 0x9E37_79B9_7F4A_7C15;
        let product = u128::from(word) * 0xD6E8_FEB8_6659_FD93;
        let (low, high) = (product as u64, (product >> 64) as u64);
        self.hash = low ^ high.rotate_left(23).wrapping_add(self.bytes);
    }
}

impl Hasher for Fingerprint {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u8(*byte);
        }
    }

    fn write_u8(&mut self, byte: u8) {
        self.bytes = self.bytes << 8 | u64::from(byte);
        self.count += 1;
        if self.count.is_multiple_of(8) {
            self.mix();
        }
    }

    /// Only lengths of arrays, which are the same in every state.
    fn write_usize(&mut self, _: usize) {}

    /// The variant of an enum.
    fn write_isize(&mut self, variant: isize) {
        self.write_u8(variant as u8);
    }

    fn finish(&self) -> u64 {
        let mut last = Self { ..*self };
        last.mix();
        last.bytes = u64::from(last.count);
        last.mix();
        last.hash
    }
}

/// The keys are hashes already.
#[derive(Default)]
struct Unhashed(u64);

impl Hasher for Unhashed {
    fn write(&mut self, _: &[u8]) {
        unreachable!("the keys are of type u64")
    }

    fn write_u64(&mut self, key: u64) {
        self.0 = key;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two jugs of 3 and 5 litres. No jug may ever hold 4.
    struct Jugs;

    impl Model for Jugs {
        type State = [u8; 2];
        type Step = &'static str;

        fn start(&self) -> [u8; 2] {
            [0, 0]
        }

        fn steps(&self, [small, large]: &[u8; 2], visit: &mut dyn FnMut(&'static str, [u8; 2])) {
            let (small, large) = (*small, *large);
            visit("fill the small jug", [3, large]);
            visit("fill the large jug", [small, 5]);
            visit("empty the small jug", [0, large]);
            visit("empty the large jug", [small, 0]);
            let up = small.min(5 - large);
            visit("pour into the large jug", [small - up, large + up]);
            let down = large.min(3 - small);
            visit("pour into the small jug", [small + down, large - down]);
        }

        fn violation(&self, [_, large]: &[u8; 2]) -> Option<String> {
            (*large == 4).then(|| "four litres".to_owned())
        }

        fn describe(&self, _: &[u8; 2], step: &'static str) -> String {
            step.to_owned()
        }
    }

    #[test]
    fn the_shortest_trace_is_found() {
        let outcome = search(&Jugs);
        let violation = outcome.violation.expect("four litres can be measured");
        assert_eq!(violation.what, "four litres");
        assert_eq!(violation.trace.len(), 6, "{:?}", violation.trace);
        assert_eq!(violation.trace[0], "fill the large jug");
    }
}
