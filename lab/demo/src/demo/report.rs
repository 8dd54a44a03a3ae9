//! The report that the demo prints at its end.

use std::time::Duration;

use comfy_table::{CellAlignment, Table, presets};
use outlive_harness::TakeoverFigures;
use serde_json::{Value, json};

use super::disaster::Disaster;
use super::hosts::HostFigures;
use super::ledger::Tally;
use super::slow_disk::Saved;
use outlive_server::text::{count, size};
use outlive_server::text::{duration_text, micros};

/// Figures of one takeover.
#[derive(Clone, Debug)]
pub(crate) struct Takeover {
    pub(crate) figures: TakeoverFigures,
    /// The longest time in which no client got a reply.
    pub(crate) silence: Duration,
}

/// Results on the slow disk.
#[derive(Clone, Debug)]
pub(crate) struct SecondAct {
    /// Duration of each flush.
    pub(crate) flush: Duration,
    /// Writes acknowledged on the slow disk.
    pub(crate) acknowledged: u64,
    /// The takeover after the kill.
    pub(crate) takeover: Takeover,
    /// Takeovers without a kill: false alarms.
    pub(crate) from_living_primaries: u64,
    pub(crate) saved: Saved,
}

impl SecondAct {
    /// Whether every takeover followed a kill and the saved state is intact.
    pub(crate) fn is_clean(&self) -> bool {
        self.from_living_primaries == 0 && self.saved.is_intact
    }

    /// The results in one line.
    pub(crate) fn line(&self) -> String {
        format!(
            "with flushes of {}: {} acknowledged, {} from living primaries, {} saved in {:.1} s and {}",
            duration_text(micros(self.flush)),
            count(self.acknowledged, "write"),
            count(self.from_living_primaries, "takeover"),
            size(self.saved.bytes),
            self.saved.took.as_secs_f64(),
            if self.saved.is_intact { "intact" } else { "DAMAGED" },
        )
    }

    fn json(&self) -> Value {
        json!({
            "flush_us": micros(self.flush),
            "acknowledged": self.acknowledged,
            "takeover": self.takeover.json(),
            "takeovers_from_living_primaries": self.from_living_primaries,
            "saved_bytes": self.saved.bytes,
            "saved_us": micros(self.saved.took),
            "saved_intact": self.saved.is_intact,
        })
    }
}

/// Figures of one unit that was killed.
#[derive(Clone, Debug)]
pub(crate) struct LostUnit {
    pub(crate) name: String,
    /// The longest time in which no client got a reply.
    pub(crate) silence: Duration,
    /// Time until both mirrors were in sync again, from the start of the unit or of its successor.
    pub(crate) resync: Duration,
}

impl LostUnit {
    /// The figures in one line.
    pub(crate) fn line(&self) -> String {
        format!(
            "{} was killed: no replies for at most {}; its copy was in sync {} after its start",
            self.name,
            duration_text(micros(self.silence)),
            duration_text(micros(self.resync)),
        )
    }

    fn json(&self) -> Value {
        json!({
            "unit": self.name,
            "silence_us": micros(self.silence),
            "mended_us": micros(self.resync),
        })
    }
}

/// What the acts have measured.
#[derive(Clone, Debug, Default)]
pub(crate) struct Figures {
    pub(crate) takeovers: Vec<Takeover>,
    /// `None` if the second act was left out.
    pub(crate) second_act: Option<SecondAct>,
    /// Units that were killed, on a mirrored region.
    pub(crate) units: Vec<LostUnit>,
    /// `None` if no hosts failed.
    pub(crate) hosts: Option<HostFigures>,
    /// `None` if no site was recovered.
    pub(crate) disaster: Option<Disaster>,
}

/// Results of the whole run.
#[derive(Clone, Debug)]
pub struct Report {
    pub(crate) acknowledged: u64,
    pub(crate) tally: Tally,
    pub(crate) figures: Figures,
    pub(crate) took: Duration,
    pub(crate) clients: u64,
    pub(crate) seed: u64,
    /// The folder with all files, if they were kept.
    pub(crate) folder: Option<std::path::PathBuf>,
}

impl Takeover {
    /// Time from the kill until the new primary serves.
    fn total_us(&self) -> u64 {
        let figures = &self.figures;
        figures.detect_us + figures.fence_us + figures.read_us + figures.resume_us
    }

    fn json(&self) -> Value {
        let figures = &self.figures;
        json!({
            "detect_us": figures.detect_us,
            "fence_us": figures.fence_us,
            "read_us": figures.read_us,
            "resume_us": figures.resume_us,
            "total_us": self.total_us(),
            "unread_sets": figures.unread_sets,
            "unread_bytes": figures.unread_bytes,
            "generation": figures.generation,
            "silence_us": micros(self.silence),
        })
    }
}

impl Report {
    /// What has gone wrong, if anything has.
    pub fn wrong(&self) -> Option<String> {
        let (lost, duplicated) = (self.tally.lost, self.tally.duplicated);
        if !self.tally.is_clean() {
            return Some(format!(
                "{lost} acknowledged writes were lost, {duplicated} requests were done twice"
            ));
        }
        let act = self.figures.second_act.as_ref().filter(|act| !act.is_clean());
        act.map(SecondAct::line)
            .or_else(|| self.figures.hosts.as_ref()?.wrong())
    }

    /// This report together with that of an act in which hosts failed.
    pub(crate) fn with(mut self, act: Self) -> Self {
        self.acknowledged += act.acknowledged;
        self.tally.add(act.tally);
        self.took += act.took;
        self.figures.hosts = self.figures.hosts.or(act.figures.hosts);
        self.figures.disaster = self.figures.disaster.or(act.figures.disaster);
        self
    }

    /// Acknowledged writes that are still present.
    pub(crate) fn recovered(&self) -> u64 {
        self.acknowledged.saturating_sub(self.tally.lost)
    }

    /// The result for scripts.
    pub fn json(&self) -> Value {
        json!({
            "acknowledged": self.acknowledged,
            "recovered": self.recovered(),
            "lost": self.tally.lost,
            "duplicated": self.tally.duplicated,
            "takeovers": self.figures.takeovers.iter().map(Takeover::json).collect::<Vec<_>>(),
            "units": self.figures.units.iter().map(LostUnit::json).collect::<Vec<_>>(),
            "hosts": self.figures.hosts.as_ref().map(HostFigures::json),
            "disaster": self.figures.disaster.as_ref().map(Disaster::json),
            "slow_disk": self.figures.second_act.as_ref().map(SecondAct::json),
            "findings": self.tally.findings,
            "seconds": self.took.as_secs_f64(),
            "clients": self.clients,
            "seed": self.seed,
            "folder": self.folder,
        })
    }

    /// The result for people.
    pub fn text(&self) -> String {
        let mut table = Table::new();
        table.load_style(presets::UTF8_FULL_CONDENSED);
        table.set_header([
            "takeover",
            "detect",
            "fence",
            "read",
            "resume",
            "total",
            "no replies for",
            "unread sets",
            "unread",
        ]);
        let numbered = self.figures.takeovers.iter().zip(1..);
        let rows = numbered.map(|(takeover, number)| (number.to_string(), takeover));
        let second_act = self
            .figures
            .second_act
            .iter()
            .map(|act| ("slow disk".to_owned(), &act.takeover));
        for (name, takeover) in rows.chain(second_act) {
            let figures = &takeover.figures;
            table.add_row([
                name,
                duration_text(figures.detect_us),
                duration_text(figures.fence_us),
                duration_text(figures.read_us),
                duration_text(figures.resume_us),
                duration_text(takeover.total_us()),
                duration_text(micros(takeover.silence)),
                figures.unread_sets.to_string(),
                size(figures.unread_bytes),
            ]);
        }
        for column in table.column_iter_mut() {
            column.set_cell_alignment(CellAlignment::Right);
        }
        let mut lines = vec![
            table.to_string(),
            String::new(),
            format!("acknowledged {:>10}", self.acknowledged),
            format!("recovered    {:>10}", self.recovered()),
            format!("lost         {:>10}", self.tally.lost),
            format!("duplicated   {:>10}", self.tally.duplicated),
        ];
        lines.extend(
            self.figures
                .second_act
                .as_ref()
                .map(|act| format!("\n{}", act.line())),
        );
        lines.extend(self.figures.units.iter().map(LostUnit::line));
        lines.extend(
            self.figures
                .hosts
                .as_ref()
                .map(|hosts| format!("\n{}", hosts.text())),
        );
        lines.extend(
            self.figures
                .disaster
                .iter()
                .map(|act| format!("\n{}", act.text())),
        );
        lines.extend(
            self.tally
                .findings
                .iter()
                .map(|finding| format!("wrong: {finding}")),
        );
        if let Some(folder) = &self.folder {
            lines.push(format!("kept in {}", folder.display()));
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(lost: u64) -> Report {
        Report {
            acknowledged: 100,
            tally: Tally {
                lost,
                duplicated: 0,
                findings: Vec::new(),
            },
            figures: Figures {
                takeovers: vec![Takeover {
                    figures: TakeoverFigures {
                        detect_us: 1,
                        fence_us: 2,
                        read_us: 3,
                        resume_us: 4,
                        ..TakeoverFigures::default()
                    },
                    silence: Duration::from_millis(5),
                }],
                units: vec![LostUnit {
                    name: "unit b".to_owned(),
                    silence: Duration::from_millis(6),
                    resync: Duration::from_millis(700),
                }],
                hosts: None,
                disaster: None,
                second_act: Some(SecondAct {
                    flush: Duration::from_millis(400),
                    acknowledged: 10,
                    takeover: Takeover {
                        figures: TakeoverFigures::default(),
                        silence: Duration::ZERO,
                    },
                    from_living_primaries: lost,
                    saved: Saved {
                        bytes: 1 << 30,
                        took: Duration::from_secs(9),
                        is_intact: true,
                    },
                }),
            },
            took: Duration::from_secs(1),
            clients: 4,
            seed: 7,
            folder: None,
        }
    }

    #[test]
    fn the_object_has_every_field_that_is_promised() {
        let value = report(3).json();
        assert_eq!(value["acknowledged"], 100);
        assert_eq!(value["recovered"], 97);
        assert_eq!(value["lost"], 3);
        assert_eq!(value["duplicated"], 0);
        assert_eq!(value["slow_disk"]["takeovers_from_living_primaries"], 3);
        assert_eq!(value["units"][0]["silence_us"], 6000);
        assert_eq!(value["units"][0]["mended_us"], 700_000);
        let takeover = &value["takeovers"][0];
        for (field, figure) in [
            ("detect_us", 1),
            ("fence_us", 2),
            ("read_us", 3),
            ("resume_us", 4),
            ("total_us", 10),
            ("unread_sets", 0),
            ("unread_bytes", 0),
        ] {
            assert_eq!(takeover[field], figure, "{field}");
        }
    }

    #[test]
    fn the_table_has_a_row_for_each_takeover() {
        let text = report(0).text();
        assert!(text.contains("10 us") && text.contains("5000 us"), "{text}");
        assert!(text.contains("lost                  0"), "{text}");
        assert!(
            text.contains("0 takeovers from living primaries, 1 GiB saved in 9.0 s and intact"),
            "{text}"
        );
    }
}
