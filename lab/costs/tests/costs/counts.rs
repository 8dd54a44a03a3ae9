//! The costs of a case over all its rounds.

use std::collections::BTreeMap;

use crate::call::Side;
use crate::trace::Round;

/// The counted quantities, in the order of the table of budgets.
pub(crate) const QUANTITIES: [&str; 7] = [
    "system calls of the client",
    "bytes that the client sends",
    "system calls of the unit",
    "bytes that the unit sends",
    "bytes that are written to the medium",
    "flushes",
    "allocations",
];

/// For each quantity, the lowest cost of any round of a case.
pub(crate) struct Counts {
    pub(crate) case: String,
    /// Number of operations in each round.
    pub(crate) operations: u64,
    /// Lowest cost for all operations of a round together.
    pub(crate) least: [u64; QUANTITIES.len()],
    /// The calls of the last round, by name.
    pub(crate) calls: String,
}

/// The costs of each case, in the order in which the cases first ran.
pub(crate) fn of(rounds: &[Round]) -> Vec<Counts> {
    let mut cases: Vec<Counts> = Vec::new();
    for round in rounds {
        let costs = costs(round);
        let calls = names(round);
        if let Some(counts) = cases.iter_mut().find(|counts| counts.case == round.case) {
            for (least, cost) in counts.least.iter_mut().zip(costs) {
                *least = cost.min(*least);
            }
            counts.calls = calls;
        } else {
            cases.push(Counts {
                case: round.case.clone(),
                operations: round.operations,
                least: costs,
                calls,
            });
        }
    }
    cases
}

impl Counts {
    /// A round's total, divided by its number of operations.
    pub(crate) fn each(&self, total: u64) -> String {
        let (whole, rest) = (total / self.operations, total % self.operations);
        match rest * 10 / self.operations {
            0 if rest > 0 => format!("a little over {whole}"),
            0 => whole.to_string(),
            tenths => format!("{whole}.{tenths}"),
        }
    }
}

fn costs(round: &Round) -> [u64; QUANTITIES.len()] {
    let (mut calls, mut sent) = ([0, 0], [0, 0]);
    let (mut stored, mut flushes) = (0, 0);
    for (side, call) in &round.calls {
        let side = usize::from(*side == Side::Unit);
        calls[side] += 1;
        sent[side] += call.sent();
        stored += call.stored();
        flushes += u64::from(call.flushes());
    }
    [
        calls[0],
        sent[0],
        calls[1],
        sent[1],
        stored,
        flushes,
        round.allocations,
    ]
}

/// How often each call was made, as in `client: recvfrom 1, sendmsg 1; unit: …`.
fn names(round: &Round) -> String {
    let of = |whose| {
        let mut counts = BTreeMap::new();
        for (_, call) in round.calls.iter().filter(|(side, _)| *side == whose) {
            *counts.entry(call.name).or_insert(0) += 1;
        }
        let counts: Vec<_> = counts
            .iter()
            .map(|(name, count)| format!("{name} {count}"))
            .collect();
        counts.join(", ")
    };
    format!("client: {}; unit: {}", of(Side::Client), of(Side::Unit))
}
