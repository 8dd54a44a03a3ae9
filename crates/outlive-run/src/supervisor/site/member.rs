//! The host as a [member](outlive::membership) of its service.

use std::sync::Arc;
use std::sync::mpsc::Receiver;

use outlive::Session;
use outlive::membership::{Member, MemberOrders, Profile, Reporter, Standing};
use outlive_directory::Instructions;

use super::orders::{Inbox, Order};
use crate::error::SupervisorError;
use crate::machine::Stop;
use crate::supervisor::state::State;
use crate::threads::spawn;

#[derive(Clone)]
struct Reporting {
    state: Arc<State>,
    inbox: Arc<Inbox>,
    instructions: Arc<Instructions>,
}

/// Starts reporting. Returns the orders of the operator and of the manager together.
pub(crate) fn join(
    session: &Session,
    profile: Profile,
    state: &Arc<State>,
    instructions: &Arc<Instructions>,
    from_operator: Receiver<Order>,
) -> Result<(Reporter, Arc<Inbox>), SupervisorError> {
    let inbox = Arc::<Inbox>::default();
    let member = Reporting {
        state: Arc::clone(state),
        inbox: Arc::clone(&inbox),
        instructions: Arc::clone(instructions),
    };
    let local = member.clone();
    spawn("run-orders", move || {
        from_operator
            .iter()
            .for_each(|Order::Stop| local.stop(Stop::Here))
    })?;
    let reporter = Reporter::start(session, profile, &state.membership, member);
    Ok((reporter.map_err(SupervisorError::Thread)?, inbox))
}

impl Reporting {
    /// The first order to stop counts.
    fn stop(&self, stop: Stop) {
        self.inbox.give(|orders| _ = orders.stop.get_or_insert(stop));
        self.instructions.stop();
    }
}

impl Member for Reporting {
    fn standing(&mut self, _is_last: bool) -> Option<Standing> {
        self.state.standing()
    }

    fn obey(&mut self, orders: &MemberOrders) {
        if orders.stop {
            self.stop(Stop::Everywhere);
        } else if orders.switchover || orders.restart.is_some() {
            self.inbox.give(|given| {
                given.hands_over |= orders.switchover;
                given.restart.clone_from(&orders.restart);
            });
        }
        if let Err(error) = self.instructions.keep_pause_count(orders.pause_count()) {
            tracing::warn!(%error, "this host will not know of the pause after a restart");
        }
    }
}
