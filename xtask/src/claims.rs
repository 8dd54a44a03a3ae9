//! Checks `lab/claims.md`: every claim names a test, and every named test exists.
//!
//! A claim is a list item; the tests are the items below it, each `path` or `path::test` in a code
//! span. The path ends in `.rs`, `.py` or `.js`.

use std::fs;

use crate::step::{Failure, root};

const DOCUMENT: &str = "lab/claims.md";
/// Number of requirements for each letter of their ids.
const REQUIREMENTS: [(char, u32); 5] = [('U', 7), ('M', 8), ('C', 9), ('P', 5), ('X', 6)];

/// Prints all findings, and fails if there are any.
pub(crate) fn check() -> Result<(), Failure> {
    let text = fs::read_to_string(root().join(DOCUMENT))
        .map_err(|error| Failure::check(format!("cannot read {DOCUMENT}"), error))?;
    let claims = claims(&text);
    let mut findings = missing(&claims);
    findings.extend(claims.iter().filter_map(Claim::problem));
    let tests: Vec<&str> = claims.iter().flat_map(|claim| claim.tests.clone()).collect();
    findings.extend(tests.iter().filter_map(|test| problem(test)));
    for finding in &findings {
        println!("error: {DOCUMENT}: {finding}");
    }
    println!(
        "{} claims, {} tests named, {} finding(s)",
        claims.len(),
        tests.len(),
        findings.len()
    );
    Failure::if_findings("claims", findings.len())
}

/// A claim with the tests below it.
#[derive(Debug, PartialEq, Eq)]
struct Claim<'a> {
    /// Its first line.
    text: &'a str,
    tests: Vec<&'a str>,
}

impl Claim<'_> {
    fn problem(&self) -> Option<String> {
        let is_proven = self
            .tests
            .iter()
            .any(|test| test.contains(".rs") || test.contains(".py") || test.contains(".test.js"));
        (!is_proven).then(|| format!("{:?} names no test", self.text))
    }
}

fn claims(text: &str) -> Vec<Claim<'_>> {
    let mut claims: Vec<Claim<'_>> = Vec::new();
    for line in text.lines() {
        if let Some(text) = line.strip_prefix("- ") {
            let tests = Vec::new();
            claims.push(Claim { text, tests });
        } else if let (Some(test), Some(claim)) = (line.strip_prefix("  - "), claims.last_mut()) {
            claim.tests.push(test.trim_matches('`'));
        }
    }
    claims
}

/// Requirements that no claim begins with.
fn missing(claims: &[Claim<'_>]) -> Vec<String> {
    let ids = REQUIREMENTS
        .iter()
        .flat_map(|(letter, count)| (1..=*count).map(move |number| format!("**{letter}{number}**")));
    ids.filter(|id| !claims.iter().any(|claim| claim.text.starts_with(id.as_str())))
        .map(|id| format!("no claim is about {id}"))
        .collect()
}

/// Says what is missing if `path` or `path::test` does not exist.
pub(crate) fn problem(reference: &str) -> Option<String> {
    let (path, test) = match reference.split_once("::") {
        Some((path, test)) => (path, Some(test)),
        None => (reference, None),
    };
    let Ok(source) = fs::read_to_string(root().join(path)) else {
        return Some(format!("there is no {path}"));
    };
    let test = test?;
    let is_there = if path.ends_with(".py") {
        test.starts_with("test_") && source.contains(&format!("\ndef {test}("))
    } else if path.ends_with(".js") {
        source.contains(&format!("\ntest(\"{test}\","))
    } else {
        has_test(&source, test)
    };
    (!is_there).then(|| format!("{path} has no test {test}"))
}

/// Whether a function with this name has a test attribute. Tests in `proptest!` have one, too.
fn has_test(source: &str, name: &str) -> bool {
    let lines: Vec<&str> = source.lines().map(str::trim_start).collect();
    let declared = format!("fn {name}(");
    lines.iter().enumerate().any(|(at, line)| {
        let function = line.strip_prefix("async ").unwrap_or(line);
        let attributes = lines
            .iter()
            .take(at)
            .rev()
            .take_while(|above| above.starts_with("#["));
        function.starts_with(&declared)
            && attributes
                .map(|attribute| attribute.trim_start_matches("#["))
                .any(|attribute| attribute.starts_with("test]") || attribute.starts_with("tokio::test"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_has_the_tests_below_it() {
        let text =
            "# Claims\n\n- **U1** A unit\n  serves.\n  - `a/b.rs::c`\n  - `a/d.rs`\n- Nothing proves it.\n";
        let found = claims(text);
        assert_eq!(found[0].tests, ["a/b.rs::c", "a/d.rs"]);
        assert_eq!(found[0].problem(), None);
        assert_eq!(
            found[1].problem().as_deref(),
            Some("\"Nothing proves it.\" names no test")
        );
        let missing = missing(&found);
        assert_eq!(missing.len(), 34);
        assert_eq!(missing[0], "no claim is about **U2**");
    }

    #[test]
    fn a_function_counts_only_as_a_test() {
        let source = "#[test]\n#[ignore]\nfn one() {}\n    #[tokio::test(flavor = \"x\")]\n    async fn two() {}\nfn three() {}\n";
        assert!(has_test(source, "one") && has_test(source, "two"));
        assert!(!has_test(source, "three") && !has_test(source, "on"));
    }

    #[test]
    fn what_does_not_exist_is_named() {
        assert_eq!(
            problem("crates/nothing/tests/x.rs::y").as_deref(),
            Some("there is no crates/nothing/tests/x.rs")
        );
        let path = "crates/outlive-cli/src/quantity.rs";
        assert_eq!(
            problem(&format!("{path}::no_such")),
            Some(format!("{path} has no test no_such"))
        );
        assert_eq!(problem(&format!("{path}::sizes_are_understood")), None);
        let path = "python/tests/test_regions.py";
        assert!(problem(&format!("{path}::test_no_such")).is_some());
        assert_eq!(problem(&format!("{path}::test_a_reader_follows")), None);
    }
}
