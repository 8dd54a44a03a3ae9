//! The findings of a check and the repairs that were made.

use std::ops::Range;
use std::path::Path;

use outlive_layout::Finding as LayoutFinding;
use serde_json::{Value, json};

use crate::text::{count, size};

/// Severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Severity {
    /// A harmless leftover of a crash or of the journal's wrap-around.
    Note,
    /// Damage.
    Problem,
}

/// One finding.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Finding {
    severity: Severity,
    /// The region's name, or `superblock`, or `catalog`.
    place: String,
    /// In bytes from the start of the region's data, or of the medium for the superblock.
    offset: Option<u64>,
    message: String,
    repaired: bool,
}

/// The results of a check.
#[derive(Clone, Debug)]
pub struct Report {
    medium: String,
    pub(super) unit: String,
    pub(super) incarnation: u64,
    pub(super) regions: usize,
    pub(super) regions_bytes: u64,
    pub(super) free_bytes: u64,
    pub(super) sets: usize,
    findings: Vec<Finding>,
    repairs: Vec<String>,
}

impl Report {
    pub(super) fn new(path: &Path) -> Self {
        Self {
            medium: path.display().to_string(),
            unit: String::new(),
            incarnation: 0,
            regions: 0,
            regions_bytes: 0,
            free_bytes: 0,
            sets: 0,
            findings: Vec::new(),
            repairs: Vec::new(),
        }
    }

    /// Number of problems that remain.
    #[must_use]
    pub fn problems(&self) -> usize {
        let open = |finding: &&Finding| finding.severity == Severity::Problem && !finding.repaired;
        self.findings.iter().filter(open).count()
    }

    /// Number of problems that were repaired.
    #[must_use]
    pub fn repaired_count(&self) -> usize {
        self.findings.iter().filter(|finding| finding.repaired).count()
    }

    pub(super) fn problem(&mut self, place: &str, offset: Option<u64>, message: impl Into<String>) -> usize {
        self.find(Severity::Problem, place, offset, message.into())
    }

    pub(super) fn note(&mut self, place: &str, offset: Option<u64>, message: impl Into<String>) {
        self.find(Severity::Note, place, offset, message.into());
    }

    /// Records a problem without an offset, unless this place already has a problem.
    pub(super) fn problem_once(&mut self, place: &str, message: String) {
        let known = |finding: &Finding| finding.place == place && finding.severity == Severity::Problem;
        if !self.findings.iter().any(known) {
            self.problem(place, None, message);
        }
    }

    /// Adds the layout's findings about a region.
    pub(super) fn layout(&mut self, place: &str, findings: &[LayoutFinding]) {
        for finding in findings {
            let severity = if finding.is_harmless() {
                Severity::Note
            } else {
                Severity::Problem
            };
            self.find(severity, place, finding.offset(), finding.to_string());
        }
    }

    pub(super) fn repaired(&mut self, finding: usize, what: String) {
        self.findings[finding].repaired = true;
        self.repairs.push(what);
    }

    /// Marks all findings of a place within these offsets as repaired.
    pub(super) fn repaired_in(&mut self, place: &str, offsets: &Range<u64>, what: String) {
        for finding in &mut self.findings {
            if finding.place == place && finding.offset.is_some_and(|offset| offsets.contains(&offset)) {
                finding.repaired = true;
            }
        }
        self.repairs.push(what);
    }

    /// Records a finding unless it is already known. Returns its index.
    fn find(&mut self, severity: Severity, place: &str, offset: Option<u64>, message: String) -> usize {
        let finding = Finding {
            severity,
            place: place.to_owned(),
            offset,
            message,
            repaired: false,
        };
        match self.findings.iter().position(|known| *known == finding) {
            Some(known) => known,
            None => {
                self.findings.push(finding);
                self.findings.len() - 1
            }
        }
    }

    /// The report for scripts.
    #[must_use]
    pub fn json(&self) -> Value {
        let findings: Vec<Value> = self
            .findings
            .iter()
            .map(|finding| {
                json!({
                    "severity": finding.severity.name(),
                    "place": finding.place,
                    "offset": finding.offset,
                    "message": finding.message,
                    "repaired": finding.repaired,
                })
            })
            .collect();
        json!({
            "medium": self.medium,
            "unit": self.unit,
            "incarnation": self.incarnation,
            "regions": self.regions,
            "sets": self.sets,
            "regions_bytes": self.regions_bytes,
            "free_bytes": self.free_bytes,
            "problems": self.problems(),
            "findings": findings,
            "repairs": self.repairs,
        })
    }

    /// The report for people.
    #[must_use]
    pub fn text(&self) -> String {
        let mut lines: Vec<String> = self.findings.iter().map(Finding::text).collect();
        lines.extend(self.repairs.iter().map(|repair| format!("repaired: {repair}")));
        lines.push(format!("{}: {}", self.medium, self.summary()));
        lines.join("\n")
    }

    fn summary(&self) -> String {
        let problems = count(self.problems() as u64, "problem");
        if self.unit.is_empty() {
            return format!("{problems}; nothing else could be checked");
        }
        format!(
            "unit {}, incarnation {}, {} in {}, {} free, {} verified, {problems}",
            self.unit,
            self.incarnation,
            count(self.regions as u64, "region"),
            size(self.regions_bytes),
            size(self.free_bytes),
            count(self.sets as u64, "set"),
        )
    }
}

impl Severity {
    fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Problem => "problem",
        }
    }
}

impl Finding {
    fn text(&self) -> String {
        let severity = self.severity.name();
        let place = &self.place;
        match self.offset {
            // The layout's findings contain their offset already.
            Some(offset) if !self.message.contains("offset") => {
                format!("{severity}: {place} at offset {offset}: {}", self.message)
            }
            _ => format!("{severity}: {place}: {}", self.message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_counts_once_and_not_after_its_repair() {
        let mut report = Report::new(Path::new("m"));
        let copy = LayoutFinding::ControlCopy {
            copy: 1,
            offset: 4096,
        };
        for _ in 0..2 {
            report.layout("orders", std::slice::from_ref(&copy));
        }
        assert_eq!(report.problems(), 1);
        report.problem_once("orders", "something else".to_owned());
        assert_eq!(report.problems(), 1);
        report.repaired_in("orders", &(4096..4184), "done".to_owned());
        assert_eq!((report.problems(), report.repaired_count()), (0, 1));
        assert_eq!(report.json()["repairs"][0], "done");
    }

    #[test]
    fn what_crashes_leave_behind_is_no_problem() {
        let mut report = Report::new(Path::new("m"));
        report.layout(
            "orders",
            &[LayoutFinding::Void {
                offset: 1,
                generation: 2,
                sequence: 3,
            }],
        );
        assert_eq!(report.problems(), 0);
        assert!(
            report.text().starts_with("note: orders: void set 3"),
            "{}",
            report.text()
        );
    }
}
