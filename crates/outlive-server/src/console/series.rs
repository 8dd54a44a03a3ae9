//! One region's figures over the last hour, in bounded memory, and the plots made from them.

use std::collections::VecDeque;

use serde::Serialize;

/// How far back a plot reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Span {
    Minutes,
    Hour,
}

impl Span {
    fn step_s(self) -> u64 {
        match self {
            Self::Minutes => 1,
            Self::Hour => 10,
        }
    }

    fn steps(self) -> u64 {
        match self {
            Self::Minutes => 300,
            Self::Hour => 360,
        }
    }

    /// The oldest step that is still shown in this second.
    fn first_step(self, second: u64) -> u64 {
        (second / self.step_s() + 1).saturating_sub(self.steps())
    }
}

/// The figures of one step.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Point {
    pub(super) commits: f32,
    pub(super) flushes: f32,
    pub(super) flush_total_us: f32,
    pub(super) flush_longest_us: f32,
    /// `None` without a backup.
    pub(super) lag_sets: Option<u32>,
}

impl Point {
    fn include(&mut self, other: Self) {
        self.commits += other.commits;
        self.flushes += other.flushes;
        self.flush_total_us += other.flush_total_us;
        self.flush_longest_us = self.flush_longest_us.max(other.flush_longest_us);
        self.lag_sets = self.lag_sets.max(other.lag_sets);
    }
}

/// For each span, the steps in which something happened, by number.
#[derive(Debug, Default)]
pub(super) struct Series([VecDeque<(u64, Point)>; 2]);

impl Series {
    pub(super) fn add(&mut self, second: u64, point: Point) {
        for span in [Span::Minutes, Span::Hour] {
            let (points, step) = (&mut self.0[span as usize], second / span.step_s());
            match points.binary_search_by_key(&step, |(step, _)| *step) {
                Ok(at) => points[at].1.include(point),
                Err(at) => points.insert(at, (step, point)),
            }
        }
    }

    /// Drops what no plot shows any more. Returns whether anything is left.
    pub(super) fn expire(&mut self, second: u64) -> bool {
        for span in [Span::Minutes, Span::Hour] {
            let points = &mut self.0[span as usize];
            points.drain(..points.partition_point(|(step, _)| *step < span.first_step(second)));
        }
        self.0.iter().any(|points| !points.is_empty())
    }
}

/// Several series together: a value for each step, the oldest first.
#[derive(Debug, Default, Serialize)]
pub(super) struct Plots {
    end_ms: u64,
    step_ms: u64,
    pub(super) commits_per_s: Vec<f32>,
    flush_mean_us: Vec<Option<f32>>,
    flush_longest_us: Vec<Option<f32>>,
    lag_sets: Vec<Option<u32>>,
}

impl Plots {
    /// The plots up to `second`, whose time of day is `end_ms`.
    pub(super) fn of<'a>(
        series: impl Iterator<Item = &'a Series>,
        span: Span,
        second: u64,
        end_ms: u64,
    ) -> Self {
        let (first, step_s) = (span.first_step(second), span.step_s());
        let mut sums: Vec<_> = (first..=second / step_s).map(|_| Point::default()).collect();
        for (step, point) in series.flat_map(|series| &series.0[span as usize]) {
            let at = step.checked_sub(first).and_then(|at| usize::try_from(at).ok());
            if let Some(sum) = at.and_then(|at| sums.get_mut(at)) {
                sum.include(*point);
            }
        }
        let mut plots = Self {
            end_ms,
            step_ms: step_s * 1000,
            ..Self::default()
        };
        for (step, sum) in (first..).zip(sums) {
            // The last step may not be over yet.
            let seconds = step_s.min(second + 1 - step * step_s);
            let if_flushed = |us: f32| (sum.flushes > 0.0).then(|| us.ceil());
            plots.commits_per_s.push(sum.commits / seconds as f32);
            plots
                .flush_mean_us
                .push(if_flushed(sum.flush_total_us / sum.flushes));
            plots.flush_longest_us.push(if_flushed(sum.flush_longest_us));
            plots.lag_sets.push(sum.lag_sets);
        }
        plots
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_takes_no_more_memory_than_an_hour() {
        let point = Point {
            commits: 7.0,
            flushes: 2.0,
            flush_total_us: 10.0,
            flush_longest_us: 8.0,
            lag_sets: Some(3),
        };
        let (mut series, last) = (Series::default(), 86_403);
        for second in 0..=last {
            series.add(second, point);
            series.expire(second);
        }
        assert_eq!(series.0.each_ref().map(VecDeque::len), [300, 360]);
        let plots = Plots::of([&series, &series].into_iter(), Span::Hour, last, 0);
        assert_eq!(plots.commits_per_s, [14.0; 360]);
        assert_eq!(plots.flush_mean_us, [Some(5.0); 360]);
        assert_eq!(plots.flush_longest_us, [Some(8.0); 360]);
        assert_eq!(plots.lag_sets, [Some(3); 360]);
        assert!(!series.expire(last + 3600));
    }
}
