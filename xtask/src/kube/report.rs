//! The gaps that clients have seen, against their targets.

use std::fmt;
use std::time::{Duration, SystemTime};

use super::release::PAIRS;

/// The longest time between two acknowledgements, for each of [`PAIRS`].
type Gaps = [Duration; PAIRS.len()];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    NodeLoss,
    SiteRestart,
    PairRestart,
    PairDeletion,
    Upgrade,
}

impl Event {
    const ALL: [Self; 5] = [
        Self::NodeLoss,
        Self::SiteRestart,
        Self::PairRestart,
        Self::PairDeletion,
        Self::Upgrade,
    ];

    fn target(self) -> Option<Duration> {
        match self {
            Self::NodeLoss => Some(Duration::from_secs(5)),
            Self::SiteRestart => Some(Duration::from_secs(1)),
            Self::PairRestart | Self::PairDeletion | Self::Upgrade => None,
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::NodeLoss => "node lost",
            Self::SiteRestart => "rollout of the site",
            Self::PairRestart => "rollout of the pairs",
            Self::PairDeletion => "pairs' pods deleted",
            Self::Upgrade => "helm upgrade",
        })
    }
}

#[derive(Default)]
pub(super) struct Report {
    events: Vec<(Event, Gaps)>,
}

impl Report {
    /// Prints the head of the table of events.
    pub(super) fn begin(restarts: u64) -> Self {
        println!("\ninstalled, with {restarts} restart(s) of containers\n");
        let [first, second] = PAIRS;
        println!("UTC       {:<20} {first:>8} {second:>8}  load", "longest gap");
        Self::default()
    }

    /// Prints an event's row. The machine's load tells how far the gaps can be trusted.
    pub(super) fn add(&mut self, event: Event, began: SystemTime, gaps: Gaps, remark: &str) {
        let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        let load = load.split(' ').next().unwrap_or_default();
        let [first, second] = gaps.map(seconds);
        let began = time_of_day(began);
        println!("{began}  {event:<20} {first:>8} {second:>8} {load:>5}  {remark}");
        self.events.push((event, gaps));
    }

    /// A line for each kind of event and pair, for a run that has lost nothing.
    pub(super) fn summary(&self, acknowledged: usize) -> String {
        let mut lines = Vec::new();
        for event in Event::ALL {
            for (index, pair) in PAIRS.iter().enumerate() {
                let events = self.events.iter().filter(|(found, _)| *found == event);
                let mut gaps: Vec<Duration> = events.map(|(_, gaps)| gaps[index]).collect();
                gaps.sort();
                let (Some(longest), Some(target)) = (gaps.last(), event.target()) else {
                    continue;
                };
                let verdict = match gaps.iter().filter(|gap| **gap > target).count() {
                    0 => format!("met in all {}", gaps.len()),
                    missed => format!("MISSED in {missed} of {}", gaps.len()),
                };
                let [median, longest, target] = [gaps[gaps.len() / 2], *longest, target].map(seconds);
                lines.push(format!(
                    "{event}, {pair}: median {median}, longest {longest}; target {target} {verdict}"
                ));
            }
        }
        lines.push(format!("none of {acknowledged} acknowledged writes was lost"));
        lines.join("\n")
    }
}

/// In UTC, as in the logs.
fn time_of_day(time: SystemTime) -> String {
    let all = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    format!("{:02}:{:02}:{:02}", all / 3600 % 24, all / 60 % 60, all % 60)
}

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_long_gap_misses_the_target() {
        let events = [[6, 1], [3, 5], [4, 2]].map(|gaps| (Event::NodeLoss, gaps.map(Duration::from_secs)));
        let report = Report {
            events: events.to_vec(),
        };
        assert_eq!(
            report.summary(7),
            "node lost, redis: median 4.00 s, longest 6.00 s; target 5.00 s MISSED in 1 of 3\n\
             node lost, kv: median 2.00 s, longest 5.00 s; target 5.00 s met in all 3\n\
             none of 7 acknowledged writes was lost"
        );
    }
}
