//! Turns readings of the regions' sequences into rates, ages and series. It has no clock.

use std::collections::{HashMap, HashSet};

use outlive::status::{RegionId, RegionView, StatusView};
use outlive::writing::RegionKind;
use outlive_proto::v1::{Committed, RegionActivity};
use serde::Serialize;

use super::series::{Plots, Point, Series, Span};
use crate::health::views;

/// Most regions with a series, which takes up to 32 KiB. An idle region has none.
const PLOTTED_REGIONS: usize = 1000;
/// Commits since the previous reading are spread over at most so many seconds.
const LONGEST_GAP_S: u64 = 60;
/// A region gets its first reading within this time after it was opened.
const FIRST_READING_S: u64 = 2;

/// The time of a reading.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    /// Seconds since the history began, by a monotonic clock.
    pub(super) second: u64,
    pub(super) unix_ms: u64,
}

/// When a region had its last commit, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LastCommit {
    /// In the second before this time.
    At(u64),
    /// Before the history began, and not later than this.
    Before(u64),
}

#[derive(Debug)]
pub(super) struct History {
    began_ms: u64,
    now: Moment,
    /// At most one entry for each region of the status.
    progress: HashMap<RegionId, Progress>,
    series: HashMap<RegionId, Series>,
    /// Active regions beyond [`PLOTTED_REGIONS`].
    unplotted: HashSet<RegionId>,
}

/// How far a region's commits are.
#[derive(Debug, Default)]
pub(super) struct Progress {
    committed: Committed,
    /// The last second in which `committed` was known to be current.
    second: u64,
    /// The takeover set of the current generation is still to come.
    awaits_mark: bool,
    /// The generation in which it was read without an owner. It cannot change before the next one.
    final_in: Option<u64>,
    pub(super) last_commit: Option<LastCommit>,
    pub(super) commits_per_s: f32,
}

impl History {
    pub(super) fn new(unix_ms: u64) -> Self {
        Self {
            began_ms: unix_ms,
            now: Moment { second: 0, unix_ms },
            progress: HashMap::new(),
            series: HashMap::new(),
            unplotted: HashSet::new(),
        }
    }

    /// Whether a region may have changed since its last reading.
    pub(super) fn wants(&self, region: &RegionView) -> bool {
        let is_final = self
            .progress(region.id)
            .is_some_and(|it| it.final_in == Some(region.generation));
        region.kind == RegionKind::Checkpoint && region.generation > 0 && (region.owner_alive || !is_final)
    }

    /// Adds the readings that were taken after `status`: one for each copy of a region.
    pub(super) fn record(&mut self, now: Moment, status: &StatusView, readings: &[RegionActivity]) {
        self.now = now;
        let existing: HashSet<_> = status.regions.iter().map(|region| region.id).collect();
        self.progress.retain(|id, _| existing.contains(id));
        self.series
            .retain(|id, series| existing.contains(id) && series.expire(now.second));
        self.unplotted.clear();
        let mut copies: HashMap<&[u8], Vec<&RegionActivity>> = HashMap::new();
        for reading in readings {
            copies.entry(&reading.region).or_default().push(reading);
        }
        let lags: HashMap<_, _> = status
            .pairs
            .iter()
            .filter_map(|pair| Some((&pair.name, views::lag(pair)?)))
            .collect();
        for region in &status.regions {
            let copies = copies.remove(region.id.0.as_slice()).unwrap_or_default();
            let lag_sets = lags
                .get(&region.name)
                .map(|&lag| u32::try_from(lag).unwrap_or(u32::MAX));
            self.add(
                region.id,
                now.second,
                Point {
                    lag_sets,
                    ..slowest_flushes(&copies)
                },
            );
            let committed = copies.iter().filter_map(|copy| copy.committed);
            match committed.max_by_key(|it| (it.generation, it.sequence)) {
                Some(committed) => self.advance(region, committed),
                None => self.pass_over(region),
            }
        }
    }

    pub(super) fn progress(&self, region: RegionId) -> Option<&Progress> {
        self.progress.get(&region)
    }

    pub(super) fn is_unplotted(&self, region: RegionId) -> bool {
        self.unplotted.contains(&region)
    }

    pub(super) fn plots(&self, regions: &[RegionView], span: Span) -> Plots {
        let series = regions.iter().filter_map(|region| self.series.get(&region.id));
        Plots::of(series, span, self.now.second, self.now.unix_ms)
    }

    fn advance(&mut self, region: &RegionView, committed: Committed) {
        let now = self.now;
        let age_s = now.unix_ms.saturating_sub(region.created_unix_ms).div_ceil(1000);
        let is_older = region.created_unix_ms < self.began_ms;
        let progress = self.progress.entry(region.id).or_insert_with(|| Progress {
            committed: if is_older { committed } else { Committed::default() },
            last_commit: is_older.then_some(LastCommit::Before(committed.unix_ms.min(now.unix_ms))),
            second: now.second.saturating_sub(age_s.min(FIRST_READING_S)),
            ..Progress::default()
        });
        let seconds = now.second.saturating_sub(progress.second).max(1);
        let commits = progress.count_up_to(committed) as f32 / seconds as f32;
        (progress.second, progress.commits_per_s) = (now.second, commits);
        progress.final_in = (!region.owner_alive).then_some(region.generation);
        if commits > 0.0 {
            progress.last_commit = Some(LastCommit::At(now.unix_ms));
        }
        for ago in 0..seconds.min(LONGEST_GAP_S) {
            self.add(
                region.id,
                now.second - ago,
                Point {
                    commits,
                    ..Point::default()
                },
            );
        }
    }

    /// A region without a reading is idle, or its unit has not answered.
    fn pass_over(&mut self, region: &RegionView) {
        if region.kind == RegionKind::Checkpoint && region.generation == 0 {
            // It has had no owner, so all commits that a later reading finds are new.
            self.progress.entry(region.id).or_default();
        }
        let is_idle = !self.wants(region);
        if let Some(progress) = self.progress.get_mut(&region.id) {
            progress.commits_per_s = 0.0;
            if is_idle {
                progress.second = self.now.second;
            }
        }
    }

    fn add(&mut self, region: RegionId, second: u64, point: Point) {
        if point == Point::default() {
            return;
        }
        if self.series.len() < PLOTTED_REGIONS || self.series.contains_key(&region) {
            self.series.entry(region).or_default().add(second, point);
        } else {
            self.unplotted.insert(region);
        }
    }
}

impl Progress {
    /// The commits since the previous reading, without the takeover set of each new generation.
    fn count_up_to(&mut self, now: Committed) -> u64 {
        let before = self.committed;
        if now.sequence < before.sequence && now.unix_ms <= before.unix_ms {
            // Only a copy that is behind has answered.
            return 0;
        }
        self.committed = now;
        let sets = now.sequence.saturating_sub(before.sequence);
        let marks = now
            .generation
            .saturating_sub(before.generation)
            .max(self.awaits_mark.into());
        self.awaits_mark = sets == 0 && marks > 0;
        sets.saturating_sub(marks)
    }
}

/// A commit waits for all copies, so the slowest one counts.
fn slowest_flushes(copies: &[&RegionActivity]) -> Point {
    let slowest = copies.iter().max_by_key(|copy| copy.flush_total_ns);
    slowest.map_or_else(Point::default, |copy| Point {
        flushes: copy.flushes as f32,
        flush_total_us: copy.flush_total_ns as f32 / 1000.0,
        flush_longest_us: copy.flush_longest_ns as f32 / 1000.0,
        ..Point::default()
    })
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;

    use super::*;

    fn status(regions: u128, owner_alive: bool) -> StatusView {
        let region = |id: u128| v1::Region {
            id: id.to_le_bytes().to_vec(),
            kind: v1::RegionKind::Checkpoint.into(),
            generation: 1,
            owner_alive,
            ..v1::Region::default()
        };
        StatusView::from(v1::StatusResponse {
            regions: (0..regions).map(region).collect(),
            ..v1::StatusResponse::default()
        })
    }

    /// Both copies of each region are at this generation and sequence.
    fn read(history: &mut History, status: &StatusView, (second, generation, sequence): (u64, u64, u64)) {
        let reading = |region: &RegionView| RegionActivity {
            region: region.id.0.to_vec(),
            committed: Some(Committed {
                generation,
                sequence,
                unix_ms: 5,
            }),
            ..RegionActivity::default()
        };
        let readings: Vec<_> = status
            .regions
            .iter()
            .chain(&status.regions)
            .map(reading)
            .collect();
        history.record(
            Moment {
                second,
                unix_ms: 100 + second,
            },
            status,
            &readings,
        );
    }

    #[test]
    fn commits_count_once_despite_copies_gaps_and_takeovers() {
        let (mut history, status) = (History::new(100), status(1, true));
        for reading in [
            (0, 1, 50),
            (1, 1, 60),
            (3, 1, 68),
            (4, 1, 20),
            (5, 2, 68),
            (6, 2, 69),
        ] {
            read(&mut history, &status, reading);
        }
        let plots = history.plots(&status.regions, Span::Minutes);
        assert_eq!(plots.commits_per_s, [0.0, 10.0, 4.0, 4.0, 0.0, 0.0, 0.0]);
        assert_eq!(
            history.progress[&status.regions[0].id].last_commit,
            Some(LastCommit::At(103))
        );
    }

    #[test]
    fn a_closed_region_is_read_once_and_has_an_upper_bound_for_its_last_commit() {
        let (mut history, status) = (History::new(100), status(1, false));
        let region = &status.regions[0];
        assert!(history.wants(region));
        read(&mut history, &status, (0, 1, 50));
        assert!(!history.wants(region));
        assert_eq!(
            history.progress[&region.id].last_commit,
            Some(LastCommit::Before(5))
        );
    }

    #[test]
    fn series_are_bounded_and_go_with_their_regions() {
        let mut history = History::new(0);
        read(&mut history, &status(1005, true), (0, 1, 50));
        assert_eq!(
            (history.series.len(), history.unplotted.len()),
            (PLOTTED_REGIONS, 5)
        );
        read(&mut history, &status(0, true), (1, 1, 50));
        assert!(history.series.is_empty() && history.progress.is_empty());
    }
}
