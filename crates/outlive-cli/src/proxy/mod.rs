//! The work of `outlive proxy`: finding a service's members, and leading clients to the right one.
//!
//! | module | job |
//! |---|---|
//! | [`reports`] | asks the manager what the members have reported |
//! | [`kind`] | tells from those reports what the service is, and which addresses are usable |
//! | [`key_value`] | gives the members of a key-value pair to the proxy of `outlive-kv` |
//! | [`owner`] | reads the region's owner at its units |
//! | [`relayed`] | aims the relay of `outlive-run` at that owner, for all other services |
//!
//! The calls to managers and units block, so each has a thread of its own. No client waits for
//! them: the proxy acts on what it has heard last.

pub(crate) mod key_value;
pub(crate) mod kind;
mod owner;
pub(crate) mod relayed;
pub(crate) mod reports;

use std::time::{Duration, Instant};

use outlive_server::daemon::proxy_metrics::Figures;

use self::reports::{Report, Reports};
use crate::failure::Failure;

/// Interval between two looks at the figures. A proxy that seeks a primary also asks the manager
/// this often.
const LOOK: Duration = Duration::from_millis(200);
/// The same at the beginning of a search, because most takeovers are over within milliseconds.
const EAGER_LOOK: Duration = Duration::from_millis(10);
const EAGER_FOR: Duration = Duration::from_millis(500);

/// Leads the clients of one kind of service to its primary.
pub(crate) trait Router {
    /// Acts on what is known now. Fails if the service has become one that this cannot serve.
    fn update(&mut self, report: &Report) -> Result<(), Failure>;

    /// Whether a newer report may end a wait of clients.
    fn awaits_report(&self) -> bool;

    /// Returns when it has learnt something by itself.
    async fn changed(&mut self);

    fn figures(&self) -> Figures;

    /// What keeps clients from the primary, if that needs an operator.
    fn warnings(&self) -> Vec<String>;
}

/// Keeps the router up to date until it fails. `show` gets the figures and all present warnings.
pub(crate) async fn follow(
    mut router: impl Router,
    mut reports: Reports,
    mut show: impl FnMut(Figures, Vec<String>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut seeks_since = None;
    let mut is_answered = true;
    loop {
        let report = reports.last();
        router.update(&report)?;
        let figures = Figures {
            has_manager: report.has_manager(),
            ..router.figures()
        };
        let warnings = report.warning().into_iter().chain(router.warnings());
        show(figures, warnings.collect())?;
        seeks_since = router
            .awaits_report()
            .then(|| seeks_since.unwrap_or_else(Instant::now));
        // An answer must not cause the next question at once.
        if seeks_since.is_some() && !is_answered {
            reports.hurry();
        }
        let is_eager = seeks_since.is_some_and(|since| since.elapsed() < EAGER_FOR);
        is_answered = tokio::select! {
            () = reports.changed() => true,
            () = router.changed() => false,
            () = tokio::time::sleep(if is_eager { EAGER_LOOK } else { LOOK }) => false,
        };
    }
}
