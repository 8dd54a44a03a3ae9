//! One problem of a site, with its remedies.

use std::fmt;

use outlive_layout::catalog::valid_name;
use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

use super::views::{LABEL, NAMED};
use super::{Kind, Severity};

/// One thing that needs attention. `Display` gives its line in `outlive status`, and `Serialize`
/// its entry in `outlive status --json`.
#[derive(Debug)]
pub struct Problem {
    /// What is wrong, in general.
    pub kind: Kind,
    /// The regions, pair, unit's host or manager that it is about. Empty for the whole site.
    pub subjects: Vec<String>,
    /// What is wrong here.
    pub text: String,
    /// What to do; at least one.
    pub remedies: Vec<Remedy>,
}

/// A step that may end a problem.
#[derive(Debug, Serialize)]
pub struct Remedy {
    /// What to do, in words.
    pub advice: &'static str,
    /// A complete `outlive` command: nothing in it is left to fill in.
    pub command: Option<String>,
}

impl Problem {
    /// A problem with the remedy of its kind.
    pub(super) fn new(kind: Kind, subjects: &[&str], text: String) -> Self {
        let subjects = subjects.iter().filter(|subject| !subject.is_empty());
        let problem = Self {
            kind,
            subjects: subjects.map(|subject| (*subject).to_owned()).collect(),
            text,
            remedies: Vec::new(),
        };
        problem.with_remedy(kind.advice(), kind.command())
    }

    /// Replaces the remedy by one that fits the case better. A command with `NAME` is offered for
    /// each subject that a shell takes for one plain word.
    pub(super) fn with_remedy(mut self, advice: &'static str, command: Option<&str>) -> Self {
        let commands: Vec<_> = match command {
            Some(command) if command.contains("NAME") => {
                let names = self.subjects.iter().filter(|name| valid_name(name));
                let names = names.take(NAMED);
                // A later `NAME` is part of a path.
                names.map(|name| command.replacen("NAME", name, 1)).collect()
            }
            command => command.map(str::to_owned).into_iter().collect(),
        };
        let remedy = |command| Remedy { advice, command };
        self.remedies = commands.into_iter().map(Some).map(remedy).collect();
        if self.remedies.is_empty() {
            self.remedies.push(remedy(None));
        }
        self
    }

    /// How bad it is.
    pub fn severity(&self) -> Severity {
        self.kind.severity()
    }

    /// Whether the site can be `ok` with it.
    pub fn is_notice(&self) -> bool {
        self.severity() == Severity::Notice
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:LABEL$}{}", self.kind.label(), self.text)
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.command {
            Some(command) => write!(f, "{}: `{command}`", self.advice),
            None => write!(f, "{}.", self.advice),
        }
    }
}

impl Serialize for Problem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Problem", 6)?;
        fields.serialize_field("kind", self.kind.name())?;
        fields.serialize_field("label", self.kind.label())?;
        fields.serialize_field("severity", &self.severity().to_string())?;
        fields.serialize_field("subjects", &self.subjects)?;
        fields.serialize_field("text", &self.text)?;
        fields.serialize_field("remedies", &self.remedies)?;
        fields.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_to_copy_has_no_name_that_a_shell_would_interpret() {
        let command = |name| {
            let mut problem = Problem::new(Kind::Paused, &[name], String::new());
            problem.remedies.remove(0).command
        };
        assert_eq!(command("shop/a.1").unwrap(), "outlive resume shop/a.1");
        for name in ["a; b", "$(a)", "--yes", "a\nb", "'", ""] {
            assert_eq!(command(name), None);
        }
    }

    #[test]
    fn each_named_subject_gets_its_own_command() {
        let problem = Problem::new(Kind::Unmirrored, &["a", "b", "c", "d"], String::new());
        let commands = problem.remedies.into_iter().filter_map(|remedy| remedy.command);
        let expected = ["a", "b", "c"].map(|name| format!("outlive region mirror {name}"));
        assert_eq!(commands.collect::<Vec<_>>(), expected);
    }
}
