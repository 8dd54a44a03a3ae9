//! Reads `lab/tiers.txt`, which decides when each Rust test runs.

use std::fs;
use std::path::{Path, PathBuf};

use crate::claims;
use crate::step::{Failure, root};

const FILE: &str = "lab/tiers.txt";

/// The quick tier, or a part of the long tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    Quick,
    Timing,
    Processes,
    Simulation,
    Chaos,
    Bugs,
    Upgrade,
}

/// The entries of the file. Each is a folder, a file or `file::test`.
#[derive(Debug)]
pub(crate) struct Tiers(Vec<(String, Tier)>);

/// Fails if an entry names something that does not exist, so that renaming a test cannot move it to
/// another tier unnoticed.
pub(crate) fn check() -> Result<(), Failure> {
    let findings = Tiers::read()?.findings();
    for finding in &findings {
        println!("error: {FILE}: {finding}");
    }
    Failure::if_findings("tiers", findings.len())
}

impl Tiers {
    pub(crate) fn read() -> Result<Self, Failure> {
        let text = fs::read_to_string(root().join(FILE)).map_err(|error| error.to_string());
        text.and_then(|text| Self::parse(&text))
            .map_err(|why| Failure::check(format!("cannot read {FILE}"), why))
    }

    /// The tier of `test` in the binary whose root file is `source`. The most specific entry wins.
    pub(crate) fn of(&self, source: &str, test: &str) -> Tier {
        let test = format!("{source}::{test}");
        // An entry does not name the module `tests` inside its file.
        let names = [module_path(&test), module_path(&test.replace("::tests::", "::"))];
        let entries = self.0.iter().map(|(entry, tier)| (module_path(entry), *tier));
        entries
            .filter(|(entry, _)| names.iter().any(|name| name.starts_with(entry)))
            .max_by_key(|(entry, _)| entry.components().count())
            .map_or(Tier::Quick, |(_, tier)| tier)
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (mut entries, mut tier) = (Vec::new(), Tier::Quick);
        for line in text.lines().map(str::trim) {
            match line {
                "[quick]" => tier = Tier::Quick,
                "[timing]" => tier = Tier::Timing,
                "[processes]" => tier = Tier::Processes,
                "[simulation]" => tier = Tier::Simulation,
                "[chaos]" => tier = Tier::Chaos,
                "[bugs]" => tier = Tier::Bugs,
                "[upgrade]" => tier = Tier::Upgrade,
                _ if line.starts_with('[') => return Err(format!("there is no tier {line}")),
                _ if line.is_empty() || line.starts_with('#') => {}
                _ if entries.iter().any(|(entry, _)| entry == line) => {
                    return Err(format!("{line} is listed twice"));
                }
                _ => entries.push((line.to_owned(), tier)),
            }
        }
        Ok(Self(entries))
    }

    fn findings(&self) -> Vec<String> {
        let files = self.0.iter().filter(|(entry, _)| !root().join(entry).is_dir());
        files.filter_map(|(entry, _)| claims::problem(entry)).collect()
    }
}

/// Spells files and modules alike: `src/lib.rs::a::b` and `src/a.rs::b` both become `src/a/b`.
fn module_path(entry: &str) -> PathBuf {
    let (file, test) = entry.split_once("::").unwrap_or((entry, ""));
    let mut path = Path::new(file).with_extension("");
    if ["lib", "main", "mod"].iter().any(|name| path.ends_with(name)) {
        path.pop();
    }
    path.extend(test.split("::"));
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_entry_decides() {
        let text = "[quick]\na/tests/suite/run.rs::starts\n[processes]\na/tests/\n[chaos]\na/tests/suite/chaos.rs\n\
                    [bugs]\na/src/b/mod.rs::caught\na/tests/world.rs::caught\n[timing]\na/src/c/tests.rs\n";
        let tiers = Tiers::parse(text).unwrap();
        for (source, test, tier) in [
            ("a/tests/suite/main.rs", "run::starts", Tier::Quick),
            ("a/tests/suite/main.rs", "run::starts_again", Tier::Processes),
            ("a/tests/suite/main.rs", "chaos::hosts::die", Tier::Chaos),
            ("a/tests/world.rs", "caught", Tier::Bugs),
            ("a/src/lib.rs", "b::tests::caught", Tier::Bugs),
            ("a/src/lib.rs", "b::tests::holds", Tier::Quick),
            ("a/src/lib.rs", "c::tests::waits", Tier::Timing),
            ("a/src/lib.rs", "c::d::tests::holds", Tier::Quick),
        ] {
            assert_eq!(tiers.of(source, test), tier, "{source} {test}");
        }
    }

    #[test]
    fn a_new_test_of_the_command_is_long() {
        let tier = Tiers::read()
            .unwrap()
            .of("crates/outlive-cli/tests/suite/main.rs", "new::test");
        assert_eq!(tier, Tier::Processes);
    }

    #[test]
    fn mistakes_are_named() {
        assert_eq!(Tiers::parse("[slow]").unwrap_err(), "there is no tier [slow]");
        assert_eq!(Tiers::parse("a\n[bugs]\na").unwrap_err(), "a is listed twice");
        let tiers = Tiers::parse("xtask/\ngone/\nxtask/src/tiers.rs::gone").unwrap();
        assert_eq!(
            tiers.findings(),
            ["there is no gone/", "xtask/src/tiers.rs has no test gone"]
        );
    }
}
