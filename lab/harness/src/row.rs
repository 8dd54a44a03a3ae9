//! One row of results: a case, its baseline, and its target.

use comfy_table::{Table, presets};
use serde_json::{Value, json};

use crate::Summary;

/// The unit of a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "their names say it")]
pub enum Unit {
    Microseconds,
    Bytes,
    /// Percent of one core.
    Percent,
    PerSecond,
    BytesPerSecond,
    /// A number of unwanted events.
    Count,
}

/// The target of a case: an upper bound for times and amounts, a lower bound for rates.
#[derive(Clone, Copy, Debug, PartialEq)]
#[allow(missing_docs, reason = "p50 and p99 are what `Summary` says")]
pub enum Target {
    /// As multiples of the baseline's figures.
    Times { p50: f64, p99: Option<f64> },
    /// As absolute figures.
    Within { p50: Option<f64>, p99: f64 },
}

/// One line of the results.
#[derive(Clone, Debug)]
pub struct Row {
    /// Cases that are measured together.
    pub group: &'static str,
    /// What was measured.
    pub case: String,
    /// The unit of all figures.
    pub unit: Unit,
    /// The figures of Outlive.
    pub ours: Summary,
    /// The name and the figures of the baseline.
    pub baseline: Option<(&'static str, Summary)>,
    /// What the case should reach.
    pub target: Option<Target>,
}

impl Unit {
    /// Whether a larger figure is better.
    #[must_use]
    pub fn more_is_better(self) -> bool {
        matches!(self, Self::PerSecond | Self::BytesPerSecond)
    }

    /// Such as `us` or `B/s`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Microseconds => "us",
            Self::Bytes => "B",
            Self::Percent => "%",
            Self::Count => "1",
            Self::PerSecond => "1/s",
            Self::BytesPerSecond => "B/s",
        }
    }

    /// The figure with three digits and its unit, for people.
    fn text(self, figure: f64) -> String {
        let (scaled, unit) = match (self, figure) {
            (Self::Count, _) => return format!("{figure:.0}"),
            (Self::Microseconds, 1e6..) => (figure / 1e6, "s"),
            (Self::Microseconds, 1e3..) => (figure / 1e3, "ms"),
            (Self::Microseconds, _) => (figure, "us"),
            (Self::Percent, _) => (figure, "%"),
            (_, 1e9..) => (figure / 1e9, "G"),
            (_, 1e6..) => (figure / 1e6, "M"),
            (_, 1e3..) => (figure / 1e3, "k"),
            _ => (figure, ""),
        };
        let decimals = match scaled {
            100.0.. => 0,
            10.0.. => 1,
            _ => 2,
        };
        let counted = match self {
            Self::Microseconds | Self::Percent | Self::Count => "",
            Self::Bytes => "B",
            Self::PerSecond => "/s",
            Self::BytesPerSecond => "B/s",
        };
        format!("{scaled:.decimals$} {unit}{counted}")
    }
}

impl Target {
    /// A target of this many times the baseline's p50.
    #[must_use]
    pub const fn times(p50: f64) -> Self {
        Self::Times { p50, p99: None }
    }

    fn text(self, unit: Unit) -> String {
        let sign = if unit.more_is_better() { ">=" } else { "<=" };
        match self {
            Self::Times { p50, p99: None } => format!("{sign} {p50}x"),
            Self::Times { p50, p99: Some(p99) } => format!("{sign} {p50}x, p99 {sign} {p99}x"),
            Self::Within { p50: None, p99 } => format!("p99 {sign} {}", unit.text(p99)),
            Self::Within { p50: Some(p50), p99 } => {
                format!("{sign} {}, p99 {sign} {}", unit.text(p50), unit.text(p99))
            }
        }
    }
}

impl Row {
    fn ratio(&self, figure: impl Fn(&Summary) -> f64) -> Option<f64> {
        let (_, baseline) = self.baseline.as_ref()?;
        Some(figure(&self.ours) / figure(baseline))
    }

    /// Whether the target was met; `None` without a target or without the baseline it refers to.
    #[must_use]
    pub fn met(&self) -> Option<bool> {
        let reaches = |figure: f64, wanted: f64| {
            if self.unit.more_is_better() {
                figure >= wanted
            } else {
                figure <= wanted
            }
        };
        Some(match self.target? {
            Target::Times { p50, p99 } => {
                let tail = self.ratio(|side| side.p99)?;
                reaches(self.ratio(|side| side.p50)?, p50) && p99.is_none_or(|wanted| reaches(tail, wanted))
            }
            Target::Within { p50, p99 } => {
                p50.is_none_or(|wanted| reaches(self.ours.p50, wanted)) && reaches(self.ours.p99, p99)
            }
        })
    }

    /// A JSON object, with rounded figures.
    #[must_use]
    pub fn json(&self) -> Value {
        let of_baseline = |figure: fn(&Summary) -> f64| {
            let (_, baseline) = self.baseline.as_ref()?;
            Some(rounded(figure(baseline)))
        };
        json!({
            "group": self.group,
            "case": self.case,
            "unit": self.unit.name(),
            "ours_p50": rounded(self.ours.p50),
            "ours_p99": rounded(self.ours.p99),
            "ours_min": rounded(self.ours.min),
            "ours_max": rounded(self.ours.max),
            "baseline": self.baseline.as_ref().map(|(name, _)| name),
            "baseline_p50": of_baseline(|side| side.p50),
            "baseline_p99": of_baseline(|side| side.p99),
            "baseline_min": of_baseline(|side| side.min),
            "baseline_max": of_baseline(|side| side.max),
            "ratio_p50": self.ratio(|side| side.p50).map(|ratio| (ratio * 1e5).round() / 1e5),
            "target": self.target.map(|target| target.text(self.unit)),
            "met": self.met(),
        })
    }

    fn cells(&self) -> [String; 10] {
        let none = || "-".to_owned();
        let (baseline, baseline_p50, baseline_p99) = match &self.baseline {
            None => (none(), none(), none()),
            Some((name, side)) => (
                (*name).to_owned(),
                self.unit.text(side.p50),
                self.unit.text(side.p99),
            ),
        };
        [
            self.group.to_owned(),
            self.case.clone(),
            self.unit.text(self.ours.p50),
            self.unit.text(self.ours.p99),
            baseline,
            baseline_p50,
            baseline_p99,
            self.ratio(|side| side.p50).map_or_else(none, |ratio| {
                let decimals = if ratio < 0.1 { 4 } else { 2 };
                format!("{ratio:.decimals$}x")
            }),
            self.target.map_or_else(none, |target| target.text(self.unit)),
            match self.met() {
                None => none(),
                Some(true) => "met".to_owned(),
                Some(false) => "MISSED".to_owned(),
            },
        ]
    }
}

/// All rows as a table for people.
#[must_use]
pub fn comparison(rows: &[Row]) -> String {
    let headings = [
        "group", "case", "p50", "p99", "against", "p50", "p99", "ratio", "target", "",
    ];
    table(headings, rows.iter().map(Row::cells))
}

/// A table without borders, readable for people and easy to split with `awk`.
pub fn table<const N: usize>(headings: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(headings);
    table.add_rows(rows);
    let text = table.to_string();
    text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n")
}

/// Rounds to thousandths: more digits would suggest a precision that the measurement lacks.
fn rounded(figure: f64) -> f64 {
    (figure * 1e3).round() / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(unit: Unit, ours: [f64; 2], baseline: [f64; 2], target: Target) -> Row {
        let summary = |[p50, p99]: [f64; 2]| Summary {
            p50,
            p99,
            min: p50,
            max: p50,
        };
        Row {
            group: "commit",
            case: "64 B".to_owned(),
            unit,
            ours: summary(ours),
            baseline: Some(("raw TCP", summary(baseline))),
            target: Some(target),
        }
    }

    #[test]
    fn a_target_is_met_by_both_figures_or_missed() {
        let target = Target::Times {
            p50: 1.15,
            p99: Some(1.5),
        };
        let met = |ours| row(Unit::Microseconds, ours, [10.0, 20.0], target).met();
        assert_eq!(met([11.0, 29.0]), Some(true));
        assert_eq!(met([12.0, 29.0]), Some(false));
        assert_eq!(met([11.0, 31.0]), Some(false));
        let target = Target::times(0.9);
        let met = |ours| row(Unit::BytesPerSecond, [ours, 0.0], [10.0, 10.0], target).met();
        assert_eq!((met(9.5), met(8.5)), (Some(true), Some(false)));
        let target = Target::Within { p50: None, p99: 40.0 };
        let met = |p99| row(Unit::Microseconds, [50.0, p99], [1.0, 1.0], target).met();
        assert_eq!((met(40.0), met(41.0)), (Some(true), Some(false)));
    }

    #[test]
    fn without_a_baseline_nothing_is_met_or_missed() {
        let mut row = row(Unit::PerSecond, [1.0; 2], [1.0; 2], Target::times(1.0));
        row.baseline = None;
        assert_eq!(row.met(), None);
        assert_eq!(row.json()["ratio_p50"], Value::Null);
    }

    #[test]
    fn people_read_three_digits() {
        for (unit, figure, text) in [
            (Unit::Microseconds, 7.714, "7.71 us"),
            (Unit::Microseconds, 12_345.6, "12.3 ms"),
            (Unit::Bytes, 11_534_336.0, "11.5 MB"),
            (Unit::Percent, 0.5, "0.50 %"),
            (Unit::PerSecond, 5_812_345.0, "5.81 M/s"),
            (Unit::BytesPerSecond, 999.0, "999 B/s"),
        ] {
            assert_eq!(unit.text(figure), text);
        }
    }
}
