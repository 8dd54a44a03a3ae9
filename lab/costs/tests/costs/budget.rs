//! The allowed costs of an operation.

use crate::counts::{Counts, QUANTITIES};

/// The limit of one quantity for one operation.
#[derive(Clone, Copy)]
pub(crate) enum Budget {
    /// Exactly this number. A limit that is too high would hide later increases.
    Is(u64),
    /// At most this number.
    Most(u64),
}

/// Describes every cost that is outside its budget.
pub(crate) fn compare(budgets: &[(&str, [Budget; QUANTITIES.len()])], found: &[Counts]) -> Vec<String> {
    let was_seen = |case: &str| found.iter().any(|counts| counts.case == case);
    let unseen = budgets.iter().filter(|(case, _)| !was_seen(case));
    let mut findings: Vec<_> = unseen
        .map(|(case, _)| format!("{case}: has a budget, and no round"))
        .collect();
    for counts in found {
        match budgets.iter().find(|(case, _)| *case == counts.case) {
            Some((_, budget)) => findings.extend(judge(budget, counts)),
            None => findings.push(format!("{}: has no budget", counts.case)),
        }
    }
    findings
}

fn judge(budgets: &[Budget], counts: &Counts) -> Vec<String> {
    let mut findings = Vec::new();
    for ((budget, least), what) in budgets.iter().zip(counts.least).zip(QUANTITIES) {
        let (Budget::Is(allowed) | Budget::Most(allowed)) = *budget;
        let total = allowed * counts.operations;
        let each = counts.each(least);
        let case = &counts.case;
        if least > total {
            findings.push(format!("{case}: {what}: {each}, and the budget is {allowed}"));
        } else if least < total && matches!(budget, Budget::Is(_)) {
            findings.push(format!(
                "{case}: {what}: only {each}; lower its budget of {allowed}"
            ));
        }
    }
    if !findings.is_empty() {
        findings.push(format!("    its calls in one round: {}", counts.calls));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::Budget::{Is, Most};
    use super::*;

    #[test]
    fn what_grew_and_what_fell_is_named() {
        let counts = |least| Counts {
            case: "a case".to_owned(),
            operations: 2,
            least,
            calls: "write 3".to_owned(),
        };
        let budgets = [("a case", [Is(1), Is(10), Most(4), Most(4), Is(0), Is(0), Is(0)])];
        assert!(compare(&budgets, &[counts([2, 20, 8, 6, 0, 0, 0])]).is_empty());
        let found = compare(&budgets, &[counts([3, 18, 9, 0, 0, 0, 1])]);
        assert_eq!(found.len(), 5, "{found:?}");
        assert!(
            found[0].contains("calls of the client: 1.5, and the budget is 1"),
            "{found:?}"
        );
        assert!(
            found[1].contains("sends: only 9; lower its budget of 10"),
            "{found:?}"
        );
        assert!(
            found[3].contains("allocations: 0.5, and the budget is 0"),
            "{found:?}"
        );
        assert!(found[4].contains("write 3"), "{found:?}");
        assert!(compare(&budgets, &[])[0].contains("no round"));
        assert!(compare(&[], &[counts([0; 7])])[0].contains("no budget"));
    }
}
