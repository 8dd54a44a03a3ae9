//! Concurrent calls to several units.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use outlive_layout::bugs;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::limits;
use crate::unit::managed_unit::ManagedUnit;

/// Makes all calls concurrently, and returns what each one that succeeded has returned, in their
/// order. When `needed` have succeeded, waits only briefly for the others, which are then dropped:
/// one silent unit must not delay what the others have done.
///
/// # Errors
/// The most informative error, as soon as fewer than `needed` can succeed.
pub(crate) async fn on_majority<T, F>(needed: usize, calls: Vec<F>) -> Result<Vec<Option<T>>, ControlError>
where
    F: Future<Output = Result<T, ControlError>>,
{
    on_majority_until(needed, calls, std::future::ready(())).await
}

/// As [`on_majority`], but goes on waiting for the others until `enough` ends.
///
/// # Errors
/// As there.
pub(crate) async fn on_majority_until<T, F>(
    needed: usize,
    calls: Vec<F>,
    enough: impl Future<Output = ()>,
) -> Result<Vec<Option<T>>, ControlError>
where
    F: Future<Output = Result<T, ControlError>>,
{
    let mut calls = running(calls);
    // Begins at its first poll.
    let mut rest = Box::pin(async {
        tokio::time::sleep(limits::REST_OF_UNITS).await;
        enough.await;
    });
    poll_fn(|context| {
        advance(&mut calls, context);
        let ended = |is_counted: fn(&Result<T, ControlError>) -> bool| {
            let ended = calls
                .iter()
                .filter(|call| matches!(call, Call::Ended(outcome) if is_counted(outcome)));
            ended.count()
        };
        let (done, failed) = (ended(Result::is_ok), ended(Result::is_err));
        if done + failed == calls.len() || failed + needed > calls.len() {
            return Poll::Ready(());
        }
        if done < needed || bugs::is_made("manager-awaits-silent-unit") {
            return Poll::Pending;
        }
        rest.as_mut().poll(context)
    })
    .await;
    let mut errors = Vec::new();
    let answers = calls.into_iter().map(|call| match call {
        Call::Running(_) => None,
        Call::Ended(Ok(answer)) => Some(answer),
        Call::Ended(Err(error)) => {
            errors.push(error);
            None
        }
    });
    let answers: Vec<_> = answers.collect();
    if answers.iter().flatten().count() >= needed {
        return Ok(answers);
    }
    Err(most_informative(errors))
}

/// Makes all calls concurrently, and waits until each of them has ended.
pub(crate) async fn every<T, F>(calls: Vec<F>) -> Vec<Result<T, ControlError>>
where
    F: Future<Output = Result<T, ControlError>>,
{
    let mut calls = running(calls);
    poll_fn(|context| {
        advance(&mut calls, context);
        match calls.iter().any(|call| matches!(call, Call::Running(_))) {
            true => Poll::Pending,
            false => Poll::Ready(()),
        }
    })
    .await;
    let ended = calls.into_iter().filter_map(|call| match call {
        Call::Running(_) => None,
        Call::Ended(outcome) => Some(outcome),
    });
    ended.collect()
}

fn running<T, F>(calls: Vec<F>) -> Vec<Call<T, F>> {
    let calls = calls.into_iter();
    calls.map(|call| Call::Running(Box::pin(call))).collect()
}

fn advance<T, F>(calls: &mut [Call<T, F>], context: &mut Context<'_>)
where
    F: Future<Output = Result<T, ControlError>>,
{
    for call in calls {
        if let Call::Running(running) = call
            && let Poll::Ready(outcome) = running.as_mut().poll(context)
        {
            *call = Call::Ended(outcome);
        }
    }
}

enum Call<T, F> {
    Running(Pin<Box<F>>),
    Ended(Result<T, ControlError>),
}

/// The most informative error: why a unit refused, rather than that another one is unreachable.
fn most_informative(errors: Vec<ControlError>) -> ControlError {
    let is_unreachable = |error: &ControlError| error.code == ErrorCode::UnitUnreachable;
    let told = errors
        .iter()
        .find(|error| !is_unreachable(error))
        .or(errors.first());
    told.cloned().unwrap_or_else(too_few)
}

pub(crate) fn too_few() -> ControlError {
    let message = "too few of the region's units can be reached";
    ControlError::new(ErrorCode::UnitUnreachable, message)
}

/// Acts on all of `count` units concurrently. Done when most of them have done it. Of two units,
/// the first one decides. Units that are unreachable are not waited for if the others are enough.
///
/// # Errors
/// Those of `act`.
pub(crate) async fn on_most_of<F>(
    all: &[Arc<ManagedUnit>],
    count: usize,
    act: impl Fn(Arc<ManagedUnit>) -> F,
) -> Result<(), ControlError>
where
    F: Future<Output = Result<(), ControlError>>,
{
    let is_present = |unit: &&Arc<ManagedUnit>| unit.present().is_some();
    if count <= 2 {
        act(Arc::clone(&all[0])).await?;
        if let Some(second) = all.get(1).filter(is_present) {
            // It is brought up to date later if it fails.
            drop(tokio::time::timeout(limits::REST_OF_UNITS, act(Arc::clone(second))).await);
        }
        return Ok(());
    }
    let needed = count / 2 + 1;
    let present: Vec<_> = all.iter().filter(is_present).cloned().collect();
    let asked = if present.len() < needed {
        all.to_vec()
    } else {
        present
    };
    on_majority(needed, asked.into_iter().map(act).collect())
        .await
        .map(drop)
}

/// Whether something holds for most units. Of two, the first one decides, as in everything that
/// they do together.
pub(crate) fn are_most<T>(units: &[T], holds: impl Fn(&T) -> bool) -> bool {
    match units {
        [first] | [first, _] => holds(first),
        all => 2 * all.iter().filter(|unit| holds(unit)).count() > all.len(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    async fn after(ms: u64, outcome: Result<u64, ErrorCode>) -> Result<u64, ControlError> {
        sleep(Duration::from_millis(ms)).await;
        outcome.map_err(|code| ControlError::new(code, "refused"))
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_unit_delays_the_others_only_briefly() {
        let begun = Instant::now();
        let calls = vec![after(5, Ok(1)), after(1_000_000, Ok(2)), after(10, Ok(3))];
        assert_eq!(on_majority(2, calls).await, Ok(vec![Some(1), None, Some(3)]));
        assert_eq!(begun.elapsed(), Duration::from_millis(10) + limits::REST_OF_UNITS);
        let begun = Instant::now();
        let calls = vec![after(5, Ok(1)), after(30, Ok(2)), after(10, Ok(3))];
        assert_eq!(on_majority(2, calls).await, Ok(vec![Some(1), Some(2), Some(3)]));
        assert_eq!(begun.elapsed(), Duration::from_millis(30));
    }

    #[tokio::test(start_paused = true)]
    async fn the_error_of_a_unit_that_answered_is_told() {
        let unreachable = Err(ErrorCode::UnitUnreachable);
        let calls = vec![
            after(5, unreachable),
            after(6, Err(ErrorCode::Fenced)),
            after(1_000_000, Ok(2)),
        ];
        assert_eq!(on_majority(2, calls).await.unwrap_err().code, ErrorCode::Fenced);
        let calls = vec![after(5, unreachable), after(6, Ok(1)), after(7, Ok(2))];
        assert_eq!(on_majority(2, calls).await, Ok(vec![None, Some(1), Some(2)]));
    }
}
