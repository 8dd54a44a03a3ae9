//! Waits for a state of a site.

use std::time::{Duration, Instant};

use outlive::Session;
use outlive::status::{MemberState, StatusView};
use outlive_server::health::{Health, views};

use crate::Failure;

/// Time for the site to become whole again.
const WHOLE_WITHIN: Duration = Duration::from_secs(90);
/// Pause between two looks at the status.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Returns the first status that `is_wanted`. A failure of `check` ends the wait.
pub(super) fn await_status(
    session: &Session,
    mut check: impl FnMut() -> Result<(), Failure>,
    is_wanted: impl Fn(&StatusView) -> bool,
) -> Result<StatusView, Failure> {
    let began = Instant::now();
    loop {
        check()?;
        let status = session.status()?;
        if is_wanted(&status) {
            return Ok(status);
        }
        if began.elapsed() > WHOLE_WITHIN {
            let problems = Health::of(&status)
                .problems
                .into_iter()
                .map(|problem| problem.text);
            let message = format!("the site was not whole within {} s", WHOLE_WITHIN.as_secs());
            return Err(Failure::new(message).and(&problems.collect::<Vec<_>>().join("; ")));
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// The addresses of the pairs' members in this state.
pub(super) fn members_in(status: &StatusView, state: MemberState) -> impl Iterator<Item = &String> {
    let members = status.pairs.iter().flat_map(views::members);
    members
        .filter(move |member| member.state == state)
        .map(|member| &member.address)
}
