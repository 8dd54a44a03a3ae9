//! Samples of many repetitions, and their summary.

use std::ops::RangeInclusive;
use std::time::Duration;

/// One side's samples, one for each repetition.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Samples(Vec<f64>);

/// Percentiles and extremes of one side's samples.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Summary {
    /// The median.
    pub p50: f64,
    /// 99% of the repetitions were at least as good.
    pub p99: f64,
    /// The smallest figure.
    pub min: f64,
    /// The largest figure.
    pub max: f64,
}

impl Summary {
    /// For a figure that was measured once, or that is always the same.
    #[must_use]
    pub fn of_one(figure: f64) -> Self {
        Self {
            p50: figure,
            p99: figure,
            min: figure,
            max: figure,
        }
    }
}

impl Samples {
    /// Records the figure of one repetition.
    pub fn push(&mut self, figure: f64) {
        self.0.push(figure);
    }

    /// Records the time of one repetition, in microseconds.
    pub fn took(&mut self, time: Duration) {
        self.0.push(time.as_secs_f64() * 1e6);
    }

    /// Records the rate of one repetition, per second.
    pub fn rate(&mut self, count: f64, time: Duration) {
        self.0.push(count / time.as_secs_f64());
    }

    /// `None` if there are no samples.
    #[must_use]
    pub fn summary(mut self, more_is_better: bool) -> Option<Summary> {
        self.0.sort_by(f64::total_cmp);
        let (min, max) = (*self.0.first()?, *self.0.last()?);
        if more_is_better {
            self.0.reverse();
        }
        // The nearest-rank percentile: a figure that was measured, not an interpolated one.
        let rank = |percent: usize| self.0[(self.0.len() * percent).div_ceil(100) - 1];
        Some(Summary {
            p50: rank(50),
            p99: rank(99),
            min,
            max,
        })
    }
}

/// Measures every side once in each round, so that changes of the machine's speed affect all sides
/// alike. Each round begins with another side.
///
/// Round 0 is a warm-up and is not counted: it touches the memory and warms up connections and
/// caches.
///
/// # Errors
/// The first error of a measurement.
pub fn in_turns<S, E>(
    sides: &mut [S],
    rounds: RangeInclusive<usize>,
    mut measure: impl FnMut(&mut S, &mut Samples) -> Result<(), E>,
) -> Result<Vec<Samples>, E> {
    let count = sides.len();
    let mut samples = vec![Samples::default(); count];
    for round in rounds {
        for turn in 0..count {
            let side = (round + turn) % count;
            measure(&mut sides[side], &mut samples[side])?;
        }
        if round == 0 {
            samples.fill(Samples::default());
        }
    }
    Ok(samples)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_measured_twice_before_all_others_were() {
        let mut turns = Vec::new();
        let samples = in_turns(&mut [1.0, 2.0], 0..=2, |side, samples| {
            turns.push(*side);
            samples.push(*side);
            Ok::<(), ()>(())
        });
        assert_eq!(turns, [1.0, 2.0, 2.0, 1.0, 1.0, 2.0]);
        let counted = samples.expect("measured");
        assert_eq!(counted, [Samples(vec![1.0; 2]), Samples(vec![2.0; 2])]);
    }

    #[test]
    fn the_tail_is_where_it_is_worse() {
        let samples = Samples((1..=200).map(f64::from).collect());
        let times = samples.clone().summary(false).unwrap();
        assert_eq!((times.p50, times.p99), (100.0, 198.0));
        let rates = samples.summary(true).unwrap();
        assert_eq!((rates.p50, rates.p99), (101.0, 3.0));
        assert_eq!((rates.min, rates.max), (1.0, 200.0));
    }

    #[test]
    fn one_figure_is_all_of_them() {
        let summary = Samples(vec![7.0]).summary(false).unwrap();
        assert_eq!((summary.p50, summary.p99), (7.0, 7.0));
        assert_eq!(Samples::default().summary(false), None);
    }
}
