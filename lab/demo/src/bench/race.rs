//! Runs a case and its baselines in turns.

use std::time::Instant;

use outlive_harness::{Row, Samples, Target, Unit, in_turns};

use super::rig::{Effort, Rig};
use crate::Failure;

/// One round of one side: repeats the work and records a sample for each repetition.
pub(super) type Round<'a> = Box<dyn FnMut(&mut Samples) -> Result<(), Failure> + 'a>;

/// What is measured, and in which unit.
pub(super) struct Case {
    pub(super) group: &'static str,
    pub(super) name: String,
    pub(super) unit: Unit,
}

/// What the case is compared with.
pub(super) struct Baseline<'a> {
    pub(super) name: &'static str,
    pub(super) target: Option<Target>,
    pub(super) round: Round<'a>,
}

impl<'a> Baseline<'a> {
    /// See [`rate_of`].
    pub(super) fn of_rate<T>(
        name: &'static str,
        target: Option<Target>,
        count: usize,
        turn: impl FnMut() -> Result<T, Failure> + 'a,
    ) -> Self {
        let round = rate_of(count, turn);
        Self { name, target, round }
    }
}

/// Measures at which rate `turn` moves so many bytes or sets. Its result is freed afterwards.
pub(super) fn rate_of<'a, T>(count: usize, mut turn: impl FnMut() -> Result<T, Failure> + 'a) -> Round<'a> {
    Box::new(move |samples| {
        let began = Instant::now();
        let _result = turn()?;
        samples.rate(count as f64, began.elapsed());
        Ok(())
    })
}

impl Case {
    /// Runs all sides in turns. Returns one row for each baseline, or a single row if there is
    /// none.
    pub(super) fn race(
        self,
        rig: &Rig<'_>,
        rounds: u32,
        ours: Round<'_>,
        baselines: Vec<Baseline<'_>>,
    ) -> Result<Vec<Row>, Failure> {
        let against: Vec<_> = baselines.iter().map(|side| (side.name, side.target)).collect();
        let mut sides: Vec<_> = [ours]
            .into_iter()
            .chain(baselines.into_iter().map(|side| side.round))
            .collect();
        // `Touch` needs no figures, so it skips the warm-up.
        let first = usize::from(rig.effort == Effort::Touch);
        let samples = in_turns(&mut sides, first..=rounds as usize, |round, samples| {
            rig.interrupt.check()?;
            round(samples)
        })?;
        let more_is_better = self.unit.more_is_better();
        let mut summaries = samples
            .into_iter()
            .map(|samples| samples.summary(more_is_better).expect("each side ran"));
        let ours = summaries.next().expect("ours is the first side");
        let row = |baseline, target| Row {
            group: self.group,
            case: self.name.clone(),
            unit: self.unit,
            ours,
            baseline,
            target,
        };
        if against.is_empty() {
            return Ok(vec![row(None, None)]);
        }
        let rows = against
            .into_iter()
            .zip(summaries)
            .map(|((name, target), summary)| row(Some((name, summary)), target));
        Ok(rows.collect())
    }
}
