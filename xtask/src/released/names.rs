//! A set of names, and the text of a list.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Names by the scope that offers them. A list has one line for each scope:
///
/// ```text
/// rust outlive::Receipt: .level is_persistent()
/// python outlive.Session.open: name size
/// command outlive region: --json create ls
/// ```
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Names(BTreeMap<String, BTreeSet<String>>);

impl Names {
    pub(super) fn add(&mut self, scope: &str, name: impl Into<String>) {
        self.0.entry(scope.to_owned()).or_default().insert(name.into());
    }

    /// Adds the names of a list.
    pub(super) fn add_list(&mut self, list: &str) -> Result<(), String> {
        for line in list.lines().filter(|line| !line.starts_with('#')) {
            let (scope, names) = line
                .split_once(": ")
                .ok_or_else(|| format!("{line:?} is not a scope with names"))?;
            for name in names.split(' ') {
                self.add(scope, name);
            }
        }
        Ok(())
    }

    pub(super) fn has(&self, scope: &str, name: &str) -> bool {
        self.0.get(scope).is_some_and(|names| names.contains(name))
    }

    pub(super) fn count(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }

    /// Each name that `other` lacks, with its scope.
    pub(super) fn missing_from<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0
            .iter()
            .flat_map(|(scope, names)| names.iter().map(move |name| (scope.as_str(), name.as_str())))
            .filter(|(scope, name)| !other.has(scope, name))
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (scope, names) in &self.0 {
            write!(f, "{scope}:")?;
            for name in names {
                write!(f, " {name}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}
