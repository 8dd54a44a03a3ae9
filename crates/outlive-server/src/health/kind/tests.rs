//! Holds the kinds against the alert rules and the manual.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use super::*;
use crate::health::views::LABEL;

const RULES: &str = include_str!("../../../../../packaging/prometheus/outlive.rules.yml");
const MANUAL: &str = include_str!("../../../../../docs/reference/health.md");

/// Alerts about what one status cannot show: a failed scrape, or a course over time.
const WITHOUT_KIND: [&str; 5] = [
    "OutliveNotScraped",
    "OutliveNoManager",
    "OutliveCrashLoop",
    "OutlivePairCrashLoop",
    "OutliveCopyOld",
];

/// The text of each rule, by the alert's name.
fn rules() -> BTreeMap<&'static str, &'static str> {
    let rules = RULES.split("- alert: ").skip(1);
    rules.map(|rule| rule.split_once('\n').unwrap()).collect()
}

/// The kinds that a rule selects from the metric `outlive_problem`.
fn selected(rule: &str) -> BTreeSet<&str> {
    let selectors = rule.split("outlive_problem{kind=").skip(1);
    let patterns = selectors.map(|selector| selector.split('"').nth(1).unwrap());
    patterns.flat_map(|pattern| pattern.split('|')).collect()
}

#[test]
fn every_kind_is_listed_once_with_a_name_of_its_own() {
    let declared = include_str!("../kind.rs").matches(" => row(").count();
    let names: BTreeSet<_> = Kind::ALL.iter().map(|kind| kind.name()).collect();
    assert_eq!(Kind::Moving.name(), Kind::Unknown.name());
    assert_eq!((names.len() + 1, Kind::ALL.len()), (declared, declared));
    assert!(Kind::ALL.iter().all(|kind| kind.label().len() < LABEL));
}

#[test]
fn every_kind_has_an_alert_of_its_severity_and_threshold() {
    let rules = rules();
    for kind in Kind::ALL {
        let rule = rules
            .get(kind.alert())
            .unwrap_or_else(|| panic!("no alert for {kind:?}"));
        let severity = match kind.severity() {
            Severity::Critical => "severity: critical",
            _ => "severity: warning",
        };
        assert!(rule.contains(severity), "{kind:?}: {rule}");
        if rule.contains("expr: outlive_problem{") {
            assert!(selected(rule).contains(kind.name()), "{kind:?}: {rule}");
        } else if let Some(threshold) = kind.threshold() {
            // The rule compares figures itself: what is used, or what is free.
            let Threshold::Percent(percent) = threshold else {
                panic!("the rule for {kind:?} does not use the metric outlive_problem");
            };
            let bounds = [
                format!("> 0.{} * ", percent / 10),
                format!("< 0.{} * ", 10 - percent / 10),
            ];
            let has_bound = bounds.iter().any(|bound| rule.contains(bound));
            assert!(has_bound && percent % 10 == 0, "{kind:?}: {rule}");
        }
    }
}

#[test]
fn every_alert_has_a_kind_or_is_explained_in_the_manual() {
    for (alert, rule) in rules() {
        let has_kind = Kind::ALL.iter().any(|kind| kind.alert() == alert);
        assert_ne!(has_kind, WITHOUT_KIND.contains(&alert), "{alert}");
        assert!(
            MANUAL.contains(&format!("`{alert}`")),
            "{alert} is not in the manual"
        );
        for name in selected(rule) {
            assert!(
                Kind::ALL.iter().any(|kind| kind.name() == name),
                "{name} is no kind"
            );
        }
    }
}

#[test]
fn the_manual_has_one_row_for_each_kind_below_its_severity() {
    let mut rows = Vec::new();
    let mut heading = String::new();
    for line in MANUAL.lines() {
        if line.starts_with('#') {
            heading = line.to_lowercase();
        } else if line.starts_with("| `") && heading.starts_with("### ") {
            rows.push((heading.clone(), line));
        }
    }
    assert_eq!(rows.len(), Kind::ALL.len());
    for (kind, (heading, row)) in Kind::ALL.into_iter().zip(rows) {
        assert_eq!(heading, format!("### {}", kind.severity()), "{row}");
        let start = format!("| `{}` | `{}` | `{}` | ", kind.label(), kind.name(), kind.alert());
        assert!(row.starts_with(&start), "{row} does not begin with {start}");
        let end = match kind.command() {
            Some(command) => format!("| {}: `{command}` |", kind.advice()),
            None => format!("| {} |", kind.advice()),
        };
        assert!(row.ends_with(&end), "{row} does not end with {end}");
        if let Some(threshold) = kind.threshold() {
            assert!(row.contains(&format!(" {threshold}")), "{row} lacks {threshold}");
        }
    }
}

#[test]
fn every_label_leads_to_a_numbered_procedure() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/recovery");
    let index = fs::read_to_string(folder.join("README.md")).unwrap();
    for label in Kind::ALL.map(Kind::label) {
        let Some((_, link)) = index.split_once(&format!("| [`{label}`](")) else {
            panic!("docs/recovery/README.md has no row for {label}");
        };
        let (name, _) = link.split_once('#').unwrap();
        let page = fs::read_to_string(folder.join(name)).unwrap();
        let section = page
            .split("\n## ")
            .find(|it| it.starts_with(&format!("`{label}`\n")));
        assert!(
            section.is_some_and(|it| it.contains("\n1. ") && it.contains("\n2. ")),
            "docs/recovery/{name} has no numbered procedure for {label}"
        );
    }
}
